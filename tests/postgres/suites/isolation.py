"""PostgreSQL's isolation tests without SERIALIZABLE. A test passes if it prints one of its expected files."""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path

from tests.postgres.packages import call, postgres_tests
from tests.postgres.suites.regression import NOT_RUN, STYLES, difference, scheduled
from tests.postgres.suites.servers import PROGRAMS, Server, on_plain
from tests.postgres.suites.verdicts import PASSED, Outcomes, Verdict, chosen, judge_tests

SHARE_MIN = 70 / 82
TEST_S = 300
STEP_S = 10
"""The tester cancels a step after twice this time."""
DATABASE = "isolation_regression"
SERIALIZABLE = re.compile(r"^(?!#).*serializable", re.MULTILINE | re.IGNORECASE)


def run(server: Server, only: Sequence[str]) -> Outcomes:
    tests = postgres_tests() / "isolation"
    libraries = Path(call(PROGRAMS / "pg_config", "--pkglibdir").strip())
    command = [libraries / "pgxs/src/test/isolation/isolationtester", f"dbname={DATABASE}"]
    outcomes, is_clean = {}, False
    for name in scheduled(tests / "isolation_schedule", only):
        spec = tests / "specs" / f"{name}.spec"
        if name in NOT_RUN or SERIALIZABLE.search(spec.read_text()):
            continue
        if not is_clean:
            server.renew(DATABASE)
        variables = STYLES | {"PGAPPNAME": f"isolation/{name}", "PG_TEST_TIMEOUT_DEFAULT": str(STEP_S)}
        printed = server.client(name, command, variables, TEST_S, script=spec)
        files = [tests / "expected" / f"{name}.out", *tests.glob(f"expected/{name}_?.out")]
        expected = [file.read_text() for file in files]
        is_clean = printed in expected
        outcomes[name] = PASSED if is_clean else "\n".join(difference(expected[0], printed))
    return outcomes


def baseline(only: Sequence[str]) -> Outcomes:
    return chosen(on_plain("isolation", list(NOT_RUN), lambda server: run(server, ()), autovacuum="on"), only)


def judge(plain: Outcomes, ours: Outcomes) -> Verdict:
    return judge_tests(plain, ours, SHARE_MIN)
