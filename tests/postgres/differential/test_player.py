"""The player tells waits from slow statements, and the comparison notices a difference."""

import pytest
from tests.postgres.differential.comparison import assert_same
from tests.postgres.differential.player import SKIPPED, UNFINISHED, Outcome, play
from tests.postgres.differential.scripts import as_text, parse

WAITS = """\
CREATE TABLE t (id int PRIMARY KEY,
    v int)
B> BEGIN; INSERT INTO t VALUES (1, 1)
COPY t FROM STDIN (FORMAT csv)
    2,2
    1,2
SELECT 1
B> ROLLBACK
SELECT id FROM t, pg_sleep(0.2)
INSERT INTO t VALUES (1)
B> BEGIN; DELETE FROM t
DELETE FROM t
"""


def test_a_saved_script_is_the_same_script():
    assert as_text(parse(f"-- a remark\n{WAITS}")) == WAITS


def test_each_step_gets_its_outcome(tiny_url, plain_url):
    assert assert_same(tiny_url, plain_url, WAITS)[2:] == [
        Outcome("COPY 2", has_waited=True),
        SKIPPED,
        Outcome("ROLLBACK"),
        Outcome("SELECT 2", ((1,), (2,))),
        Outcome(error="23505"),
        Outcome("DELETE 2"),
        UNFINISHED,
    ]


def test_a_deadlock_ends_before_the_next_step(plain_url):
    script = """
        BEGIN; SET deadlock_timeout = '1h'; SELECT pg_advisory_xact_lock(1)
        B> BEGIN; SET deadlock_timeout = '200ms'; SELECT pg_advisory_xact_lock(2)
        SELECT pg_advisory_xact_lock(2)
        B> SELECT pg_advisory_xact_lock(1)
        C> SELECT 1
    """
    assert play(plain_url, script)[2:4] == [
        Outcome("SELECT 1", (("",),), has_waited=True),
        Outcome(error="40P01"),
    ]


@pytest.mark.parametrize(("script", "said"), [("SELECT pg_backend_pid()", "OuroDB: "), ("SELEC 1", "42601")])
def test_other_rows_and_typos_fail(plain_url, script, said):
    with pytest.raises(AssertionError, match=said):
        assert_same(plain_url, plain_url, script)
