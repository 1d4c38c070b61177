"""A short soak, which doesn't judge times. If this fails, a standby shows or keeps what its primary never had."""

from tests.postgres.standby.soak import Size, run


def test_a_standby_and_a_restore_outlive_their_primary(postgres_programs, tmp_path):
    size = Size(standby_nodes=1, rounds=[("kill-seat", "")], teller_pause_s=0.15, heavy_pause_s=4)
    outcome = run(postgres_programs, tmp_path, size, seed=1)
    assert all(outcome.steps.values())
    assert outcome.states > 2
