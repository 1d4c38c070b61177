"""A short fault run, which doesn't judge times."""

from tests.postgres.faults.run import run


def test_no_commit_is_lost_when_the_seat_is_killed_or_paused(postgres_programs, tmp_path):
    outcome = run(postgres_programs, tmp_path, ["kill-seat", "pause-seat", "kill-backend"], rate=10, seed=1)
    assert len(outcome.back_s) == 3
    assert outcome.commits
    assert outcome.ranges > 1
