"""If these fail, the suites' figures count a wrong answer as a right one."""

from __future__ import annotations

import pytest
from tests.postgres.suites.isolation import without_row_order
from tests.postgres.suites.statements import compare
from tests.postgres.suites.verdicts import PASSED, chosen, judge_tests

ABORTED = "ERROR:  current transaction is aborted\n"


def kinds(script, plain, ours):
    return [statement.kind for statement in compare(script, plain, ours)]


@pytest.mark.parametrize(
    ("statement", "ours", "kind"),
    [
        ("TABLE t;", " 1\n 2\n", "same"),
        ("TABLE t;", " 2\n 1\n", "order"),
        ("TABLE t;", " 1\n 2\n 2\n", "other"),
        ("TABLE t;", "WARNING:  OuroDB warns\nHINT:  Listen.\n 1\n 2\n", "warned"),
        ("TABLE t;", "WARNING:  OuroDB warns\n 1\n", "other"),
        ("TABLE t;", "ERROR:  OuroDB doesn't support this\n", "refused"),
        ("EXPLAIN TABLE t;", " 3\n", "plan"),
        ("EXPLAIN TABLE t;", "ERROR:  broken\n", "other"),
    ],
)
def test_each_difference_has_its_kind(statement, ours, kind):
    assert kinds(statement, f"{statement}\n 1\n 2\n", f"{statement}\n{ours}") == [kind]


@pytest.mark.parametrize(
    ("query", "rows", "is_same"),
    [("TABLE t", "2\n1", True), ("TABLE t", "2\n2", False), ("TABLE t ORDER BY a", "2\n1", False)],
)
def test_forced_parallel_plans_may_change_only_an_order_that_no_step_asks_for(query, rows, is_same):
    ours, plain = (without_row_order(f"step s: {query};\na\n-\n{one}\n(2 rows)\n") for one in (rows, "1\n2"))
    assert (ours == plain) == is_same


def test_statements_after_a_lost_connection_differ():
    assert kinds("a;\nb;\n", "a;\nb;\n", "a;\n") == ["same", "other"]


def test_a_failed_transaction_counts_as_its_first_error():
    ours = f"a;\nERROR:  OuroDB doesn't support this\nb;\n{ABORTED}c;\nERROR:  broken\nd;\n{ABORTED}"
    assert kinds("a;\nb;\nc;\nd;\n", "a;\nb;\nc;\nd;\n", ours) == ["refused", "refused", "other", "other"]


def test_bodies_of_functions_and_rows_of_copy_are_no_statements():
    before, after = "DO $$\na;\nb;\n$$;\nCOPY t FROM stdin;\n", "COPY t TO stdout;\n"
    script = f"{before}row\n\\.\n{after}"
    assert kinds(script, f"{before}{after}row\n", f"{before}{after}") == ["same", "same", "other"]


def test_only_what_postgresql_passes_counts_and_a_missing_test_fails():
    plain = {"a": PASSED, "b": PASSED, "c": PASSED, "d": "failed"}
    verdict = judge_tests(plain, {"a": PASSED, "b": "skipped", "d": PASSED}, ["b"])
    assert (verdict.good, verdict.total, verdict.holds) == (1, 3, False)
    assert verdict.unknown == ["c"]
    assert judge_tests(plain, {"a": PASSED}, ["b", "c"]).holds
    assert not judge_tests({}, {}, []).holds


def test_a_name_chooses_whole_parts():
    outcomes = dict.fromkeys(["a", "a.b", "a[1]", "a-2"], PASSED)
    assert list(chosen(outcomes, ["a"])) == ["a", "a.b", "a[1]"]
    assert chosen(outcomes, []) == outcomes
