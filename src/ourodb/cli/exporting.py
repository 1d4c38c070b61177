"""``ouro export``: writes a table or a query to a file.

Exit codes: 0; 2 if the export couldn't begin or go on; 130 after Ctrl-C or SIGTERM; 141 if a pipe's reader has left.
"""

import os
import signal
import sys
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final, Literal

import typer

from ourodb.cli.arguments import HERE, AsJson, Data
from ourodb.cli.output import refuse, say, say_json
from ourodb.client.credentials import current
from ourodb.config import expanded
from ourodb.errors import OuroError

if TYPE_CHECKING:
    from ourodb.connectors.exporting.run import Outcome
    from ourodb.connectors.importing.manifest import Format

_FORMATS: Final[dict[str, Format]] = {
    "parquet": "parquet",
    "csv": "csv",
    "json": "json",
    "jsonl": "json",
    "ndjson": "json",
}


def export(
    source: Annotated[str, typer.Argument(metavar="TABLE | QUERY", help="KEYSPACE.TABLE, or a SELECT.")],
    file: Annotated[
        str,
        typer.Argument(metavar="FILE", help="NAME.parquet, NAME.csv, NAME.jsonl, or - for standard output."),
    ],
    format: Annotated[
        Literal["parquet", "csv", "json", "jsonl"] | None,
        typer.Option(
            metavar="NAME",
            help="parquet, csv, or json for JSON lines.",
            show_default="by the ending; csv for -",
        ),
    ] = None,
    no_header: Annotated[bool, typer.Option("--no-header", help="Omit the CSV header line.")] = False,
    spreadsheet: Annotated[
        bool,
        typer.Option(
            "--spreadsheet",
            help="CSV with an apostrophe before each value, so that a spreadsheet evaluates no formula (=1+1) and"
            " changes no number (007).",
        ),
    ] = False,
    hosts: Annotated[
        str | None, typer.Option(help="Nodes, as HOST:PORT,...", show_default=HERE.format(9042))
    ] = None,
    data: Data = None,
    json: AsJson = False,
) -> int:
    """Export a CQL table or query as Parquet, CSV or JSON lines.

    The file appears only once it is complete. In a keyspace with leaders, all rows come from one snapshot.
    """
    from ourodb.cli.import_progress import Progress
    from ourodb.cli.shell.addresses import servers
    from ourodb.cli.shell.output import harmless
    from ourodb.connectors.cluster import Access
    from ourodb.connectors.exporting.run import Target, run
    from ourodb.connectors.own_postgres import WAY_OUT

    if source.lower().startswith(("postgresql://", "postgres://")):
        return refuse(f"ouro export: {WAY_OUT}")
    path = None if file in ("-", "/dev/stdout") else expanded(file)
    form = _format(format, path)
    if form != "csv" and (spreadsheet or no_header):
        raise typer.BadParameter(
            "it goes with CSV", param_hint="--spreadsheet" if spreadsheet else "--no-header"
        )
    if json and path is None:
        raise typer.BadParameter(
            "its report needs a FILE; --format json writes JSON lines", param_hint="--json"
        )
    before = signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        nodes = servers(hosts, data)
        access = Access(nodes, current.user, current.password, current.trust_at(nodes[0]))
        with Progress(has_bar=path is not None or not sys.stdout.isatty()) as display:
            outcome = run(source, Target(path, form, not no_header, spreadsheet), access, display)
    except OuroError as problem:
        code = refuse(harmless(f"ouro export: {problem}"))
    except KeyboardInterrupt:
        code = refuse("ouro export: interrupted", 130)
    except BrokenPipeError:
        code = 128 + signal.SIGPIPE
    else:
        _report(outcome, as_json=json)
        return 0
    finally:
        signal.signal(signal.SIGTERM, before)
    if path is None and sys.stdout is sys.__stdout__:
        # Else Python would try the rest of the rows again as it exits.
        os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
    return code


def _format(said: str | None, path: Path | None) -> Format:
    form = _FORMATS.get(said or (path.suffix[1:].lower() if path else "csv"))
    if form is None:
        raise typer.BadParameter("end it with .parquet, .csv or .jsonl, or give --format", param_hint="FILE")
    if form == "parquet" and path is None and sys.stdout.isatty():
        raise typer.BadParameter("a terminal can't show Parquet; name a file", param_hint="FILE")
    return form


def _report(outcome: Outcome, *, as_json: bool) -> None:
    from ourodb.cli.console import size
    from ourodb.cli.shell.output import harmless

    if as_json:
        say_json(asdict(outcome))
        return
    is_piped = outcome.file == "-"
    rows = "1 row" if outcome.rows == 1 else f"{outcome.rows:,} rows"
    moment = f", as of {outcome.as_of}" if outcome.as_of else ""
    lines = [f"Exported {rows}{'' if is_piped else f' to {outcome.file}'} ({size(outcome.bytes)}){moment}."]
    if outcome.schema_file:
        lines.append(
            f"{outcome.schema_file} has the types and the key; keep it beside the file for an import."
        )
    say(harmless("\n".join([*lines, *outcome.notes])), sys.stderr if is_piped else None)
