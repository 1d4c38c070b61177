"""Each replica has a row, a tombstone older than gc grace, or nothing: every state, for two to six replicas.

If this fails, repair says that it is done while some replica has a deleted row, which returns once its tombstone is
purged.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import count, product

import pytest
from tests.harness.variants import sampled
from tests.harness.virtual_ring import PASS, Message, Ring, everything_passes

from ourodb.base import limits
from ourodb.base.time_slices import SlicedWork
from ourodb.cluster.peer.messages import Verb
from ourodb.replication.ring.repair.comparison import Unit
from ourodb.replication.ring.repair.messages import Give, decode_question
from ourodb.storage.engine.families import DATA
from ourodb.storage.read.row import LiveRow
from ourodb.storage.records.keys import HEADER_BYTE, LAST, RANGE_TOMBSTONE_BYTE, ROW_BYTE, next_position
from ourodb.storage.records.mutation import KeyedRecord, Mutation
from ourodb.storage.records.record import (
    EXPIRING,
    LIVE,
    TOMBSTONE,
    Header,
    Row,
    encode_header,
    encode_range,
    encode_row,
)
from ourodb.storage.rows import TableRows

pytestmark = pytest.mark.slow

ROW, DELETED, NOTHING = STATES = "RT-"
KINDS = ("partition", "range", "row", "cell", "expired")
MODES = ("repair", "timeout")
"""Of ``tombstone_gc``. An old tombstone is in the digest under the first, and not under the second."""
AGE_S = 30 * 86_400


class Replicas:
    """A table with a replica on each node. The first node leads the comparisons, and asks the others in their order."""

    def __init__(self, nodes: int, mode: str, data_centers: int = 1) -> None:
        self.ring = ring = Ring(nodes, data_centers=data_centers)
        table = f"CREATE TABLE ks.t (p int, c int, v int, PRIMARY KEY (p, c)) WITH tombstone_gc = {{'mode': '{mode}'}}"
        ring.set_up(table, per_data_center=nodes // data_centers)
        self.all = range(nodes)
        self.now_s = ring.node(0).ports.clock.wall_us() // 1_000_000
        self._partitions = count()
        self.position = b""

    def rows(self, index: int) -> TableRows:
        node = self.ring.node(index)
        return node.rows.of(node.view.schema.keyspaces["ks"].tables["t"])

    def begin(self, state: Sequence[str], kind: str) -> None:
        """Turn to a new partition, whose row 0 is in this state."""
        self.position = self.ring.position("t", next(self._partitions))
        for index, held in enumerate(state):
            self.put(index, held, kind)

    def put(self, index: int, held: str, kind: str = "row", c: int = 0) -> None:
        if held != NOTHING:
            records = self._records("live" if held == ROW else kind, c)
            mutation = Mutation(self.rows(index).table.incarnation, self.position, records)
            self.ring.node(index).writes.mend([mutation], self.now_s, lambda error: None)

    def _records(self, kind: str, c: int) -> list[KeyedRecord]:
        rows, then_s = self.rows(0), self.now_s - AGE_S
        key, v = rows.keys.clustering((c.to_bytes(4, "big", signed=True),)), rows.table.columns["v"].id
        if kind == "partition":
            return [(HEADER_BYTE, encode_header(Header((2, then_s))))]
        if kind == "range":
            fragment = RANGE_TOMBSTONE_BYTE + key, encode_range(key + LAST, (2, then_s))
            return [(HEADER_BYTE, encode_header(Header(has_ranges=True))), fragment]
        row = {
            "live": Row(None, None, {v: (1, LIVE, 0, bytes(4), 0)}),
            "row": Row(None, (2, then_s), {}),
            "cell": Row(None, None, {v: (2, TOMBSTONE, then_s, b"", 0)}),
            "expired": Row(None, None, {v: (2, EXPIRING, then_s, bytes(4), 60)}),
        }[kind]
        return [(ROW_BYTE + key, encode_row(row))]

    def compare(self, at_each_message: Callable[[Message], object] = lambda message: None) -> None:
        """Compare the partition alone, so that no other difference brings another round."""
        ring, leader = self.ring, self.ring.node(0)
        others = tuple(map(ring.id, self.all[1:]))
        unit = Unit(self.rows(0).table.incarnation, self.position, next_position(self.position), others)
        ends: list[Exception | None] = []

        def comparing() -> SlicedWork[None]:
            yield from leader.repairs._comparing.comparing(unit, leader.view.moved, reads_all=True)
            ends.append(None)

        def fate(message: Message) -> str:
            if message.verb in (Verb.COMPARE, Verb.REPAIR):
                at_each_message(message)
            return PASS

        ring.fate = fate
        leader.writes.slicer.add(comparing(), ends.append)
        assert ring.world.run_until(lambda: bool(ends), 10)
        assert ends == [None]
        ring.fate = everything_passes

    def showing(self, c: int = 0) -> set[int]:
        """The replicas on which a row is live."""
        key = self.rows(0).keys.clustering((c.to_bytes(4, "big"),))
        return {
            index
            for index in self.all
            if isinstance(self.rows(index).get_row(self.position, key, self.now_s), LiveRow)
        }

    def storing(self) -> set[int]:
        """The replicas that store anything of the partition."""
        table = self.rows(0).keys.incarnation
        start, end = table + self.position, table + next_position(self.position)
        return {index for index in self.all if any(self.rows(index).store.scan(DATA, start, end))}

    def check(self, state: Sequence[str], kind: str) -> None:
        """The row ends everywhere or nowhere. A deleted one reaches no further replica at any moment of the repair."""
        self.begin(state, kind)
        before = {index for index, held in enumerate(state) if held == ROW}
        ever = self.showing()
        assert ever == before
        self.compare(lambda message: message.verb == Verb.REPAIR and ever.update(self.showing()))
        if DELETED in state:
            assert (self.showing(), ever) == (set(), before), (state, kind)
        else:
            assert self.showing() == set(self.all if before else ()), state


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("nodes", sampled(range(2, 7), usual=[2, 3, 4]))
def test_every_state(nodes: int, mode: str) -> None:
    """With up to three replicas each state has each kind of tombstone; with more the kinds take turns."""
    replicas = Replicas(nodes, mode)
    for number, state in enumerate(product(STATES, repeat=nodes)):
        for kind in KINDS if nodes <= 3 else [KINDS[number % len(KINDS)]]:
            replicas.check(state, kind)
            if mode == "repair" and DELETED in state:
                assert replicas.storing() == set(replicas.all), (state, kind)


@pytest.mark.parametrize("mode", MODES)
def test_the_tombstone_is_in_another_data_centre_and_is_met_before_the_row(mode: str) -> None:
    replicas = Replicas(4, mode, data_centers=2)
    for kind in KINDS:
        replicas.check("--TR", kind)


@pytest.mark.parametrize("kind", KINDS[1:])
def test_a_replica_that_differs_in_another_row_still_gives_its_tombstone(kind: str) -> None:
    replicas = Replicas(4, "timeout")
    replicas.begin("--TR", kind)
    replicas.put(2, ROW, c=1)
    replicas.compare()
    assert (replicas.showing(0), replicas.showing(1)) == (set(), set(replicas.all))


def test_a_row_that_read_repairs_move_away_from_the_comparison_is_deleted() -> None:
    """No replica shows the row when asked: it reaches the second after its answer, and leaves the third before."""
    replicas = Replicas(3, "repair")
    questions: list[Message] = []

    def move(message: Message) -> None:
        if message.receiver == 2:
            questions.append(message)
            if len(questions) == 2:
                replicas.put(1, ROW)
                replicas.put(2, DELETED)

    replicas.begin("T-R", "row")
    replicas.compare(move)
    assert replicas.showing() == set()


def test_a_tombstone_that_was_compared_and_purged_is_not_sent_again() -> None:
    replicas = Replicas(3, "repair")
    replicas.begin("---", "row")
    replicas.compare()
    replicas.put(1, DELETED)
    replicas.compare()
    assert replicas.storing() == {1}


@pytest.mark.parametrize("mode", MODES)
def test_it_ends_although_each_message_finds_a_new_row(mode: str) -> None:
    replicas, written = Replicas(4, mode), count(1)
    replicas.begin("--TR", "row")
    replicas.compare(lambda message: replicas.put(message.receiver, ROW, c=next(written)))
    assert replicas.showing() == set()
    assert next(written) < 100


def test_a_row_is_taken_although_many_were_written_before_it_meanwhile(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(limits, "COMPARED_ROWS_MAX", 2)
    replicas = Replicas(2, "repair")

    def crowd(message: Message) -> None:
        if (
            message.verb == Verb.COMPARE
            and not message.is_reply
            and isinstance(decode_question(message.body), Give)
        ):
            for c in range(-40, 0):
                replicas.put(1, ROW, c=c)

    replicas.begin("-R", "row")
    replicas.compare(crowd)
    assert replicas.showing() == {0, 1}


@pytest.mark.parametrize(("mode", "kind"), list(product(MODES, ["range", "row"])))
def test_all_states_in_one_partition_of_many_parts(
    mode: str, kind: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "COMPARED_ROWS_MAX", 2)
    replicas, states = Replicas(4, mode), list(product(STATES, repeat=4))
    replicas.begin("----", kind)
    for (c, state), index in product(enumerate(states), replicas.all):
        replicas.put(index, state[index], kind, c)
    replicas.compare()
    for c, state in enumerate(states):
        assert replicas.showing(c) == set(replicas.all if ROW in state and DELETED not in state else ()), (
            state
        )


@pytest.mark.parametrize("state", ["TR", "RT"])
def test_the_rows_under_a_deleted_partition_do_not_travel(state: str) -> None:
    replicas = Replicas(2, "repair")
    replicas.begin(state, "partition")
    for c in range(1, 50):
        replicas.put(state.index(ROW), ROW, c=c)
    replicas.compare()
    assert replicas.showing(49) == set()
    assert replicas.ring.node(0).repairs.tally.mended == 1
