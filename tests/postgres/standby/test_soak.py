"""A short soak without faults of nodes or limits of time. If this fails, a standby has what its primary never had."""

from tests.postgres.standby.soak import Size, run


def test_a_standby_and_a_restore_outlive_their_primary(postgres_programs, tmp_path):
    size = Size(nodes=1, rounds=[], teller_pause_s=0.15, heavy_pause_s=4, is_far=False)
    outcome = run(postgres_programs, tmp_path, size, seed=1)
    assert all(outcome.steps.values())
    assert outcome.states > 2
