"""A read of one partition shows one state of it. If this fails, a total is wrong while money moves.

Each write gives the first row, the last row and the static column one new number, and moves a ticket between the two
rows. So a result alone shows whether it is of one state.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest
from tests.harness.pipelines import settled_ring
from tests.harness.virtual_ring import HOLD, LOSE, PASS, Message, as_int, everything_passes

from ourodb.base import limits
from ourodb.cluster.peer.messages import Verb
from ourodb.cql.wire.codes import Consistency
from ourodb.errors import ReadFailure, StoreError
from ourodb.query.coordinator.moments import ReadMoments
from ourodb.query.coordinator.paging import PagingSeal
from ourodb.query.session.reads import SteppedRead
from ourodb.replication.messages import decode_slices_read
from ourodb.replication.replica.reads import SlicesCommand
from ourodb.sim.client import CqlClient
from ourodb.sim.tasks import Promise
from ourodb.sim.workloads.stage import Reply
from ourodb.storage.records.keys import ALL_ROWS
from ourodb.storage.records.mutation import MutationBuilder

pytestmark = pytest.mark.slow

ONE, QUORUM, SERIAL, ALL = Consistency.ONE, Consistency.QUORUM, Consistency.SERIAL, Consistency.ALL
LAST = 11
EACH = ", ".join(map(str, range(LAST + 1)))
ROWS = "SELECT s, v FROM ks.t WHERE k = 1"


def is_whole(rows: list[list[Any]]) -> bool:
    number = rows[0][0]
    return [[s, abs(v)] for s, v in rows] == [[number, number], *[[number, 0]] * (LAST - 1), [number, number]]


QUERIES: dict[str, Callable[[list[list[Any]]], bool]] = {
    ROWS: is_whole,
    f"{ROWS} ORDER BY c DESC": is_whole,
    f"{ROWS} AND c IN ({EACH})": is_whole,
    "SELECT s, v FROM ks.t WHERE k IN (0, 1)": is_whole,
    "SELECT s, v FROM ks.t": is_whole,
    "SELECT s, sum(v) FROM ks.t WHERE k = 1 GROUP BY c": is_whole,
    "SELECT sum(v) FROM ks.t WHERE k = 1": lambda rows: rows == [[0]],
    "SELECT sum(v) FROM ks.plain WHERE k = 1": lambda rows: rows == [[0]],
    "SELECT sum(v) FROM ks.plain": lambda rows: rows == [[0]],
    "SELECT ticket FROM ks.t WHERE k = 1 AND ticket = 1": lambda rows: rows == [[1]],
    "SELECT ticket FROM ks.tickets WHERE ticket = 1": lambda rows: rows == [[1]],
}
NEAREST = "SELECT ticket FROM ks.t WHERE k = 1 ORDER BY place ANN OF [0, 1] LIMIT 1"


class Scene:
    """One partition of a few chunks."""

    def __init__(self, nodes: int, has_leaders: bool) -> None:
        self.ring = ring = settled_ring(nodes)
        self.number = 0
        factor = min(nodes, 3)
        kind = " AND consistency = 'global' AND history_seconds = 10" if has_leaders else ""
        for statement in (
            f"KEYSPACE ks WITH replication = {{'class': 'SimpleStrategy', 'replication_factor': {factor}}}{kind}",
            "TABLE ks.t (k int, c int, s int STATIC, v int, ticket int, place vector<float, 2>, PRIMARY KEY (k, c))",
            "TABLE ks.plain (k int, c int, v int, PRIMARY KEY (k, c))",
            "INDEX ON ks.t (ticket) USING 'sai'",
            "INDEX ON ks.t (place) USING 'sai'",
            "TABLE ks.seats (k int, c int, ticket int, PRIMARY KEY (k, c))",
            (
                "MATERIALIZED VIEW ks.tickets AS SELECT * FROM ks.seats"
                " WHERE ticket IS NOT NULL AND k IS NOT NULL AND c IS NOT NULL PRIMARY KEY (ticket, k, c)"
            ),
        ):
            ring.done(0, f"CREATE {statement}")
        ring.run_for(2)
        for table in ("t", "plain"):
            ring.done(0, f"UPDATE ks.{table} SET v = 0 WHERE k = 1 AND c IN ({EACH})", ALL)
        self.clients = [CqlClient(ring.world, [machine], moves=False) for machine in ring.machines]
        self.write()
        ring.run_for(0.5)

    def start_write(self, level: int = QUORUM) -> Promise[Reply]:
        self.number = number = self.number + 1
        updates = ""
        for c, v, ticket in ((0, number, number % 2), (LAST, -number, 1 - number % 2)):
            where = f"WHERE k = 1 AND c = {c};"
            updates += (
                f"UPDATE ks.t SET s = {number}, v = {v}, ticket = {ticket}, place = [1, {ticket}] {where}"
            )
            updates += f"UPDATE ks.plain SET v = {v} {where} UPDATE ks.seats SET ticket = {ticket} {where}"
        return self.ring.ask(0, f"BEGIN UNLOGGED BATCH {updates} APPLY BATCH", level)

    def write(self, level: int = QUORUM) -> None:
        assert self.ring.reply(self.start_write(level)).error is None

    def start(self, node: int, text: str, level: int, **paging: Any) -> Promise[Reply]:
        return self.clients[node].execute(text, consistency=level, timeout_s=30, **paging)

    def page(self, node: int, level: int, after: Reply | None = None, text: str = ROWS) -> Reply:
        """The first two rows, or those after them."""
        paging = {"page_size": 2} if after is None else {"page_size": 99, "paging_state": after.paging_state}
        return self.ring.reply(self.start(node, text, level, **paging))


def rows_of(*pages: Reply) -> list[list[Any]]:
    assert [page.error for page in pages] == [None] * len(pages)
    return [[as_int(cell) for cell in row] for page in pages for row in page.rows]


@pytest.fixture(autouse=True)
def small_chunks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CHUNK_KEYS_PER_PASS", 5)
    monkeypatch.setattr(limits, "CHUNK_SLICES_MAX", 5)
    monkeypatch.setattr(limits, "ROWS_PER_STEP", 2)


@pytest.mark.parametrize("has_leaders", [False, True], ids=["ring", "leaders"])
@pytest.mark.parametrize("nodes", [1, pytest.param(4, marks=pytest.mark.slow)])
def test_writes_between_the_steps_of_a_read(
    nodes: int, has_leaders: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    scene = Scene(nodes, has_leaders)
    ring, paused = scene.ring, []
    wait = SteppedRead.wait
    monkeypatch.setattr(SteppedRead, "wait", lambda read: paused.append(read))
    queries = QUERIES | ({NEAREST: lambda rows: rows == [[1]]} if has_leaders else {})
    for level in (ONE, QUORUM, SERIAL):
        for turn, (text, is_right) in enumerate(queries.items()):
            answer = scene.start((turn + level) % nodes, text, level)
            while ring.world.run_until(lambda answer=answer: answer.is_kept or bool(paused), 30) and paused:
                scene.write()
                wait(paused.pop())
            assert is_right(rows_of(answer.value)), (text, level)
    assert scene.number > 2 * len(queries)


def test_pages_read_one_snapshot_while_its_history_lasts() -> None:
    scene = Scene(4, True)
    for node in range(4):
        for level in (ONE, QUORUM, SERIAL):
            first = scene.page(node, level)
            scene.write()
            assert is_whole(rows_of(first, scene.page((node + 1) % 4, level, first)))
    scene.ring.run_for(14)
    assert "history_seconds" in str(scene.page(0, QUORUM, first).error)


def test_an_idle_range_gives_a_snapshot_without_a_write() -> None:
    scene = Scene(1, True)
    scene.ring.run_for(15)
    replicas = scene.ring.node(0).range_store.replicas.values()
    applied = [replica.applied for replica in replicas]
    first = scene.page(0, QUORUM)
    assert is_whole(rows_of(first, scene.page(0, QUORUM, first)))
    assert [replica.applied for replica in replicas] == applied
    for _ in range(2):
        scene.write()
        scene.ring.run_for(3)
    assert is_whole(rows_of(first, scene.page(0, QUORUM, first)))


def test_sql_gets_a_moment_that_an_idle_keyspace_still_keeps() -> None:
    scene, moments = Scene(1, True), []
    scene.ring.run_for(15)
    ReadMoments(scene.ring.node(0).coordinator, PagingSeal(b"")).of_keyspaces(["ks"], QUORUM, moments.append)
    scene.ring.run_for(1)
    assert is_whole(rows_of(scene.ring.run(0, f"{ROWS} AS OF {moments[0] // 1000}")))


def test_a_page_of_one_chunk_takes_one_question_and_a_lone_replica_goes_on() -> None:
    scene = Scene(3, True)
    ring = scene.ring
    ring.seen.clear()
    firsts = [scene.page(node, QUORUM) for node in range(3)]
    assert sum(each.verb == Verb.RANGE_READ and not each.is_reply for each in ring.seen) == 2, (
        "one node leads"
    )
    ring.kill(0)
    ring.kill(1)
    assert is_whole(rows_of(firsts[0], scene.page(2, ONE, firsts[0])))
    ring.run_for(15)
    first = scene.page(2, ONE)
    assert is_whole(rows_of(first, scene.page(2, ONE, first)))
    for text, is_right in QUERIES.items():
        if "k = 1" in text:
            assert is_right(rows_of(ring.run(2, text, ONE))), text


def hold_second_chunk(scene: Scene, level: int) -> Promise[Reply]:
    """Start a read at node 0, whose second question doesn't arrive yet."""
    ring, asked = scene.ring, []

    def fate(message: Message) -> str:
        if message.verb != Verb.READ_SLICES or message.is_reply:
            return PASS
        asked.append(decode_slices_read(message.body).slices)
        return PASS if asked[-1] == asked[0] else HOLD

    ring.fate = fate
    answer = scene.start(0, ROWS, level)
    assert ring.world.run_until(lambda: bool(ring.held), 1)
    ring.fate = everything_passes
    return answer


@pytest.mark.parametrize("loss", ["nothing", "snapshot", "replica"])
def test_a_page_on_the_ring_starts_over_only_if_it_loses_its_state(loss: str) -> None:
    scene = Scene(3, False)
    ring = scene.ring
    answer = hold_second_chunk(scene, QUORUM)
    scene.write(ALL)
    replica = ring.held[0][0].receiver
    for _ in range(2 if loss == "snapshot" else 0):
        ring.node(replica).rows.readings.age()
    if loss == "replica":
        ring.kill(replica)
    else:
        ring.let_in()
    rows = rows_of(ring.reply(answer))
    assert is_whole(rows)
    assert rows[0][0] == (1 if loss == "nothing" else 2)


@pytest.mark.parametrize("level", [QUORUM, ALL])
def test_a_page_waits_for_a_silent_replica_only_if_it_needs_it(level: int) -> None:
    scene = Scene(3, False)
    ring = scene.ring
    answer = hold_second_chunk(scene, level)
    assert ring.world.run_until(lambda: answer.is_kept, 1) == (level == QUORUM)
    ring.let_in()
    assert is_whole(rows_of(ring.reply(answer)))


def test_other_replicas_serve_a_partition_that_one_can_read_only_in_part(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    ring, running = Scene(3, False).ring, SlicesCommand.running
    uses = [node.rows.of(node.view.schema.table("ks", "t")).use for node in map(ring.node, range(3))]

    def failing(command: SlicesCommand) -> Any:
        if any(command.rows.use is use for use in damaged) and tuple(command.slices) != ALL_ROWS:
            raise StoreError("a bad block")
        return running(command)

    monkeypatch.setattr(SlicesCommand, "running", failing)
    for use in uses:
        damaged = [use]
        for text, level in ((ROWS, QUORUM), (ROWS, SERIAL), ("SELECT s, v FROM ks.t", QUORUM)):
            assert is_whole(rows_of(ring.run(0, text, level)))
    for count, level in ((1, ALL), (2, QUORUM), (3, QUORUM)):
        damaged = uses[:count]
        error = ring.run(0, ROWS, level).error
        assert isinstance(error, ReadFailure)
        assert "a bad block" in str(error)


def test_the_replicas_that_named_the_rows_of_a_partition_serve_them(monkeypatch: pytest.MonkeyPatch) -> None:
    scene = Scene(4, False)
    ring = scene.ring
    ring.done(0, "ALTER TABLE ks.t WITH speculative_retry = 'NONE'")
    (node,) = ring.strangers("t", 1)
    ring.fate = lambda message: HOLD if message.verb == Verb.READ_RANGE and message.is_reply else PASS
    answer = scene.start(node, "SELECT ticket FROM ks.t WHERE k = 1 AND ticket = 1", ONE)
    assert ring.world.run_until(lambda: bool(ring.held), 1)
    ring.fate = everything_passes
    scene.write(ALL)
    coordinator, namer = ring.node(node).coordinator, ring.id(ring.held[0][0].sender)
    monkeypatch.setattr(coordinator, "_distance", lambda other: float(other == namer))
    coordinator.reachability_changed()
    ring.let_in()
    assert rows_of(ring.reply(answer)) == [[1]]


def test_read_repair_gives_a_replica_no_half_batch() -> None:
    scene = Scene(2, False)
    ring = scene.ring
    ring.fate = lambda message: LOSE
    scene.write(ONE)
    ring.run_for(0.1)
    answer = hold_second_chunk(scene, ALL)
    before = rows_of(ring.run(1, ROWS, ONE))
    assert is_whole(before)
    ring.let_in()
    assert rows_of(ring.reply(answer)) == rows_of(ring.run(1, ROWS, ONE)) != before


@pytest.mark.parametrize("level", [QUORUM, SERIAL])
def test_a_short_read_goes_on_past_dead_rows(level: int) -> None:
    ring = Scene(2, False).ring
    ring.done(0, "DELETE FROM ks.t WHERE k = 1 AND c IN (0, 1, 2, 3, 4, 5)")
    assert rows_of(ring.run(0, "SELECT c FROM ks.t WHERE k = 1 LIMIT 1", level)) == [[6]]


@pytest.mark.parametrize("size", [3, limits.APPLIED_RECORDS_MAX, limits.APPLIED_RECORDS_MAX + 1, 700])
def test_hints_and_repairs_apply_each_batch_whole(size: int) -> None:
    ring = settled_ring(1)
    ring.set_up("CREATE TABLE ks.t (k int, c int, PRIMARY KEY (k, c))", factor=1)
    node, position = ring.node(0), ring.position("t", 1)
    rows, batches, answers, counts = node.rows.of(node.view.schema.table("ks", "t")), [], [], []
    for start in range(0, 1_200, size):
        builder = MutationBuilder(rows.keys, position, 1, 0)
        for c in range(start, start + size):
            builder.row([c.to_bytes(4, "big")]).marker()
        batches.append(builder.build())

    def count() -> None:
        counts.append(len(list(rows.read(position, 0))))
        if counts[-1] < size * len(batches):
            node.ports.scheduler.soon(count)

    node.writes.mend(batches, 0, answers.append)
    count()
    assert ring.world.run_until(lambda: bool(answers), 5)
    assert answers == [None]
    assert len(set(counts)) > 2
    assert not any(each % size for each in counts)
    assert counts[-1] == size * len(batches)
