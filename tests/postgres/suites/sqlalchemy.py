"""The suite that SQLAlchemy has for all dialects, with its stock dialect for PostgreSQL and psycopg2."""

from __future__ import annotations

import re
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from xml.etree import ElementTree as ET

from tests.postgres.packages import python_source
from tests.postgres.suites.servers import Server, on_plain
from tests.postgres.suites.verdicts import Outcomes, Verdict, chosen, judge_tests

DIFFERING: dict[str, str] = {}
"""The tests that meet a difference which the manual lists. All others must pass."""
RUN_S = 3_600
SUITE = "test/dialect/test_suite.py"
DATABASE = "sqlalchemy"
CLASS = re.compile(r"test_suite\.([A-Za-z0-9]+)")


def run(server: Server, only: Sequence[str]) -> Outcomes:
    server.renew(DATABASE)
    server.execute("CREATE SCHEMA test_schema; CREATE SCHEMA test_schema_2", DATABASE)
    tests = [f"{SUITE}::{name.replace('.', '::', 1)}" for name in only] or [SUITE]
    with tempfile.TemporaryDirectory(prefix="ouro-sqlalchemy-") as scratch:
        report = Path(scratch, "report.xml")
        options = ["-q", "--tb=short", f"--junitxml={report}", f"--dburi=postgresql+psycopg2:///{DATABASE}"]
        # With -s the suite tests the installed SQLAlchemy, and not the sources beside it.
        command = [sys.executable, "-s", "-m", "pytest", "--disable-plugin-autoload", *options, *tests]
        printed = server.client("suite", command, {}, RUN_S, folder=python_source("sqlalchemy"))
        cases = ET.parse(report).iter("testcase") if report.exists() else ()
        return {_name(case): _outcome(case) for case in cases} or {"suite": printed}


def _name(case: ET.Element) -> str:
    return ".".join([*CLASS.findall(case.get("classname", "")), case.get("name", "")])


def _outcome(case: ET.Element) -> str:
    return "\n".join(
        f"{part.tag}: {part.text}" for part in case if part.tag in ("failure", "error", "skipped")
    )


def baseline(only: Sequence[str]) -> Outcomes:
    return chosen(on_plain(python_source("sqlalchemy").name, SUITE, lambda server: run(server, ())), only)


def judge(plain: Outcomes, ours: Outcomes) -> Verdict:
    return judge_tests(plain, ours, DIFFERING)
