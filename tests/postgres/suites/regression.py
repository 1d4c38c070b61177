"""PostgreSQL's regression scripts, one after the other in one database. Scripts use the tables of earlier ones."""

from __future__ import annotations

import difflib
import itertools
import re
import tempfile
import tomllib
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path

from tests.postgres.packages import cached, call, postgres_tests
from tests.postgres.suites.servers import PROGRAMS, Server, on_plain
from tests.postgres.suites.statements import KINDS, ORDER, PLAN, SAME, Statement, compare
from tests.postgres.suites.verdicts import Outcomes, Verdict

from ourodb.postgres.collations import FREE_OIDS

DIFFERING = tomllib.loads(Path(__file__).with_name("regression.toml").read_text())
"""By script, the lines of the statements that differ, and why. All others must give PostgreSQL's answer."""
SCRIPT_S = 900
LINES_SHOWN_MAX = 24
NOT_RUN = {
    "infinite_recurse": "exhausts the stack on purpose",
    "stats": "counts pages and waits for these counts",
    "subscription": "connects to other servers",
    "tablespace": "moves files between tablespaces",
}
PSQL = (PROGRAMS / "psql", "-Xaq", "-v", "HIDE_TABLEAM=on", "-v", "HIDE_TOAST_COMPRESSION=on")
STYLES = {
    "PGTZ": "America/Los_Angeles",
    "PGDATESTYLE": "Postgres, MDY",
    "PGOPTIONS": "-c intervalstyle=postgres_verbose -c compute_query_id=regress -c statement_timeout=120s",
}


def scheduled(schedule: Path, only: Sequence[str]) -> list[str]:
    names = " ".join(re.findall(r"^test: (.*)", schedule.read_text(), re.MULTILINE)).split()
    if unknown := sorted(set(only) - set(names)):
        raise SystemExit(f"{schedule} doesn't list {', '.join(unknown)}")
    return [name for name in names if not only or name in only]


def originals() -> Path:
    return postgres_tests() / "regress"


def _scripts(only: Sequence[str]) -> list[str]:
    names = scheduled(originals() / "parallel_schedule", only and ["test_setup", *only])
    return [name for name in names if name not in NOT_RUN]


def _script(folder: Path, name: str) -> Path:
    return folder / "sql" / f"{name}.sql"


def _build_functions(folder: Path) -> None:
    # conda-forge's headers ask for this one, which newer C libraries lack.
    (folder / "xlocale.h").touch()
    includes = call(PROGRAMS / "pg_config", "--includedir-server", "--includedir").splitlines()
    options = ["-shared", "-fPIC", "-fwrapv", "-D_GNU_SOURCE", *(f"-I{one}" for one in [*includes, folder])]
    call("cc", *options, originals() / "regress.c", "-o", folder / "regress.so")


def run(server: Server, only: Sequence[str], files: Callable[[], Path] = originals) -> Outcomes:
    server.renew("regression")
    # Scripts choose what they run by the collations, and a plain server has only those of its machine.
    added = f"oid >= {FREE_OIDS.start} AND oid < {FREE_OIDS.stop}"
    server.execute(f"DELETE FROM pg_collation WHERE {added}", "regression")
    outcomes = {}
    with tempfile.TemporaryDirectory(prefix="ouro-regression-") as scratch:
        # The server writes files there, as another user.
        Path(scratch).chmod(0o755)
        Path(scratch, "results").mkdir()
        Path(scratch, "results").chmod(0o777)
        variables = STYLES | {
            "PGDATABASE": "regression",
            "PG_ABS_SRCDIR": str(files()),
            "PG_ABS_BUILDDIR": scratch,
            "PG_LIBDIR": str(cached("regression-functions", _build_functions)),
            "PG_DLSUFFIX": ".so",
        }
        for name in _scripts(only):
            variables["PGAPPNAME"] = f"pg_regress/{name}"
            transcript = server.client(name, PSQL, variables, SCRIPT_S, script=_script(files(), name))
            outcomes[name] = transcript.replace(scratch, "SCRATCH")
    return outcomes


def baseline(only: Sequence[str], files: Callable[[], Path] = originals) -> Outcomes:
    selection = [files().name, *_scripts(only)]
    return on_plain("regression", selection, lambda server: run(server, only, files), autovacuum="on")


def difference(plain: str, ours: str) -> list[str]:
    return list(difflib.unified_diff(plain.split("\n"), ours.split("\n"), n=2, lineterm=""))[2:]


def described(name: str, statement: Statement) -> str:
    lines = itertools.islice(difference(statement.plain, statement.ours), 1, LINES_SHOWN_MAX)
    return "\n".join([f"=== {statement.kind} {name}:{statement.line}", statement.text, *lines])


def judge(plain: Outcomes, ours: Outcomes, files: Callable[[], Path] = originals) -> Verdict:
    """The report also has the rows that differ in order despite an ORDER BY; only ties may cause that."""
    counts, differences, unknown = Counter(), [], []
    for name, transcript in plain.items():
        script = _script(files(), name).read_bytes().decode(errors="replace")
        for statement in compare(script, transcript, ours[name]):
            counts[statement.kind] += 1
            is_unordered = statement.kind == ORDER and "order by" not in statement.text.lower()
            if statement.kind not in (SAME, PLAN) and not is_unordered:
                differences.append(described(name, statement))
            known = [line for lines in DIFFERING.get(name, {}).values() for line in lines]
            if statement.kind not in (SAME, PLAN, ORDER) and statement.line not in known:
                unknown.append(f"{name}:{statement.line}")
    summary = f"statements of {len(plain)} scripts are the same but for plan and row order: {_listed(counts)}"
    summary += "".join(f"\nNot run: {name}, which {reason}" for name, reason in NOT_RUN.items())
    return Verdict(counts[SAME] + counts[PLAN] + counts[ORDER], counts.total(), summary, differences, unknown)


def _listed(counts: Counter[str]) -> str:
    return ", ".join(f"{counts[kind]:,} {kind}" for kind in KINDS)
