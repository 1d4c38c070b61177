"""When a node gives PostgreSQL up. If this fails, the server stays on a bad node, or wanders without end."""

from ourodb.postgres.troubles import Troubles

MINUTE_MS = 60_000


def test_only_crashes_close_together_count() -> None:
    troubles, verdicts = Troubles(), []
    for minute in (0, 6, 12, 13):
        troubles.note_crash(minute * MINUTE_MS)
        verdicts.append(troubles.keeps_crashing(minute * MINUTE_MS))
    assert verdicts == [False, False, False, True]


def test_only_unbroken_slowness_counts() -> None:
    troubles = Troubles()
    for second in range(30):
        troubles.note_speed(second * 1000, is_slow=second != 12)
        assert troubles.stays_slow(second * 1000) == (second >= 28)


def test_each_relapse_keeps_a_node_out_for_longer() -> None:
    troubles, minutes = Troubles(), []
    for minute in range(100):
        if not troubles.given_up_for(minute * MINUTE_MS):
            troubles.give_up(minute * MINUTE_MS, "it was slow")
            minutes.append(minute)
    assert minutes == [0, 10, 30, 70]
