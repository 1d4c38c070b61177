"""Django's own tests of its database layer, with its stock backend and psycopg."""

from __future__ import annotations

import json
import os
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from tests.postgres.packages import python_clients, python_source
from tests.postgres.suites.servers import Server, on_plain
from tests.postgres.suites.verdicts import Outcomes, Verdict, chosen, judge_tests

DIFFERING: dict[str, str] = {}
"""The tests that meet a difference which the manual lists. All others must pass."""
RUN_S = 3_600
GROUPS = {
    "queries": """aggregation aggregation_regress annotations basic bulk_create composite_pk custom_pk dates datetimes
        db_functions delete delete_regress distinct_on_fields expressions expressions_case expressions_window
        get_or_create lookup many_to_many many_to_one model_fields model_inheritance one_to_one ordering
        prefetch_related queries raw_query select_related update""",
    "schema": "constraints indexes inspectdb introspection schema",
    "migrations": "migrations",
    "transactions": "select_for_update transaction_hooks transactions",
    "postgres_tests": "postgres_tests",
}
"""Each group runs in databases of its own."""


def _run_labels(server: Server, name: str, labels: Sequence[str]) -> Outcomes:
    tests = python_source("django") / "tests"
    command = [sys.executable, tests / "runtests.py", "--settings=recording", "--parallel=1", "--noinput"]
    with tempfile.NamedTemporaryFile("r", prefix="ouro-django-") as records:
        paths = [python_clients(), Path(__file__).with_name("django_settings")]
        variables = {"PYTHONPATH": os.pathsep.join(map(str, paths)), "OUTCOMES": records.name}
        printed = server.client(name, [*command, "--keepdb", *labels], variables, RUN_S, folder=tests)
        for (database,) in server.execute("SELECT datname FROM pg_database WHERE datname ^@ 'test_django_'"):
            server.compare_schemas(database)
            server.execute(f"DROP DATABASE {database}")
        return dict(map(json.loads, records)) or {name: printed}


def run(server: Server, only: Sequence[str]) -> Outcomes:
    outcomes = {}
    for name, modules in GROUPS.items():
        if labels := [one for one in only or modules.split() if one.partition(".")[0] in modules.split()]:
            outcomes |= _run_labels(server, name, labels)
    return outcomes


def baseline(only: Sequence[str]) -> Outcomes:
    return chosen(on_plain(python_source("django").name, GROUPS, lambda server: run(server, ())), only)


def judge(plain: Outcomes, ours: Outcomes) -> Verdict:
    return judge_tests(plain, ours, DIFFERING)
