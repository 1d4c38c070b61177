"""A server's safe point holds the history back. If this fails, long dumps get 72000, or the disks never get free."""

from __future__ import annotations

import pytest
from tests.harness.seated import Seated, Serving, key, space
from tests.harness.virtual_ring import LOSE, PASS

from ourodb.base import limits
from ourodb.base.ports import MICROS, DiskRoom
from ourodb.cluster.gossip.state import SAFE_POINT
from ourodb.cluster.peer.messages import Verb
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.replication.kv.messages.protocol import DROPPED, HISTORY_GONE, SCAN
from ourodb.sim.disk import Conditions
from ourodb.storage.engine.families import PAST
from ourodb.storage.purge.purge import purge
from ourodb.storage.write.past import PERIOD_BYTES

HOUR_S = 3_600
ROWS = {key(at, number): b"old" for number in (1, 2) for at in range(6)}


def announce(ring: Seated, index: int, at_us: int | None) -> None:
    ring.node(index).gossip.update(**{SAFE_POINT: "" if at_us is None else str(at_us // MICROS)})
    ring.run_for(3)


def held_snapshot(ring: Seated, index: int = 0) -> int:
    """Return a moment with ``ROWS``, which are then updated, deleted and dropped."""
    client = ring.connect()
    moment = client.commit(ROWS)
    announce(ring, index, moment)
    client.commit({key(0): b"new", key(1): None, key(4): None, key(9): b"new"}, {space(2): DROPPED})
    return moment


def expire(ring: Seated, seconds: int) -> None:
    ring.let_pass(seconds)
    ring.run_for(3)
    for machine in ring.machines:
        node = ring.node(machine.index)
        list(purge(node.rows, node.ports.clock.wall_us() // MICROS))


def rows_at(ring: Seated, moment: int) -> dict[bytes, bytes]:
    return dict(ring.connect().scan(space(1), space(3), moment=moment))


def is_refused(ring: Seated, moment: int) -> bool:
    return ring.connect().ask(SCAN, [space(1), space(3)], moment=moment).status == HISTORY_GONE


def periods(ring: Seated) -> set[bytes]:
    return {name[:PERIOD_BYTES] for name, _ in ring.node(0).ports.store.scan(PAST, b"", b"\xff")}


@pytest.mark.parametrize("end", ["release", "bound", "full disk"])
def test_the_history_is_held_and_then_deleted(end: str) -> None:
    ring = Seated(1)
    moment = held_snapshot(ring)
    held = periods(ring)
    expire(ring, limits.SNAPSHOT_HOLD_S_MAX)
    ring.trust_clients()
    ring.done(0, f'ALTER KEYSPACE "{POSTGRES_KEYSPACE}" WITH history_seconds = 3700')
    assert rows_at(ring, moment) == ROWS
    if end == "release":
        announce(ring, 0, None)
    elif end == "bound":
        expire(ring, 2 * HOUR_S)
    else:
        ring.machines[0].disk.conditions = Conditions(space=DiskRoom.LOW)
    ring.until(lambda: not held & periods(ring) and not ring.stored(0, space(2)))
    assert is_refused(ring, moment)
    expire(ring, 3 * HOUR_S)
    assert key(1) not in ring.stored(0, space(1))


def test_a_long_hold_has_few_periods_and_all_its_moments() -> None:
    ring = Seated(1)
    held_snapshot(ring)
    client, values = ring.connect(), {}
    for turn in range(100):
        values[client.commit({key(0): b"%d" % turn})] = [b"%d" % turn]
        ring.let_pass(450)
        ring.run_for(1)
    assert len(periods(ring)) < 45
    assert {moment: client.get(key(0), moment=moment) for moment in values} == values


@pytest.mark.slow
def test_a_snapshot_outlasts_restarts_moves_splits_and_its_exporters_server() -> None:
    ring = Serving(5)
    for index in range(5):
        ring.node(index).metadata.range_placer._is_submitting = True
    ring.move(key(0), 1, 2, 3)
    ring.serve_on(0, 4)
    moment = held_snapshot(ring, 4)
    expire(ring, 3 * HOUR_S)
    for index in (1, 2, 3):
        ring.kill(index)
        ring.fate = lambda message: LOSE if message.verb == Verb.GOSSIP else PASS
        ring.start(index)
        ring.run_for(2.5)
        ring.node(index).metadata.range_placer._is_submitting = True
        ring.fate = lambda message: PASS
        ring.run_for(4)
        assert ring.replica(index, key(0)).past_since_us <= moment
    ring.split(key(3))
    ring.move(key(0), 0, 4)
    ring.move(key(3), 0, 4)
    # An importer's safe point may be heard only after the exporter's has gone.
    announce(ring, 4, None)
    announce(ring, 0, moment)
    expire(ring, 3 * HOUR_S)
    assert rows_at(ring, moment) == ROWS
    ring.at(4).end_seat(0)
    ring.until(lambda: not ring.stored(4, space(2)))
    assert is_refused(ring, moment)


@pytest.mark.slow
def test_a_late_safe_point_shows_no_state_without_the_purged_rows() -> None:
    ring = Seated(2)
    for index in range(2):
        ring.node(index).metadata.range_placer._is_submitting = True
    ring.move(key(0), 0)
    ring.run_for(10)
    moment = ring.connect().commit(ROWS)
    ring.connect().commit({key(1): None})
    expire(ring, 3 * HOUR_S)
    announce(ring, 0, moment)
    ring.move(key(0), 1)
    assert key(1) not in ring.stored(1, space(1))
    assert is_refused(ring, moment)
