"""What becomes of changes whose leader loses his place and gets it back, message by message.

If this failed, conditional writes of a row would wait for ever on a node that led twice.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from tests.harness.read_path import Timer

from ourodb.base.ports import NodeId, Ports
from ourodb.cluster.raft.messages import (
    Append,
    AppendReply,
    Entry,
    EntryKind,
    Message,
    TimeoutNow,
    VoteReply,
)
from ourodb.cluster.topology.ranges import Range
from ourodb.replication.bulk_context import BulkContext
from ourodb.replication.messages import NotLeading
from ourodb.replication.peers import Peers
from ourodb.replication.ranges.replica.amnesia import Memory
from ourodb.replication.ranges.replica.contention import Contention
from ourodb.replication.ranges.replica.context import ReplicaContext
from ourodb.replication.ranges.replica.full_disks import FullDisks
from ourodb.replication.ranges.replica.intents import Intents, make_intent_table
from ourodb.replication.ranges.replica.locks import Holder, Purpose
from ourodb.replication.ranges.replica.log_retention import LogBudget
from ourodb.replication.ranges.replica.queue import Change
from ourodb.replication.ranges.replica.replica import RangeReplica
from ourodb.replication.timestamps import Timestamps
from ourodb.storage.engine.memory import MemoryStore
from ourodb.storage.records.keys import HEADER_BYTE
from ourodb.storage.records.mutation import Mutation
from ourodb.storage.records.record import Header, encode_header
from ourodb.storage.rows import Rows
from ourodb.storage.write.past import Past

ME, OTHER, THIRD = NodeId(1), NodeId(2), NodeId(3)
POSITION = bytes(8) + b"\x00\x01k"
DELETION = Mutation(99, POSITION, [(HEADER_BYTE, encode_header(Header((1, 1))))])


class StillWorld:
    """A clock that stands, timers that never fire, and chance without surprises."""

    def wall_us(self) -> int:
        return 1_700_000_000_000_000

    def monotonic_ns(self) -> int:
        return 10**12

    def soon(self, callback: Any) -> None: ...

    def after(self, delay_ms: int, callback: Any) -> Timer:
        return Timer(callback)

    def bytes(self, count: int) -> bytes:
        return bytes(count)

    def below(self, bound: int) -> int:
        return 0


class Condition:
    """A change that is made when its turn comes."""

    was_asked = False

    def make(self) -> Sequence[Mutation]:
        self.was_asked = True
        return (DELETION,)


def new_replica() -> RangeReplica:
    """The preferred leader of a new range, not started yet, whose messages go nowhere."""
    world: Any = StillWorld()
    store: Any = MemoryStore()
    nothing: Any = None
    ports = Ports(world, world, world, store, nothing, lambda: None)
    peers = Peers(ports, Timestamps(world))
    peers.me = ME
    bulk = BulkContext(ports, peers, Rows(store), nothing, nothing)
    disks, contention = FullDisks(store, peers), Contention(peers.now_ms)
    return RangeReplica(
        Range(1, "bank", b"", None, (ME, OTHER, THIRD)),
        ReplicaContext(bulk, lambda: 1, LogBudget(), disks, contention, nothing, Memory(), nothing, nothing),
        Intents(make_intent_table("bank", 1)),
        Past(store, 1, 600),
        send=lambda node, number, message: None,
        arm=lambda group: None,
        rest_changed=lambda group: None,
        on_split=lambda: None,
        is_awaited=lambda position: True,
    )


def test_a_change_that_was_cut_off_the_log_holds_nobody_up() -> None:
    group = new_replica()
    told: dict[str, object] = {}

    def change(name: str, condition: Condition | None = None) -> None:
        def done(error: Exception | None) -> None:
            told[name] = error

        if condition is None:
            group.lead(Change((DELETION,), done))
        else:
            holder = Holder(b"", Purpose.EVALUATE, 0, frozenset([POSITION]))
            group.lead(Change((), done, holder=holder, make=condition.make))
        group.settle()

    def hear(message: Message) -> None:
        group.step(OTHER, message)
        group.settle()

    group.lifecycle.start()
    hear(VoteReply(2, True))
    assert group.leads
    before = Condition()
    change("first", before)
    # What leaders before this one have put into the log isn't in the rows yet.
    assert not before.was_asked
    hear(AppendReply(2, True, 2))
    assert before.was_asked
    change("second")
    # Another one leads, who has neither; then this one does again.
    hear(Append(3, 2, 2, (Entry(3, 3, EntryKind.NOOP, b""),), 2))
    assert not group.leads
    hear(TimeoutNow(3))
    hear(VoteReply(4, True))
    assert group.leads
    change("third")
    hear(AppendReply(4, True, 4))
    assert isinstance(told.pop("first"), NotLeading)
    assert isinstance(told.pop("second"), NotLeading)
    hear(AppendReply(4, True, 5))
    assert told == {"third": None}
    change("fourth", Condition())
    hear(AppendReply(4, True, 6))
    assert told == {"third": None, "fourth": None}
