"""The command line of ``ouro restore``. It tells backups from snapshots, and imports the rest only when it runs."""

from typing import Annotated

import typer

from ourodb.backup.plan.options import PATIENCE_S, Asked, RestoreError
from ourodb.base.machine import raise_file_limit
from ourodb.cli.arguments import AsJson, admin_addresses
from ourodb.cli.output import refuse
from ourodb.client.admin import AdminError
from ourodb.client.local.layout import LayoutError
from ourodb.config import expanded
from ourodb.errors import OuroError

BACKUPS = "From backups"
WRITES = "From snapshots, or with --merge or --as"


def restore(
    sources: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="TARGET | SNAPSHOT...",
            help="The folder or address that ouro backup wrote to; or folders of snapshots, one per old node.",
            show_default=False,
        ),
    ] = None,
    into: Annotated[
        list[str] | None,
        typer.Option(
            "--into",
            "--admin",
            metavar="HOST[:PORT]",
            callback=admin_addresses,
            help="The running cluster: a node's admin address, or the folder of a ring or a node. May be repeated.",
            show_default="the ring in ./ouro-ring",
        ),
    ] = None,
    data: Annotated[
        str | None,
        typer.Option(
            metavar="DIR",
            help="For a snapshot, the empty folder to restore its node into. For backups, the same as --into.",
        ),
    ] = None,
    keyspace: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME[=NEW]", help="Only this keyspace; NAME=NEW renames it. May be repeated."),
    ] = None,
    table: Annotated[
        list[str] | None,
        typer.Option(
            metavar="[KEYSPACE.]NAME[=NEW]",
            help="Only this table; NAME=NEW renames it. Its keyspace may already exist. May be repeated.",
        ),
    ] = None,
    replication: Annotated[
        str | None,
        typer.Option(help="New replication: a factor, or the map of CREATE KEYSPACE."),
    ] = None,
    replace: Annotated[
        bool,
        typer.Option(
            "--replace",
            help="Put the restored tables in the place of those that exist, once they are complete.",
            rich_help_panel=BACKUPS,
        ),
    ] = False,
    backup: Annotated[
        str | None,
        typer.Option(
            metavar="NAME",
            help="This backup, by its name or number in ouro backup list.",
            show_default="the newest that has what is named",
            rich_help_panel=BACKUPS,
        ),
    ] = None,
    at: Annotated[
        str | None,
        typer.Option(
            metavar="MOMENT",
            help="As of this moment, such as '2026-12-18 10:00:00', in UTC unless it names a zone. A keyspace of the"
            " ring gets the last backup before it.",
            rich_help_panel=BACKUPS,
        ),
    ] = None,
    cancel: Annotated[
        bool, typer.Option("--cancel", help="Give up the restore that is under way.", rich_help_panel=BACKUPS)
    ] = False,
    merge: Annotated[
        bool,
        typer.Option("--merge", help="Add the rows to tables that exist; the newer write of each cell wins."),
    ] = False,
    target: Annotated[
        str | None,
        typer.Option(
            "--as",
            metavar="KEYSPACE",
            help="Load one keyspace's rows into this keyspace, with or without leaders; missing tables are created.",
        ),
    ] = None,
    consistency: Annotated[
        str, typer.Option(help="Consistency level of the writes.", rich_help_panel=WRITES)
    ] = "QUORUM",
    resume_at: Annotated[
        str | None,
        typer.Option(
            metavar="KEYSPACE.TABLE:TOKEN",
            help="Resume where an interrupted restore stopped.",
            rich_help_panel=WRITES,
        ),
    ] = None,
    patience: Annotated[
        float, typer.Option(help="Give up after the cluster accepts nothing for this many seconds.")
    ] = PATIENCE_S,
    json: AsJson = False,
) -> int:
    """Restore a backup, or snapshots, into a running cluster of any shape; or one snapshot into an empty data folder.

    Tables from a backup appear when they are complete. If the command is interrupted, run it again: it goes on.

    Rows keep their timestamps and TTLs, so an interrupted restore of snapshots can be repeated with --merge.
    """
    asked = Asked(
        sources or [],
        into or [],
        keyspace or (),
        replication,
        consistency,
        tables=table or (),
        add=merge,
        target=target,
        resume_at=resume_at,
        patience_s=patience,
        as_json=json,
        backup=backup,
        at=at,
        replace=replace,
    )
    raise_file_limit()
    try:
        if not sources and not cancel:
            raise RestoreError(
                "missing argument 'TARGET' or 'SNAPSHOT...'; ouro restore --help shows what it takes"
            )
        if cancel or _names_backups(asked):
            _from_backups(asked, data, cancel=cancel)
        else:
            _from_snapshots(asked, data)
    except (RestoreError, AdminError, LayoutError, OuroError, OSError) as error:
        return refuse(f"ouro restore: {error}")
    return 0


def _names_backups(asked: Asked) -> bool:
    """Whether the operator means a target of backups. Of a folder that is neither, the options tell."""
    from ourodb.backup import snapshot
    from ourodb.backup.targets import target

    folders = [expanded(text) for text in asked.sources]
    if all((folder / snapshot.MANIFEST).exists() for folder in folders):
        return False
    return (
        any("://" in text for text in asked.sources)
        or any((folder / name).is_dir() for folder in folders for name in (target.BACKUPS, target.RUNS))
        or _option_of_backups(asked) is not None
    )


def _option_of_backups(asked: Asked) -> str | None:
    given = {"--replace": asked.replace, "--backup": asked.backup is not None, "--at": asked.at is not None}
    return next((option for option, is_given in given.items() if is_given), None)


def _from_backups(asked: Asked, data: str | None, *, cancel: bool) -> None:
    import dataclasses

    from ourodb.cli.restore import backups

    if data is not None:
        if not expanded(data).is_dir():
            raise RestoreError(
                f"{data} is no folder of a ring or a node; a backup goes into a running cluster, so start one first"
            )
        asked = dataclasses.replace(asked, into=[*asked.into, data])
    if cancel:
        backups.cancel(asked)
    else:
        backups.into_cluster(asked)


def _from_snapshots(asked: Asked, data: str | None) -> None:
    from ourodb.backup.snapshot import MANIFEST
    from ourodb.cli.restore import snapshots

    if not any((expanded(text) / MANIFEST).exists() for text in asked.sources):
        raise RestoreError(
            f"{asked.sources[0]} is no snapshot, and has no backups; name the place that ouro backup wrote to, or a"
            f" folder with a {MANIFEST}"
        )
    if option := _option_of_backups(asked):
        raise RestoreError(f"{option} is for what ouro backup wrote, and {asked.sources[0]} is a snapshot")
    if data is None:
        snapshots.into_cluster(asked)
    elif asked.into:
        raise RestoreError("say where to with one of --data and --into")
    elif asked.tables:
        raise RestoreError("--table takes --into, not --data")
    elif len(asked.sources) > 1:
        raise RestoreError("one data folder takes one snapshot")
    else:
        snapshots.into_folder(asked.sources[0], data, as_json=asked.as_json)
