"""What the tests of row locks and commits share."""

from __future__ import annotations

from collections.abc import Mapping

from tests.harness.seated import Client, Seated, cells_of, key
from tests.harness.virtual_ring import LOSE, PASS, Message, everything_passes

from ourodb.cluster.peer.messages import Verb
from ourodb.replication.kv.messages.protocol import COMMIT, LOCK, OK, UPDATE
from ourodb.replication.ranges.write_messages import RowRequest, decode_write

A, B, BORDER, C, D = map(key, (1, 2, 5_000, 5_001, 5_002))
OLD, NEW = b"old", b"new"


def two_ranges() -> Seated:
    """Machine 0 has the seat, 1 leads A and B, and 2 leads C and D. A and C have values."""
    ring = Seated(splits=[BORDER])
    ring.lead(A, 1)
    ring.lead(C, 2)
    ring.connect().commit({A: OLD, C: OLD})
    ring.until(lambda: is_clean(ring))
    return ring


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
        each.intents.promises
        or each.intents.transactions
        or each.intents.records
        or (each.locks.rows is not None and (each.locks.rows.grants or each.locks.rows.size))
        for each in replicas
    )
