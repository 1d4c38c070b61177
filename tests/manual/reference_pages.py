"""Writes the references of options, settings and metrics: ``python -m tests.manual.reference_pages``.

Options come from ``Config``, settings from their definitions in the extension, and metrics from a running node. To
change a description, edit it there.
"""

from __future__ import annotations

import re
import urllib.request
from collections.abc import Callable, Iterable, Mapping, Sequence

from tests.manual.pages import ROOT

from ourodb.cli.serve import shown_default
from ourodb.config import OPTIONS
from ourodb.testing import cluster

NOTICE = "<!-- Written by: python -m tests.manual.reference_pages -->"

ABOUT_OPTIONS = """\
These are the options of `ouro serve`. You can [set each](../operations/running.md#options-of-a-node) on the command
line (`--slow-ms 200`), in the environment (`OURO_SLOW_MS=200`), or in the TOML file of `--config` (`slow-ms = 200`).
A change takes effect when the node restarts."""
ABOUT_SETTINGS = """\
OuroDB adds these settings to PostgreSQL's own, of which
[some are restricted](../operations/running.md#settings-of-postgresql). Any other setting that begins with `ourodb.` is
managed by the node."""
ABOUT_METRICS = """\
Every node serves these metrics at `/metrics` on its admin port, along with Prometheus's standard `process_*` metrics.
[Monitoring](../operations/monitoring.md) explains the most useful ones and their labels, and has alert rules."""

# A name belongs to the first section whose pattern matches its beginning.
OPTION_SECTIONS = {
    "Addresses and data directory": r"listen|advertise|data|\w+_port|admin_",
    "PostgreSQL": "postgres",
    "Cluster membership": "join$|bootstrap|replace|take_back|rejoin|force|upgrade|cluster|dc|rack|host_id|heal",
    "Security": "secret|auth|tls|audit",
    "CPU and memory": "core|mem|prepared|cache|row_cache",
    "Logs and metrics": "log_|slow|tables_measured",
    "CQL": "joins|functions|cdc|tombstone|hint|repair",
    "Storage and replication": "",
}
METRIC_SECTIONS = {
    "PostgreSQL": "ouro_postgres",
    "Backups": "ouro_(backup|restore)",
    "Storage": "ouro_(store|disk|compaction|purge|table_disk)",
    "Cluster": "ouro_(build|certificate|loop|member|voter|epoch|peer|link|move|healing)",
    "Ranges": "ouro_(range|replicas)",
    "CQL": "",
}

DEFINITION = re.compile(r"DefineCustom\w+Variable\((.*?)\);\n", re.DOTALL)
ARGUMENT = re.compile(r'(?:"[^"]*"|[^,"])+')
TEXT_MACRO = re.compile(r'#define (\w+) ("[^"]*")')
SET_BY = {
    "PGC_USERSET": "`SET`, by any role",
    "PGC_SUSET": "`SET`, by a superuser",
    "PGC_SIGHUP": "`ALTER SYSTEM` and a reload",
    "PGC_INTERNAL": "read-only",
}
DEFAULTS = {"true": "on", "false": "off", "SECS_PER_DAY": "1d"}

Row = Sequence[str]


def options() -> str:
    rows = {}
    for name, option in OPTIONS.items():
        about = option.metadata
        if not about["hidden"]:
            values = ", ".join(f"`{choice}`" for choice in about["choices"]) or "text"
            if option.type == "int":
                most = "or more" if about["most"] == 2**31 else f"to {about['most']:,}"
                values = f"{about['least']:,} {most}"
            rows[name] = (f"--{name.replace('_', '-')}", values, shown_default(name), about["help"])
    sections = _sections(OPTION_SECTIONS, ("option", "values", "default", "meaning"), rows)
    return _page("Node options", ABOUT_OPTIONS, *sections)


def settings() -> str:
    files = sorted((ROOT / "src/ourodb/postgres/extension").rglob("*.[ch]"))
    source = "".join(file.read_text(encoding="utf-8") for file in files)
    macros = dict(TEXT_MACRO.findall(source))
    rows = []
    for call in DEFINITION.findall(source):
        arguments = [macros.get(one.strip(), one.strip()) for one in ARGUMENT.findall(call)]
        if "PGC_POSTMASTER" not in arguments:
            name, summary, details, _, default, *others = arguments
            (set_by,) = (SET_BY[one] for one in others if one.startswith("PGC_"))
            shown = str(DEFAULTS.get(default, default.strip('"') or "none"))
            rows.append(
                (_literals(name), shown, set_by, f"{_literals(summary)} {_literals(details)}".strip())
            )
    table = _table(("setting", "default", "changed with", "meaning"), sorted(rows))
    return _page("PostgreSQL settings", ABOUT_SETTINGS, table)


def metrics() -> str:
    with (
        cluster(1) as ring,
        urllib.request.urlopen(f"http://{ring.nodes[0].admin}/metrics", timeout=120) as response,
    ):
        text = response.read().decode()
    found = re.findall(r"^# HELP (ouro_\w+) (.*)\n# TYPE \1 (\w+)", text, re.MULTILINE)
    rows = {name: (name, kind, meaning) for name, meaning, kind in sorted(found)}
    return _page("Metrics", ABOUT_METRICS, *_sections(METRIC_SECTIONS, ("metric", "type", "meaning"), rows))


PAGES: dict[str, Callable[[], str]] = {
    "docs/reference/options.md": options,
    "docs/reference/settings.md": settings,
    "docs/reference/metrics.md": metrics,
}


def _literals(expression: str) -> str:
    """Join the string literals of a C expression; NULL has none."""
    return "".join(re.findall(r'"([^"]*)"', expression))


def _page(title: str, *parts: str) -> str:
    return "\n\n".join((f"# {title}", NOTICE, *parts)) + "\n"


def _sections(patterns: Mapping[str, str], head: Row, rows: Mapping[str, Row]) -> list[str]:
    sections: dict[str, list[Row]] = {title: [] for title in patterns}
    for name, row in rows.items():
        sections[next(title for title in patterns if re.match(patterns[title], name))].append(row)
    return [f"## {title}\n\n{_table(head, its_rows)}" for title, its_rows in sections.items()]


def _table(head: Row, rows: Iterable[Row]) -> str:
    """Format a table. Its first column, and options in the others, are set as code."""
    lines = [head, ["---"] * len(head)]
    for name, *cells in rows:
        lines.append([f"`{name}`", *(re.sub(r"--[\w-]+", r"`\g<0>`", cell) for cell in cells)])
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)


if __name__ == "__main__":
    for page, text_of in PAGES.items():
        (ROOT / page).write_text(text_of(), encoding="utf-8")
