"""The move of ``test_under_load.py`` with few rows, for the gate. If this fails, a move loses or repeats a write."""

from contextlib import closing

import pytest
from tests.postgres.moving.moves import sql
from tests.postgres.moving.under_load import Trial, english_server

pytestmark = [pytest.mark.slow, pytest.mark.gate]

FEWER_ACCOUNTS = """
ALTER TABLE pgbench_history DROP CONSTRAINT pgbench_history_aid_fkey;
DELETE FROM pgbench_accounts WHERE aid % 20 > 0
"""
"""pgbench has no smaller scale. Its transfers still name the deleted accounts, so their history can't refer to them."""


def test_applications_write_through_a_move_and_a_return(three_servers, tmp_path):
    with (
        english_server() as server,
        closing(Trial(three_servers, server, tmp_path, scale=1, rate=10)) as trial,
    ):
        sql(trial.move.source, FEWER_ACCOUNTS)
        trial.run(kills=False, goes_back=True)
    assert "the move can" in trial.report.lower()
