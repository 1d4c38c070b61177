"""SIZE tells the bytes of the live rows, wherever they lie. If this fails, monitors get plausible wrong figures."""

from __future__ import annotations

from bisect import bisect_left
from random import Random

import pytest
from tests.harness.seated import Client, Seated, Serving, key, space
from tests.harness.virtual_ring import HOLD, PASS

from ourodb.base import limits
from ourodb.base.time_slices import finish
from ourodb.cluster.peer.messages import Verb
from ourodb.replication.kv.gateway.weighing import Page, weigh
from ourodb.replication.kv.messages.protocol import DROPPED, FAILED, MADE, SIZE

pytestmark = pytest.mark.slow

VALUE = bytes(88)
"""With its key, 100 bytes."""
DATABASE = space(1)[:4]


def size(client: Client, prefix: bytes, unit: int = 1) -> int:
    return client.ok(SIZE, [prefix], count=unit).moment


def rows(count: int, in_space: int = 1, value: bytes | None = VALUE) -> dict[bytes, bytes | None]:
    return {key(number, in_space): value for number in range(count)}


def test_a_size_follows_commits_loads_and_drops_on_other_nodes() -> None:
    ring = Seated(4, splits=[key(10), key(20), space(2)])
    ring.move(key(10), 1, 2, 3)
    client, loader = ring.connect(), ring.connect()
    assert size(client, space(1)) == size(loader, space(2)) == size(client, b"") == 0
    client.commit(rows(30) | rows(1, 0) | {space(1, 2) + bytes(4): VALUE})
    assert size(client, space(1)) == 3000
    client.commit(rows(15, value=None))
    for count in (3, 7):
        loader.load(rows(count, 2))
        assert (size(loader, space(2)), size(client, DATABASE)) == (100 * count, 1500)
    loader.commit({}, {space(2): MADE})
    assert (size(client, DATABASE), size(client, DATABASE, 1000), size(client, b"")) == (2200, 3000, 2300)
    client.commit({}, {space(1): DROPPED})
    assert size(client, DATABASE) == 700
    client.commit({}, {DATABASE: DROPPED})
    assert size(client, b"") == 100


def test_an_unchanged_size_is_kept_and_a_cancelled_one_holds_nothing_up() -> None:
    ring = Seated(4, splits=[space(2)])
    ring.move(key(0, 2), 1, 2, 3)
    client = ring.connect()
    client.commit(rows(5, 2))
    assert size(client, space(2)) == 500
    ring.fate = lambda message: HOLD if message.verb == Verb.SEAT_READ else PASS
    cancelled = client.send(SIZE, [space(3)], count=1)
    ring.run_for(0.1)
    assert size(client, space(2)) == 500
    ring.fate = lambda message: PASS
    ring.run_for(10)
    assert cancelled not in client.answers
    for cells, unit in (([], 1), ([None], 1), ([key(1)], 1), ([space(1)], 0)):
        assert client.ask(SIZE, cells, count=unit).status == FAILED


def test_a_poll_reads_only_the_spaces_that_other_servers_have_changed_much(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(limits, "GATEWAY_SCAN_KEYS_MAX", 50)
    ring = Serving(3)
    ring.serve_on(0, 1)
    poller, writer = ring.at(0).connect(), ring.at(1).connect()

    def poll() -> tuple[int, int]:
        """Return the database's size, and the keys that it took."""
        servers = [ring.node(index).open_transactions.read_server for index in range(3)]
        before = sum(server.keys_read for server in servers)
        return size(poller, DATABASE), sum(server.keys_read for server in servers) - before

    writer.commit(rows(200) | rows(10, 2))
    assert (poll()[0], poll()) == (21_000, (21_000, 0))
    writer.commit(rows(20, 2) | rows(1, 3))
    assert poll() == (22_100, 21)
    writer.commit(rows(2, 3))
    assert poll() == (22_100, 0)
    monkeypatch.setattr(limits, "SIZE_SUM_KEPT_MS", 0)
    assert poll()[0] == 22_200


def test_a_large_space_is_sampled_in_some_of_its_ranges(monkeypatch: pytest.MonkeyPatch) -> None:
    small = {"GATEWAY_SCAN_KEYS_MAX": 4, "SIZE_PAGES_MAX": 1, "SIZE_RANGES_MAX": 1}
    for name, value in small.items():
        monkeypatch.setattr(limits, name, value)
    client = Seated(1, splits=[key(400), key(800), key(1200)]).connect()
    client.commit(rows(1600))
    assert size(client, space(1)) == pytest.approx(160_000, rel=0.2)
    client.commit(rows(400, value=None))
    assert size(client, space(1)) == pytest.approx(120_000, rel=0.2)


SHAPES = {
    "rising, with an outlier": lambda number, draw: (number or 1 << 62).to_bytes(8),
    "random": lambda number, draw: draw.randbytes(16),
    "text": lambda number, draw: b"https://shop/" + draw.randbytes(8).hex().encode(),
    "few values": lambda number, draw: draw.choice([b"new", *[b"done"] * 20]) + number.to_bytes(4),
}


@pytest.mark.parametrize("shape", SHAPES)
def test_a_sample_is_near_the_count(shape: str) -> None:
    draw = Random(1)
    keys = sorted(SHAPES[shape](number, draw) for number in range(100_000))
    read = []

    def scan(first: bytes, end: bytes, count: int, is_backward: bool):
        yield 1
        places = range(bisect_left(keys, first), bisect_left(keys, end))
        found = [keys[place] for place in places[:: -1 if is_backward else 1][:count]]
        read.extend(found)
        bound = None if len(found) < count else found[-1] + (b"" if is_backward else b"\0")
        return Page([cell for each in found for cell in (each, VALUE)], bound)

    true = len(keys), sum(len(each + VALUE) for each in keys)
    sampled = finish(weigh(scan, b"", b"\xff" * 20, 2))
    assert (sampled[:2], sampled.is_counted) == (pytest.approx(true, rel=0.2), False)
    assert len(read) < len(keys) / 5
    assert finish(weigh(scan, b"", b"\xff" * 20, 48)) == (*true, True)
