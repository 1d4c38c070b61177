"""``ouro import``: makes a plan for a source, or carries a plan out.

Exit codes: 0; 1 if rows were rejected or differ, or tables are newer than the plan; 2 if the import couldn't begin or
go on; 130 after Ctrl-C. The same command then goes on where this one has stopped.
"""

import os
import re
import shlex
import shutil
import sys
from collections.abc import Callable
from contextlib import closing
from dataclasses import replace
from functools import cache, partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final, Literal

import typer

from ourodb.base import limits
from ourodb.cli.arguments import HERE, AsJson, Data
from ourodb.cli.output import refuse, say, say_json
from ourodb.client.credentials import current, read_password
from ourodb.config import ENVIRONMENT_PREFIX, expanded
from ourodb.errors import OuroError

if TYPE_CHECKING:
    from ourodb.connectors.addresses import Address
    from ourodb.connectors.cluster import Access
    from ourodb.connectors.importing.plan import Plan
    from ourodb.connectors.importing.planner import Planned, Wishes
    from ourodb.connectors.moving.run import Verb

SOURCE_PASSWORD: Final = f"{ENVIRONMENT_PREFIX}SOURCE_PASSWORD"

Mode = Literal["copy", "mend", "follow", "switch"]


def import_(
    source: Annotated[
        list[str],
        typer.Argument(
            metavar="SOURCE | PLAN.toml",
            help="postgresql://USER@HOST/DATABASE, mysql://..., cassandra://HOST/KEYSPACE, a SQLite file, or files:"
            " CSV, JSON lines, Parquet, XLSX; - is standard input. Or a plan that this command has written.",
        ),
    ],
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Write the plan, and run it immediately.")] = False,
    follow: Annotated[
        bool, typer.Option("--follow", help="After the copy, apply the source's changes until --switch.")
    ] = False,
    switch: Annotated[
        bool,
        typer.Option(
            "--switch", help="Cut over: apply the last changes and verify. Stop the source's writers first."
        ),
    ] = False,
    accept_loss: Annotated[
        bool,
        typer.Option(
            "--accept-loss",
            help="Let --switch proceed although rows were rejected or differ. With --into URL, also skip"
            " unsupported objects, switch although the schemas differ, or go back without the cluster.",
        ),
    ] = False,
    mend: Annotated[
        bool,
        typer.Option(
            "--overwrite", "--mend", help="Make copied tables equal to the source again; deletes other rows."
        ),
    ] = False,
    report: Annotated[bool, typer.Option("--report", help="Check a plan, and only show its report.")] = False,
    plan: Annotated[
        str | None,
        typer.Option(metavar="FILE.toml", help="Where to write the plan.", show_default="NAME.toml"),
    ] = None,
    keyspace: Annotated[
        str, typer.Option("--keyspace", "-k", metavar="NAME", help="Keyspace, if not the source's name.")
    ] = "",
    table: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME", help="Only this table; * is a wildcard. May be repeated."),
    ] = None,
    into: Annotated[
        str,
        typer.Option(
            metavar="TABLE | URL",
            help="Destination: a new or existing KEYSPACE.TABLE for files, or"
            " postgresql://USER@CLUSTER/DATABASE for a whole PostgreSQL database.",
        ),
    ] = "",
    exclude_table: Annotated[
        list[str] | None,
        typer.Option(
            metavar="NAME",
            help="With --into URL: leave this table in the source; * is a wildcard. May be repeated.",
        ),
    ] = None,
    jobs: Annotated[
        int | None,
        typer.Option(
            min=1,
            max=limits.MOVE_IN_JOBS_MAX,
            metavar="N",
            help="With --into URL: sessions that copy, verify and replay in parallel.",
            show_default=f"one per host, at least {limits.MOVE_IN_JOBS_MIN}",
        ),
    ] = None,
    way_back: Annotated[
        bool,
        typer.Option(
            "--way-back",
            help="With --into URL --switch: replicate changes back to the old database. With --report: try that.",
        ),
    ] = False,
    go_back: Annotated[
        bool,
        typer.Option("--go-back", help="Return to the old database. Stop the cluster's writers first."),
    ] = False,
    abandon: Annotated[
        bool,
        typer.Option(
            "--abandon",
            help="With --into URL: cancel the migration or, after the switch, stop replicating back.",
        ),
    ] = False,
    queries: Annotated[
        str | None,
        typer.Option(
            metavar="FILE", help="File with the application's SQL queries, used to choose keys and indexes."
        ),
    ] = None,
    option: Annotated[
        list[str] | None,
        typer.Option(
            metavar="NAME=VALUE", help="How to read the source, such as separator=';'. May be repeated."
        ),
    ] = None,
    source_password: Annotated[
        str, typer.Option(metavar="TEXT", help=f"The source's password, or @FILE (or {SOURCE_PASSWORD}).")
    ] = "",
    hosts: Annotated[
        str | None, typer.Option(help="Nodes, as HOST:PORT,...", show_default=HERE.format(9042))
    ] = None,
    data: Data = None,
    json: AsJson = False,
) -> int:
    """Import data from PostgreSQL, MySQL, SQLite, Cassandra or files.

    With --into URL, it rehearses a migration into the cluster's PostgreSQL. Add --follow to copy and replicate the
    database, and --switch to cut over.

    Otherwise it imports into CQL, in two steps. Given a source, it only prints a report and writes a plan that you
    can edit. Given that plan, it creates the tables, and copies and verifies the rows. Run it again to resume.
    """
    from ourodb.cli.shell.output import harmless
    from ourodb.connectors.importing.source import needing_libraries

    mode = _mode(yes=yes, follow=follow, switch=switch, overwrite=mend, report=report)
    is_move = "://" in into
    if not is_move:
        _refuse(
            "it goes with --into postgresql://...",
            way_back=way_back,
            go_back=go_back,
            abandon=abandon,
            exclude_table=exclude_table,
            jobs=jobs,
        )
    if accept_loss and not (switch or is_move):
        raise typer.BadParameter("it goes with --switch", param_hint="--accept-loss")
    access = cache(partial(_access, hosts, data))
    carry_out = partial(_carry_out, access=access, accepts_loss=accept_loss, as_json=json)
    try:
        password = read_password(source_password) or os.environ.get(SOURCE_PASSWORD, "")
    except (OSError, UnicodeError) as error:
        return refuse(f"ouro import: can't read the source's password: {getattr(error, 'strerror', error)}")
    queries_path = expanded(queries) if queries else None
    saved: Path | None = None
    try:
        with needing_libraries():
            from ourodb.connectors import addresses

            if is_move:
                from ourodb.cli.import_postgresql import move
                from ourodb.connectors.moving.run import Command

                _refuse(
                    "it is for CQL's tables",
                    plan=plan,
                    keyspace=keyspace,
                    table=table,
                    queries=queries,
                    option=option,
                )
                verb = _verb(mode, report=report, way_back=way_back, go_back=go_back, abandon=abandon)
                ends = _ends(addresses.parse(_one_text(source), password), into)
                command = Command(*ends, verb, accept_loss, way_back, mend, exclude_table or (), jobs or 0)
                return move(command, as_json=json)

            from ourodb.connectors.importing import planner
            from ourodb.connectors.importing.files.contents import is_pipe, save_pipe

            if len(source) == 1 and source[0].lower().endswith(planner.SUFFIX):
                why = f"it is for making a plan; edit {source[0]} instead"
                _refuse(why, plan=plan, keyspace=keyspace, table=table, into=into, option=option)
                path = expanded(source[0])
                if not report:
                    checked, left_out = planner.checked(path, password)
                    _mention(path, left_out)
                    return carry_out(path, checked, mode or "copy", password)
                planned = planner.read(path, password, queries_path)
            else:
                in_keyspace, into = _table(into, _name(keyspace))
                plan_path, options = _plan_path(plan), _options(option or [])
                if len(source) == 1 and is_pipe(source[0]):
                    saved = save_pipe(source[0])
                    source, plan_path = [str(saved)], plan_path or saved.with_suffix(planner.SUFFIX)
                address = addresses.parse(_one_text(source), password)
                wishes = planner.Wishes(plan_path, in_keyspace, table or (), options, into)
                needs_cluster = into or (mode and address.kind == "files")
                planned = _make(address, wishes, queries_path, access() if needs_cluster else None)
                password = address.password
                if mode and planned.guesses:
                    head = (
                        "ouro import: nothing was imported, since the file can be read in two ways. Choose:"
                    )
                    return refuse(harmless("\n  ".join([head, *planned.guesses])))
            _show(planned, goes_on=mode is not None, has_password=bool(password), as_json=json)
            if mode is None:
                return 0
            code = carry_out(planned.path, planned.plan, mode, password, notes=planned.report.all_notes())
            if saved and code == 0:
                shutil.rmtree(saved.parent)
                saved = None
            return code
    except OuroError as problem:
        return refuse(harmless(f"ouro import: {problem}"))
    except KeyboardInterrupt:
        return refuse("ouro import: interrupted; the same command goes on from here", 130)
    finally:
        if saved:
            say(f"The input is saved as {saved}; remove that folder when you are done.", sys.stderr)


def _make(address: Address, wishes: Wishes, queries: Path | None, access: Access | None) -> Planned:
    from ourodb.connectors.cluster import Cluster
    from ourodb.connectors.importing import planner, run

    if wishes.into and address.kind != "files":
        raise typer.BadParameter("it is for files; name a database's tables in its plan", param_hint="--into")
    if access:
        with closing(Cluster(access)) as cluster:
            try:
                run.connect(cluster)
            except OuroError:
                # Other plans can do without the cluster, and their run repeats this message.
                if wishes.into:
                    raise
            else:
                return planner.make(address, wishes, queries, cluster)
    return planner.make(address, wishes, queries)


def _mode(**flags: bool) -> Mode | None:
    """None if the command line asks for no writes."""
    given = [name for name, is_given in flags.items() if is_given and (name != "yes" or flags["report"])]
    if len(given) > 1:
        raise typer.BadParameter(f"it doesn't go with --{given[1]}", param_hint=f"--{given[0]}")
    modes: dict[str, Mode] = {"follow": "follow", "switch": "switch", "overwrite": "mend", "yes": "copy"}
    return next((mode for name, mode in modes.items() if flags[name]), None)


def _refuse(why: str, **options: object) -> None:
    for name in (name for name, value in options.items() if value):
        raise typer.BadParameter(why, param_hint=f"--{name.replace('_', '-')}")


def _verb(mode: Mode | None, *, report: bool, way_back: bool, go_back: bool, abandon: bool) -> Verb:
    _refuse(
        "it goes with --switch or --report",
        way_back=way_back and mode != "switch" and (mode is not None or not report),
    )
    _refuse(
        "a move mends its tables by itself; this goes with --go-back",
        overwrite=mode == "mend" and not go_back,
    )
    if mode in ("follow", "switch") or report or (go_back and abandon):
        _refuse("it is a step of its own", go_back=go_back, abandon=abandon)
    if go_back or mode == "mend":
        return "go back"
    return "abandon" if abandon else mode or "rehearse"


def _ends(source: Address, into: str) -> tuple[Address, Address]:
    from ourodb.connectors import addresses, own_postgres
    from ourodb.connectors.problems import ImportProblem

    target = addresses.parse(into, current.password)
    if target.kind != "postgresql":
        raise typer.BadParameter("write postgresql://USER@CLUSTER/DATABASE", param_hint="--into")
    if source.kind != "postgresql":
        raise ImportProblem(own_postgres.way_in())
    return source, replace(target, user=target.user or "postgres")


def _one_text(sources: list[str]) -> str:
    if len(sources) > 1 and not all(expanded(one).exists() for one in sources):
        raise typer.BadParameter(
            "name one database, one plan, or files that exist; --table chooses tables", param_hint="SOURCE"
        )
    return "\n".join(sources)


def _plan_path(said: str | None) -> Path | None:
    if said is not None and not said.lower().endswith(".toml"):
        raise typer.BadParameter("a plan's name ends with .toml", param_hint="--plan")
    return None if said is None else expanded(said)


def _table(said: str, keyspace: str) -> tuple[str, str]:
    """The keyspace and the table of ``--into``."""
    if not said:
        return keyspace, ""
    found = re.fullmatch(r'(?:(\w+|"\w+")\.)?(\w+|"\w+")', said.strip(), re.ASCII)
    if found is None:
        raise typer.BadParameter(
            "write KEYSPACE.TABLE, in letters, digits and underscores", param_hint="--into"
        )
    if found[1] and keyspace not in ("", _name(found[1])):
        raise typer.BadParameter("it names another keyspace than --keyspace", param_hint="--into")
    return _name(found[1] or "") or keyspace, _name(found[2])


def _name(said: str) -> str:
    """As CQL reads a name: in lower case, unless it stands in double quotes."""
    said = said.strip()
    return said.strip('"') if said.startswith('"') else said.lower()


def _options(said: list[str]) -> dict[str, str]:
    pairs = [one.partition("=") for one in said]
    if not all(name.strip() and sign for name, sign, _ in pairs):
        raise typer.BadParameter("write NAME=VALUE", param_hint="--option")
    return {name.strip(): value for name, _, value in pairs}


def _show(planned: Planned, *, goes_on: bool, has_password: bool, as_json: bool) -> None:
    import msgspec

    from ourodb.cli.shell.output import harmless
    from ourodb.connectors.importing.report import lines_of

    if as_json:
        # The outcome is the one document of a command that goes on.
        if not goes_on:
            say_json(
                {"plan": str(planned.path), "is_new": planned.is_new, **msgspec.to_builtins(planned.report)}
            )
        return
    if planned.is_new or not goes_on:
        say(harmless("\n".join([*lines_of(planned.report), ""])))
    where = (
        f"The plan is in {planned.path}." if planned.is_new else f"The plan {planned.path} stays as it is."
    )
    if goes_on:
        say(where)
        return
    say(f"{where} Nothing was imported. Edit it if you like, then copy the rows:")
    say(f"    ouro import {shlex.quote(str(planned.path))}")
    if has_password and not os.environ.get(SOURCE_PASSWORD):
        say(f"The plan holds no password: set {SOURCE_PASSWORD}, or add --source-password @FILE.")


def _mention(path: Path, left_out: list[str], shown_max: int = 5) -> None:
    from ourodb.cli.shell.output import harmless

    if left_out:
        more = f" and {len(left_out) - shown_max:,} more" if len(left_out) > shown_max else ""
        say(harmless(f"{path} leaves out {', '.join(left_out[:shown_max])}{more}."), sys.stderr)


def _access(hosts: str | None, data: str | None) -> Access:
    from ourodb.cli.shell.addresses import servers
    from ourodb.client.connection import ClientError
    from ourodb.connectors.cluster import Access

    try:
        nodes = servers(hosts, data)
    except ClientError as error:
        raise typer.BadParameter(str(error), param_hint="--hosts") from None
    return Access(nodes, current.user, current.password, current.trust_at(nodes[0]))


def _carry_out(
    path: Path,
    plan: Plan,
    mode: Mode,
    password: str,
    *,
    access: Callable[[], Access],
    accepts_loss: bool,
    as_json: bool,
    notes: list[str] | None = None,
) -> int:
    from ourodb.cli.import_progress import Progress, print_outcome
    from ourodb.connectors.importing.run import run

    cluster = access()
    with Progress() as display:
        outcome = run(path, plan, cluster, display, password=password, mode=mode, accepts_loss=accepts_loss)
    if as_json and notes:  # The outcome is the only document, so it carries the report's notes.
        outcome.notes += notes
    return print_outcome(outcome, as_json=as_json)
