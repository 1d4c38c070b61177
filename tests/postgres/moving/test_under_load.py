"""If this fails, a move loses or repeats a write of a running application, or misses a wrong row."""

from contextlib import closing

import pytest
from tests.postgres.moving.under_load import Trial, english_server


@pytest.mark.parametrize(
    "kills", [False, pytest.param(True, marks=[pytest.mark.soak, pytest.mark.timeout(900)])]
)
def test_applications_write_through_a_move_and_a_return(three_servers, tmp_path, kills):
    with (
        english_server() as server,
        closing(Trial(three_servers, server, tmp_path, scale=1, rate=50)) as trial,
    ):
        trial.run(kills=kills, goes_back=True)
    assert "the move can" in trial.report.lower()
    three_servers.psql("DROP DATABASE bank WITH (FORCE)")
