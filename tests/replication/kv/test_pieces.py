"""Pieces where they meet splits, restarts, moves and the purge. If this fails, a commit loses some of its keys."""

from __future__ import annotations

import pytest
from tests.harness.seated import Seated, key, space
from tests.harness.virtual_ring import LOSE, everything_passes
from tests.replication.kv.locking import NEW, OLD, A, C, always, holder, is_clean, two_ranges

from ourodb.base import limits
from ourodb.replication.kv.messages import steps
from ourodb.replication.kv.messages.protocol import MOVED
from ourodb.sim.disk import SIM_WARM_KEYS_MAX, Conditions
from ourodb.storage.engine.families import EXPIRY
from ourodb.storage.purge.purge import purge

pytestmark = pytest.mark.slow

KEYS = [key(number) for number in range(6_000, 6_030)]


@pytest.mark.parametrize("unsaved_max", [0, 1_000])
@pytest.mark.parametrize("event", ["split", "restart", "fetch", "takeover"])
def test_the_intents_of_a_piece_outlast(
    event: str, unsaved_max: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "UNSAVED_INTENTS_MAX", unsaved_max)
    ring = two_ranges()
    before = ring.connect().commit(dict.fromkeys(KEYS[::2], OLD))
    writes = {each: (NEW, None, MOVED)[at % 3] for at, each in enumerate(KEYS)}
    always(ring, steps.RESOLVE, LOSE)
    holder(ring, A).commit({A: NEW, **writes})
    assert len(ring.replica(2, C).intents.by_position) == len(KEYS)
    if event == "split":
        ring.kill(1)
        ring.split(KEYS[20])
        ring.split(KEYS[10])
        ring.start(1)
    elif event == "restart":
        ring.kill(2)
        ring.start(2)
    elif event == "fetch":
        ring.soon(0, lambda: ring.replica(0, C).lifecycle.fetch_anew(ring.id(2)))
    else:
        ring.gateway.close()
        ring.take_seat(1)
    ring.run_for(3)
    ring.fate = everything_passes
    ring.connect().commit({A: OLD})
    ring.until(lambda: is_clean(ring))
    for index in range(3):
        ring.take_seat(index)
        client = ring.connect()
        assert client.scan(KEYS[0], key(7_000)) == [(each, NEW) for each in KEYS[::3]]
        assert client.scan(KEYS[0], key(7_000), moment=before) == [(each, OLD) for each in KEYS[::2]]


def test_the_tombstones_of_a_piece_go_together_after_the_history() -> None:
    ring = Seated(1)
    client, node = ring.connect(), ring.node(0)

    def purged_after(seconds: int) -> list[bytes]:
        ring.let_pass(seconds)
        now_s = node.ports.clock.wall_us() // 1_000_000
        list(purge(node.rows, now_s, due_by_s=now_s + 7_200))
        return ring.stored(0, space(1))

    client.commit(dict.fromkeys(KEYS, OLD))
    client.commit(dict.fromkeys(KEYS[1:]) | {KEYS[0]: MOVED})
    assert len(list(node.ports.store.scan(EXPIRY, b"", b"\xff"))) == 1
    assert purged_after(3_590) == KEYS
    client.commit({KEYS[1]: NEW, KEYS[2]: NEW})
    client.commit({KEYS[2]: None})
    assert purged_after(600) == KEYS[1:3]
    assert purged_after(3_600) == KEYS[1:2]
    assert not list(node.ports.store.scan(EXPIRY, b"", b"\xff"))


def test_a_load_slows_down_while_the_engine_is_behind_and_overwrites_cold_rows() -> None:
    ring = Seated(1)
    client, node = ring.connect(), ring.node(0)
    stored = [key(number, 2) for number in range(40 * limits.MULTI_GET_KEYS_MAX + 1)]
    rows = stored[::20]
    client.load(dict.fromkeys(stored, OLD))
    client.load({key(number, 3): OLD for number in range(SIM_WARM_KEYS_MAX)})
    ring.machines[0].disk.conditions = Conditions(sync_stall_one_in=0, later_one_in=1)
    node.ports.store.is_behind, began_ms = True, node.peers.now_ms()
    client.load(dict.fromkeys(rows, NEW))
    assert node.peers.now_ms() - began_ms >= limits.LOAD_DELAY_MS
    assert node.ports.store.laters >= len(rows) - 1
    assert client.get(*rows) == [NEW] * len(rows)
