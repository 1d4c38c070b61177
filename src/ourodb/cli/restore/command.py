"""The command line of ``ouro restore``. It tells backups from snapshots, and imports the rest only when it runs."""

from collections.abc import Sequence
from pathlib import Path
from typing import Annotated

import typer

from ourodb.backup.plan.options import TIMEOUT_S, RestoreError, RestoreOptions
from ourodb.base.machine import raise_file_limit
from ourodb.cli.admin import beside, meant
from ourodb.cli.arguments import AsJson, IdentityFiles, admin_addresses
from ourodb.cli.output import refuse
from ourodb.client.admin import AdminError, split
from ourodb.client.credentials import current
from ourodb.client.local.layout import LayoutError
from ourodb.config import expanded
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.errors import OuroError

BACKUPS = "From backups"
WRITES = "From snapshots, or with --merge or --as"


def restore(
    sources: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="TARGET | SNAPSHOT...",
            help="The directory or URL of the backups, or one snapshot directory for each old node.",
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
            help="Cluster to restore into: a node's admin address or data directory. May be repeated.",
            show_default="the cluster in ./ouro-ring",
        ),
    ] = None,
    data: Annotated[
        str | None,
        typer.Option(
            metavar="DIR",
            help="For a snapshot, the empty directory to restore its node into. For backups, the same as"
            " --into.",
        ),
    ] = None,
    postgres: Annotated[
        bool,
        typer.Option("--postgres", help="Only PostgreSQL's data: all its databases, roles and settings."),
    ] = False,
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
            help="Replace existing tables, once the restored ones are complete.",
            rich_help_panel=BACKUPS,
        ),
    ] = False,
    follow: Annotated[
        bool,
        typer.Option(
            "--follow",
            help="Make the cluster a read-only standby that goes on replaying the change log, until ouro promote.",
            rich_help_panel=BACKUPS,
        ),
    ] = False,
    backup: Annotated[
        str | None,
        typer.Option(
            metavar="NAME",
            help="This backup, by its name or number in ouro backup list, without the change log unless --at"
            " is later.",
            show_default="the newest that has what is named",
            rich_help_panel=BACKUPS,
        ),
    ] = None,
    at: Annotated[
        str | None,
        typer.Option(
            metavar="MOMENT",
            help="Point in time to restore, such as '2026-12-18 10:00:00'; UTC by default. A ring keyspace"
            " gets the last backup before it.",
            show_default="the end of the change log, or the newest backup",
            rich_help_panel=BACKUPS,
        ),
    ] = None,
    identity: IdentityFiles = None,
    cancel: Annotated[
        bool, typer.Option("--cancel", help="Cancel the running restore.", rich_help_panel=BACKUPS)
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
    ] = TIMEOUT_S,
    json: AsJson = False,
) -> int:
    """Restore a backup or snapshots into a running cluster, or one snapshot into an empty data directory.

    If the target has a change log, PostgreSQL's data are restored to its end. CQL keyspaces stay at the backup.

    Tables from a backup appear once they are complete. If the command is interrupted, run it again to resume.

    Rows keep their timestamps and TTLs, so an interrupted restore of snapshots can be repeated with --merge.
    """
    from ourodb.cli.restore import reports

    places = into or []
    options = RestoreOptions(
        sources or [],
        [*(keyspace or ()), *[POSTGRES_KEYSPACE] * postgres],
        replication,
        consistency,
        tables=table or (),
        merge=merge,
        as_keyspace=target,
        resume_at=resume_at,
        retry_timeout_s=patience,
        backup=backup,
        at=at,
        replace=replace,
        identity_files=identity or (),
        follow=follow,
    )
    raise_file_limit()
    try:
        if not sources and not cancel:
            raise RestoreError(
                "missing argument 'TARGET' or 'SNAPSHOT...'; ouro restore --help shows what it takes"
            )
        of_backups, is_merge = cancel or _names_backups(options), merge or target is not None
        if not of_backups:
            _check_snapshots(options, places, data)
        elif data is not None and not expanded(data).is_dir():
            raise RestoreError(
                f"{data} is no folder of a ring or a node; a backup goes into a running cluster, so start one first"
            )
        elif not cancel:
            _check_backups(options, is_merge=is_merge)
        if data is not None and not of_backups:
            reports.into_folder(options.sources[0], data, as_json=json)
            return 0
        addresses = _addresses(places if data is None else [*places, data])
        if cancel:
            reports.cancel(options, addresses, as_json=json)
        elif is_merge or not of_backups:
            return reports.merge(options, addresses, of_backups=of_backups, as_json=json)
        else:
            reports.load(options, addresses, as_json=json)
    except (RestoreError, AdminError, LayoutError, OuroError, OSError) as error:
        return refuse(f"ouro restore: {error}")
    return 0


def _names_backups(options: RestoreOptions) -> bool:
    """Whether the operator means a target of backups. Of a folder that is neither, the options tell."""
    from ourodb.backup import snapshot
    from ourodb.backup.targets import target

    folders = [expanded(text) for text in options.sources]
    if all((folder / snapshot.MANIFEST).exists() for folder in folders):
        return False
    return (
        any("://" in text for text in options.sources)
        or any((folder / name).is_dir() for folder in folders for name in (target.BACKUPS, target.RUNS))
        or _option_of_backups(options) is not None
    )


def _option_of_backups(options: RestoreOptions) -> str | None:
    given = {
        "--replace": options.replace,
        "--follow": options.follow,
        "--backup": options.backup is not None,
        "--at": options.at is not None,
        "--identity": bool(options.identity_files),
    }
    return next((option for option, is_given in given.items() if is_given), None)


def _check_backups(options: RestoreOptions, *, is_merge: bool) -> None:
    if len(options.sources) > 1:
        raise RestoreError("a restore takes one target of backups, or only snapshots")
    if is_merge and options.replace:
        raise RestoreError("--merge and --as add rows to what is there, so they don't go with --replace")
    if is_merge and options.follow:
        raise RestoreError("--merge and --as leave PostgreSQL's data out, so they don't go with --follow")
    if options.resume_at is not None and not is_merge:
        raise RestoreError(
            "--resume-at is for --merge and --as; without it, the same command goes on by itself"
        )


def _check_snapshots(options: RestoreOptions, places: Sequence[str], data: str | None) -> None:
    from ourodb.backup.snapshot import MANIFEST

    if not any((expanded(text) / MANIFEST).exists() for text in options.sources):
        raise RestoreError(
            f"{options.sources[0]} is no snapshot, and has no backups; name the place that ouro backup wrote to, or a"
            f" folder with a {MANIFEST}"
        )
    if option := _option_of_backups(options):
        raise RestoreError(f"{option} is for what ouro backup wrote, and {options.sources[0]} is a snapshot")
    if data is None:
        return
    if places:
        raise RestoreError("say where to with one of --data and --into")
    if options.tables:
        raise RestoreError("--table takes --into, not --data")
    if len(options.sources) > 1:
        raise RestoreError("one data folder takes one snapshot")


def _addresses(into: Sequence[str]) -> list[str]:
    """Admin addresses; a folder stands for all its nodes.

    Raises:
        AdminError: as ``meant``, or an address isn't one.
        RestoreError: nothing says where to.
    """
    folders = [text for text in into if expanded(text).is_dir()]
    found = [text for text in into if text not in folders]
    for text in found:
        split(text)
    if found and not folders:
        beside(None)
        return list(dict.fromkeys(found))
    nodes = [node for text in folders for node in meant(text)] if folders else meant(None)
    if not nodes:
        raise RestoreError("say where to, with --data DIR or with --into HOST:PORT")
    current.turn_to(Path(current.folder), nodes)
    return list(dict.fromkeys([*found, *(node.admin for node in nodes)]))
