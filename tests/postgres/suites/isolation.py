"""PostgreSQL's isolation tests without SERIALIZABLE. A test passes if it prints one of its expected files."""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import nullcontext
from pathlib import Path

from tests.harness.balancer import balancer
from tests.postgres.packages import call, postgres_tests
from tests.postgres.suites.regression import NOT_RUN, STYLES, difference, scheduled
from tests.postgres.suites.servers import PROGRAMS, Server, on_plain
from tests.postgres.suites.verdicts import PASSED, Outcomes, Verdict, chosen, judge_tests

TEST_S = 300
STEP_S = 10
"""The tester cancels a step after twice this time."""
DATABASE = "isolation_regression"
SERIALIZABLE = re.compile(r"^(?!#).*serializable", re.MULTILINE | re.IGNORECASE)
RESULT = re.compile(r"^(-[-+]*\n)(.*?)(?=^\(\d+ rows?\)$)", re.MULTILINE | re.DOTALL)
"""The line below a result's head, and its rows."""
DIFFERING = {
    "deadlock-parallel": "takes advisory locks in parallel workers, which are refused",
    "drop-index-concurrently-1": "prints a plan",
    "eval-plan-qual": "changes a locked row's primary key, and prints ctids",
    "eval-plan-qual-trigger": "changes a locked row's primary key, and shows the order of a scan",
    "horizons": "counts fetches from the heap",
    "inherit-temp": "shows the order of a scan",
    "insert-conflict-specconflict": "needs ON CONFLICT to hold no key before it inserts",
    "merge-update": "changes a locked row's primary key, and shows the order of a scan",
    "reindex-concurrently": "needs a primary key to be rebuilt",
    "reindex-concurrently-toast": "needs TOAST tables",
}
"""The tests that meet a difference which the manual lists. All others must pass."""


def specs(only: Sequence[str], *, are_serializable: bool) -> list[Path]:
    tests = postgres_tests() / "isolation"
    names = [name for name in scheduled(tests / "isolation_schedule", only) if name not in NOT_RUN]
    files = [tests / "specs" / f"{name}.spec" for name in names]
    return [file for file in files if bool(SERIALIZABLE.search(file.read_text())) == are_serializable]


def expected_of(spec: Path) -> list[str]:
    folder = spec.parent.with_name("expected")
    return [file.read_text() for file in (folder / f"{spec.stem}.out", *folder.glob(f"{spec.stem}_?.out"))]


def without_row_order(printed: str) -> str:
    """Sort the rows of each step that has no ORDER BY. Parallel workers give them in any order, in PostgreSQL too."""

    def sort_rows(result: re.Match[str]) -> str:
        return result[1] + "".join(sorted(result[2].splitlines(keepends=True)))

    steps = re.split(r"(?m)^(?=step )", printed)
    return "".join(step if "order by" in step.lower() else RESULT.sub(sort_rows, step) for step in steps)


def run_tester(server: Server, spec: Path) -> str:
    """Run a spec under the stock isolationtester. Each of its sessions gets the next server."""
    libraries = Path(call(PROGRAMS / "pg_config", "--pkglibdir").strip())
    command = [libraries / "pgxs/src/test/isolation/isolationtester", f"dbname={DATABASE}"]
    variables = STYLES | {"PGAPPNAME": f"isolation/{spec.stem}", "PG_TEST_TIMEOUT_DEFAULT": str(STEP_S)}
    with balancer(server.addresses()) if len(server.urls) > 1 else nullcontext() as port:
        address = {"PGHOST": "127.0.0.1", "PGPORT": str(port)} if port else {}
        printed = server.client(spec.stem, command, variables | address, TEST_S, script=spec)
    expected = expected_of(spec)
    if server.is_parallel:
        printed, *expected = map(without_row_order, [printed, *expected])
    return PASSED if printed in expected else "\n".join(difference(expected[0], printed))


def run(server: Server, only: Sequence[str]) -> Outcomes:
    outcomes, is_clean = {}, False
    for spec in specs(only, are_serializable=False):
        if not is_clean:
            server.renew(DATABASE)
        outcomes[spec.stem] = run_tester(server, spec)
        is_clean = outcomes[spec.stem] == PASSED
    return outcomes


def baseline(only: Sequence[str]) -> Outcomes:
    return chosen(on_plain("isolation", list(NOT_RUN), lambda server: run(server, ()), autovacuum="on"), only)


def judge(plain: Outcomes, ours: Outcomes) -> Verdict:
    return judge_tests(plain, ours, DIFFERING)
