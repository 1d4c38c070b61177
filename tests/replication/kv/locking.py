"""What the tests of row locks and commits share."""

from __future__ import annotations

from collections.abc import Callable, Mapping

import pytest
from tests.harness.seated import Client, Seated, Serving, cells_of, key, space
from tests.harness.virtual_ring import HOLD, LOSE, PASS, Message, everything_passes

from ourodb.base import limits
from ourodb.cluster.gossip import common_time
from ourodb.cluster.peer.messages import Verb
from ourodb.cluster.raft.messages import TimeoutNow
from ourodb.replication.kv.messages import steps
from ourodb.replication.kv.messages.protocol import BUSY, COMMIT, FLUSH, KEY_SHARE, LOCK, NO_WAIT, OK, UPDATE
from ourodb.replication.kv.messages.read_messages import TimestampRequest, decode_question
from ourodb.replication.kv.replica import step_entries
from ourodb.replication.kv.replica.timestamp_oracle import CEILING_KEY
from ourodb.replication.ranges.replica.flushed_intents import (
    encode_intent,
    flush_number_of,
    locks_of,
    names_in,
)
from ourodb.replication.ranges.replica.pieces import flushed_piece
from ourodb.replication.ranges.replica.replica import RangeReplica
from ourodb.replication.ranges.write_messages import RowRequest, decode_write
from ourodb.storage.records.pieces import decode_cells, position_of

A, B, BORDER, C, D = map(key, (1, 2, 5_000, 5_001, 5_002))
OLD, NEW = b"old", b"new"


def trust_own_clocks(patch: pytest.MonkeyPatch) -> None:
    """Otherwise a node replaces a wrong clock with the members' median."""
    patch.setattr(common_time, "NEAR_US", 1 << 60)


def two_ranges() -> Seated:
    """Machine 0 has the seat, 1 leads A and B, and 2 leads C and D. A and C have values."""
    ring = Seated(splits=[BORDER])
    ring.lead(A, 1)
    ring.lead(C, 2)
    ring.connect().commit({A: OLD, C: OLD})
    ring.until(lambda: is_clean(ring))
    return ring


def far_ranges() -> Seated:
    """As ``two_ranges``, but machine 0 has no replica, and 3 is the timestamp oracle, in a range without rows."""
    ring = Seated(4)
    _spread(ring)
    return ring


def many_ranges() -> Serving:
    """As ``far_ranges``, but with two seats. Machine 0 has the lower seat, and 4, without a replica too, the other."""
    ring = Serving(5)
    _spread(ring)
    ring.serve_on(0, 4)
    return ring


def _spread(ring: Seated) -> None:
    for index in range(len(ring.machines)):
        # The balancer would give machine 0 its share.
        ring.node(index).metadata.range_placer._is_submitting = True
    ring.move(A, 1, 2, 3)
    for at in (space(1), BORDER):
        ring.split(at)
    for index, each in enumerate((A, C, CEILING_KEY), 1):
        ring.lead(each, index)
    ring.connect().commit({A: OLD, C: OLD})
    ring.until(lambda: is_clean(ring))


def depose(ring: Seated, row: bytes, old: int, new: int) -> None:
    """Have a range elect another leader. The old one hears no more of its group."""
    number, replica, before = ring.range_of(row).id.to_bytes(4, "big"), ring.replica(new, row), ring.fate

    def cut_off(message: Message) -> str:
        is_of_group = message.verb == Verb.COPY and message.body[:4] == number
        return LOSE if is_of_group and old in (message.sender, message.receiver) else before(message)

    # A spared follower would lose the election.
    ring.until(lambda: replica._log.last_index == ring.replica(old, row)._log.last_index)
    ring.fate = cut_off
    ring.soon(new, lambda: replica.step(ring.id(old), TimeoutNow(replica.term)))
    ring.until(lambda: replica.is_current)
    point_at(ring, row, new)


def point_at(ring: Seated, row: bytes, index: int) -> None:
    """A gateway without a replica next asks this machine, which takes itself for the leader."""
    assert ring.replica(index, row).leads
    ring.node(ring.seat_index).open_transactions.client.heard(ring.range_of(row), ring.id(index))


def end_leases(ring: Seated, index: int) -> None:
    """A machine takes all gateways for dead, until it next hears of them."""
    for lease in ring.node(index).open_transactions.lock_server._leases.values():
        lease.until_ms = 0


def silence(ring: Seated, row: bytes, index: int) -> None:
    """A leader takes the gateway for dead until it has freed all locks."""
    while ring.replica(index, row).row_locks.grants:
        end_leases(ring, index)
        ring.run_for(0.001)


def ask_lock(
    client: Client, *keys: bytes, mode: int = UPDATE, flags: int = 0, savepoint: int = 1, holder_xid: int = 7
) -> int:
    return client.send(LOCK, keys, mode=mode, flags=flags, count=savepoint, moment=holder_xid)


def lock(client: Client, *keys: bytes, **how: int) -> list[bytes | None]:
    answer = client.wait(ask_lock(client, *keys, **how))
    assert answer.status == OK, answer
    return answer.cells


def holder(ring: Seated, *keys: bytes, **how: int) -> Client:
    client = ring.connect()
    lock(client, *keys, **how)
    return client


def ask_commit(client: Client, writes: Mapping[bytes, bytes | None]) -> int:
    return client.send(COMMIT, cells_of(writes))


def waits(ring: Seated, client: Client, number: int, seconds: float = 0.15) -> bool:
    ring.run_for(seconds)
    return number not in client.answers


def has_step(message: Message, step: int) -> bool:
    if message.verb != Verb.RANGE_WRITE or message.is_reply:
        return False
    return any(
        isinstance(item, RowRequest) and item.step == step for item in decode_write(message.body).items
    )


def is_timestamp_request(message: Message) -> bool:
    is_question = message.verb == Verb.SEAT_READ and not message.is_reply
    return is_question and isinstance(decode_question(message.body).item, TimestampRequest)


def held_commit(
    ring: Seated, client: Client, writes: Mapping[bytes, bytes | None], step: int = steps.COMMIT
) -> int:
    """Ask for a commit, and return once one of its steps is held at its leader's door."""
    once(ring, step, HOLD)
    number = ask_commit(client, writes)
    ring.until(lambda: ring.held)
    return number


def always(ring: Seated, step: int, fate: str) -> None:
    ring.fate = lambda message: fate if has_step(message, step) else PASS


def lose_steps_to(ring: Seated, index: int) -> None:
    """For the gateway, the ranges that a machine leads are down."""
    ring.fate = lambda message: (
        LOSE if (message.verb, message.receiver) == (Verb.RANGE_WRITE, index) else PASS
    )


def once(ring: Seated, step: int, fate: str) -> None:
    def first(message: Message) -> str:
        if not has_step(message, step):
            return PASS
        ring.fate = everything_passes
        return fate

    ring.fate = first


def is_clean(ring: Seated) -> bool:
    """Whether no running node has a lock, an intent or a record."""
    nodes = [ring.node(machine.index) for machine in ring.machines if machine.is_ready]
    replicas = [replica for node in nodes for replica in node.range_store.replicas.values()]
    return not any(
        each.intents.by_position
        or each.intents.transactions
        or each.intents.records
        or (each.locks.rows is not None and (each.locks.rows.grants or each.locks.rows.size))
        for each in replicas
    )


def with_parent(ring: Seated) -> Client:
    client = holder(ring, B)
    lock(client, C, mode=KEY_SHARE)
    return client


def elect(ring: Seated) -> None:
    depose(ring, C, 2, 3)


def leave_locks_behind(patch: pytest.MonkeyPatch) -> None:
    """No leader can pass its locks on, as when its disk hangs or is full."""
    patch.setattr(RangeReplica, "carries_locks", False)


def merge(ring: Seated) -> None:
    """Lose the locks in a merge."""
    with pytest.MonkeyPatch.context() as patch:
        leave_locks_behind(patch)
        ring.merge(C)


def expire(ring: Seated) -> None:
    silence(ring, C, 2)


def is_free(ring: Seated, row: bytes, mode: int = UPDATE) -> bool:
    client = ring.connect()
    status = client.wait(ask_lock(client, row, mode=mode, flags=NO_WAIT)).status
    client.close()
    assert status in (OK, BUSY)
    return status == OK


def flushed(client: Client, writes: Mapping[bytes, bytes | None] | None = None) -> Client:
    client.ok(FLUSH, cells_of(writes or {}))
    return client


def flush_single_intents(patch: pytest.MonkeyPatch) -> None:
    """Leaders store each flushed lock and value under its own key, as 0.5.0 did. Replicas must still read these."""
    make_flush = step_entries.make_flush

    def single(step, table, store, own):
        if not step.blocks:
            return make_flush(step, table, store, own)
        cells = [cell for block in step.blocks for cell in decode_cells(block.piece())]
        intents = []
        for row, value in zip(cells[::2], cells[1::2], strict=True):
            before = own.single_at(store, position_of(row))
            locks = locks_of(before) if before else [(UPDATE, step.request.request_number, 0)]
            intents.append(encode_intent(flush_number_of(before) if before else 1, locks, value))
        return [flushed_piece(own.name, cells[::2], intents, True)]

    patch.setattr(limits, "MERGED_BLOCKS_MAX", -1)
    patch.setattr(step_entries, "make_flush", single)


def has_flushed(ring: Seated) -> bool:
    """Whether any node has a flushed intent in its store, or lists its transaction."""
    nodes = [ring.node(machine.index) for machine in ring.machines if machine.is_ready]
    return any(
        names_in(node.ports.store, b"", None)
        or any(each.intents.flushed for each in node.range_store.replicas.values())
        for node in nodes
    )


def move(ring: Seated) -> None:
    ring.move(C, 0, 1, 3)
    ring.lead(C, 0)


def restart(ring: Seated) -> None:
    ring.machines[2].kill()
    ring.machines[2].start()
    ring.until(lambda: ring.machines[2].is_ready)
    ring.lead(C, 2)


UPHEAVALS: dict[str, Callable[[Seated], object]] = {
    "split": lambda ring: ring.split(D),
    "merge": lambda ring: ring.merge(BORDER),
    "move": move,
    "restart": restart,
    "handover of the status key": lambda ring: ring.lead(CEILING_KEY, 1),
}
