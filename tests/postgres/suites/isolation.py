"""PostgreSQL's isolation tests without SERIALIZABLE. A test passes if it prints one of its expected files."""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import nullcontext
from pathlib import Path

from tests.postgres.packages import call, postgres_tests
from tests.postgres.suites.regression import NOT_RUN, STYLES, difference, scheduled
from tests.postgres.suites.servers import PROGRAMS, Server, on_plain
from tests.postgres.suites.spread_tester import spread
from tests.postgres.suites.verdicts import LEFT_OUT, PASSED, Outcomes, Verdict, chosen, judge_tests

SHARE_MIN = 70 / 82
TEST_S = 300
STEP_S = 10
"""The tester cancels a step after twice this time."""
DATABASE = "isolation_regression"
SERIALIZABLE = re.compile(r"^(?!#).*serializable", re.MULTILINE | re.IGNORECASE)
NOT_SPREAD = {
    "async-notify": "needs a notification delivered when its commit returns, and one queue for all",
    "intra-grant-inplace": "locks catalog rows with SELECT",
    "partition-drop-index-locking": "reads other sessions' rows of pg_locks",
}
"""These meet a difference that the manual lists for many servers. They don't run there, and don't count."""


def specs(only: Sequence[str], *, are_serializable: bool) -> list[Path]:
    tests = postgres_tests() / "isolation"
    names = [name for name in scheduled(tests / "isolation_schedule", only) if name not in NOT_RUN]
    files = [tests / "specs" / f"{name}.spec" for name in names]
    return [file for file in files if bool(SERIALIZABLE.search(file.read_text())) == are_serializable]


def expected_of(spec: Path) -> list[str]:
    folder = spec.parent.with_name("expected")
    return [file.read_text() for file in (folder / f"{spec.stem}.out", *folder.glob(f"{spec.stem}_?.out"))]


def run_tester(server: Server, spec: Path) -> str:
    if len(server.urls) > 1 and spec.stem in NOT_SPREAD:
        print(f"  {spec.stem} doesn't run: it {NOT_SPREAD[spec.stem]}", flush=True)
        return LEFT_OUT
    libraries = Path(call(PROGRAMS / "pg_config", "--pkglibdir").strip())
    command = [libraries / "pgxs/src/test/isolation/isolationtester", f"dbname={DATABASE}"]
    variables = STYLES | {"PGAPPNAME": f"isolation/{spec.stem}", "PG_TEST_TIMEOUT_DEFAULT": str(STEP_S)}
    with spread(server, DATABASE) if len(server.urls) > 1 else nullcontext({}) as address:
        printed = server.client(spec.stem, command, variables | address, TEST_S, script=spec)
    expected = expected_of(spec)
    return PASSED if printed in expected else "\n".join(difference(expected[0], printed))


def run(server: Server, only: Sequence[str]) -> Outcomes:
    outcomes, is_clean = {}, False
    for spec in specs(only, are_serializable=False):
        if not is_clean:
            server.renew(DATABASE)
        outcomes[spec.stem] = run_tester(server, spec)
        is_clean = outcomes[spec.stem] in (PASSED, LEFT_OUT)
    return outcomes


def baseline(only: Sequence[str]) -> Outcomes:
    return chosen(on_plain("isolation", list(NOT_RUN), lambda server: run(server, ()), autovacuum="on"), only)


def judge(plain: Outcomes, ours: Outcomes) -> Verdict:
    return judge_tests(plain, ours, SHARE_MIN)
