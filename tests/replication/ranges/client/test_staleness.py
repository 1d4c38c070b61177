"""When a node's own copy of a range may answer a read at ONE.

If this fails, somebody doesn't see what he has just written, or sees for ever what was so long ago.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from ourodb.base.ports import NodeId
from ourodb.cluster.topology.ranges import Range
from ourodb.replication.ranges.client.staleness import FRESH_MS, STALE_MS_MAX, Staleness

RANGE = Range(7, "bank", b"", None, (NodeId(1), NodeId(2), NodeId(3)))


@dataclass
class Copy:
    began_ms: int = 0
    can_give: bool = True
    is_settled: bool = True
    applied: int = 5
    rests_at: tuple[int, int] | None = None

    def learn_committed(self, index: int, term: int) -> None:
        self.heard = index, term


@dataclass
class World:
    copy: Copy = field(default_factory=Copy)
    now_ms: int = 1_000
    rested_ms: int | None = None

    def __post_init__(self) -> None:
        self.staleness = Staleness({RANGE.id: self.copy}, lambda number: self.rested_ms, lambda: self.now_ms)
        assert not self.staleness.answers(RANGE), "nobody knows what was shown before"
        self.now_ms += 10


def test_a_copy_answers_once_it_has_what_was_shown() -> None:
    world = World()
    staleness, copy = world.staleness, world.copy
    staleness.heard(RANGE, world.now_ms, (6, 2))
    assert copy.heard == (6, 2), "it needn't wait for the leader's next message"
    assert not staleness.answers(RANGE)
    assert not staleness.can_answer(RANGE, None), "not even where nobody leads"
    copy.applied = 6
    assert staleness.answers(RANGE)
    copy.can_give = False
    assert not staleness.answers(RANGE)


def test_a_copy_is_fresh_for_a_while() -> None:
    world = World()
    staleness = world.staleness
    staleness.heard(RANGE, world.now_ms, (5, 2))
    world.now_ms += FRESH_MS // 2 + 1
    assert [staleness.answers(RANGE) for _ in range(2)] == [False, False], (
        "the leader is asked before it is too late"
    )
    world.now_ms += 5
    assert staleness.answers(RANGE)
    world.now_ms += FRESH_MS // 2
    assert not staleness.answers(RANGE)
    assert staleness.can_answer(RANGE, STALE_MS_MAX)
    world.now_ms += STALE_MS_MAX
    assert not staleness.can_answer(RANGE, STALE_MS_MAX)
    assert staleness.can_answer(RANGE, None)
    world.rested_ms = world.now_ms - 100
    world.copy.rests_at = 2, 6
    assert not staleness.answers(RANGE), "the last entry isn't in the rows yet"
    world.copy.rests_at = 2, 5
    assert staleness.answers(RANGE), "nothing has happened, as the leader's node says"


def test_the_first_answer_counts() -> None:
    """Else a node that is cut off after it wouldn't show what it has just acknowledged."""
    copy = Copy()
    staleness = Staleness({RANGE.id: copy}, lambda number: None, lambda: 1_000)
    staleness.will_ask(RANGE)
    staleness.heard(RANGE, 1_000, (5, 2))
    assert staleness.answers(RANGE)


def test_what_was_said_before_counts_no_more() -> None:
    world = World()
    staleness = world.staleness
    staleness.heard(RANGE, world.now_ms, (5, 2))
    assert staleness.answers(RANGE)
    world.now_ms += 10
    world.copy.began_ms = world.now_ms
    assert not staleness.can_answer(RANGE, None), "the copy has begun again, and may lack what it had"
    staleness.heard(RANGE, world.now_ms, (5, 2))
    assert staleness.answers(RANGE)
    world.now_ms += 10
    staleness.heard(RANGE, world.now_ms, None)
    assert not staleness.answers(RANGE), "the answer doesn't say what the leader has shown"
    staleness.heard(RANGE, world.now_ms, (5, 2))
    assert staleness.answers(RANGE)
    world.now_ms += 10
    moved = Range(7, "bank", b"", b"x", RANGE.nodes, generation=2)
    assert not staleness.answers(moved), "other ranges may have had some of its rows"


def test_the_note_of_a_stop_is_for_the_replica_that_began_with_it() -> None:
    """The first read binds it, also one that finds a majority. A replica that begins again may lose what it showed."""
    copy = Copy(applied=0)
    staleness = Staleness({RANGE.id: copy}, lambda number: None, lambda: 1_000)
    staleness.noted = {(RANGE.id, RANGE.generation): 5}
    assert not staleness.answers(RANGE), "no leader has said how old the replica is"
    copy.began_ms = 900
    assert not staleness.has_shown(RANGE)
    copy.began_ms = 0
    assert staleness.has_shown(RANGE)
