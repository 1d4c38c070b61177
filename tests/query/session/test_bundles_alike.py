"""Two clusters with one seed get the same random requests; one of them has no recipes and no shapes, and so no bundles.

If this fails, what a client reads or leaves behind depends on whether its requests arrived together.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import product
from random import Random
from typing import Any

import pytest
from tests.harness.keyspaces import keyspace_cql
from tests.harness.pipelines import Bundled, Pipeline, settled_ring
from tests.harness.variants import sampled

from ourodb.cql.wire.codes import BATCH_COUNTER, BATCH_LOGGED, BATCH_UNLOGGED, ERROR, Consistency
from ourodb.cql.wire.primitives import UNSET
from ourodb.errors import RequestError
from ourodb.query.plan import modification, select
from ourodb.query.session.access.users import AnonymousUser
from ourodb.query.session.shapes import Shapes
from ourodb.sim.clock import EPOCH_US
from ourodb.sim.ouro import copies
from ourodb.sim.tasks import MS, S

pytestmark = pytest.mark.slow

# A second request to a slow replica would arrive after later writes, in one of the clusters.
OPTIONS = "speculative_retry = 'NONE'"
SCHEMA = (
    f"CREATE TABLE ks.flat (k int PRIMARY KEY, v int, w text, x int) WITH {OPTIONS}",
    f"""CREATE TABLE ks.wide (k int, c int, s int STATIC, v int, w text, PRIMARY KEY (k, c))
        WITH CLUSTERING ORDER BY (c DESC) AND default_time_to_live = 3 AND {OPTIONS}""",
    f"CREATE TABLE ks.found (k int, c int, v int, w text, PRIMARY KEY (k, c)) WITH {OPTIONS}",
    "CREATE INDEX ON ks.found (w)",
    """CREATE MATERIALIZED VIEW ks.by_v AS SELECT * FROM ks.found
        WHERE v IS NOT NULL AND k IS NOT NULL AND c IS NOT NULL PRIMARY KEY (v, k, c)""",
    "CREATE ROLE guest",
    "GRANT SELECT ON ks.flat TO guest",
    "GRANT MODIFY ON ks.wide TO guest",
)
CHANGES = ("ALTER TABLE ks.flat DROP x", "ALTER TABLE ks.flat ADD x int", "ALTER TABLE ks.wide ADD y text")

# Each statement with a letter for each marker: see ``Player.value``.
WRITES = {
    "INSERT INTO ks.flat (k, v, w, x) VALUES (?, ?, ?, ?)": "kvwv",
    "UPDATE ks.flat USING TTL ? SET w = ?, v = 1 WHERE k = ?": "twk",
    "DELETE FROM ks.flat WHERE k = ?": "k",
    "INSERT INTO ks.wide (k, c, v, w) VALUES (?, ?, ?, ?)": "kcvw",
    "UPDATE ks.wide USING TTL ? SET v = ? WHERE k = ? AND c = ?": "tvkc",
    "DELETE FROM ks.wide WHERE k = ? AND c = ?": "kc",
    "INSERT INTO ks.found (k, c, v, w) VALUES (?, ?, ?, ?)": "kcvw",
    "UPDATE ks.found SET v = ?, w = ? WHERE k = ? AND c = ?": "vwkc",
    "DELETE FROM ks.found WHERE k = ? AND c = ?": "kc",
}
READS = {
    "SELECT * FROM ks.flat WHERE k = ?": "k",
    "SELECT x, k, w FROM ks.flat WHERE k = ?": "k",
    "SELECT v, TTL(w) FROM ks.flat WHERE k = ?": "k",
    "SELECT c, v, w FROM ks.wide WHERE k = ? AND c = ?": "kc",
    "SELECT s, v FROM ks.wide WHERE k = ? AND c = ?": "kc",
    "SELECT * FROM ks.found WHERE k = ? AND c = ? LIMIT 1": "kc",
}
WITHOUT_RECIPES = {
    "UPDATE ks.wide SET s = ? WHERE k = ?": "vk",
    "DELETE FROM ks.wide WHERE k = ?": "k",
    "DELETE FROM ks.wide WHERE k = ? AND c > ?": "kc",
    "DELETE w FROM ks.flat WHERE k = ?": "k",
    "DELETE FROM ks.found WHERE k = ?": "k",
}
MARKERS = WRITES | READS | WITHOUT_RECIPES
TEXTS = (b"", b"a", "é".encode(), b"long " * 200)
AT_THE_END = (
    *[f"SELECT * FROM ks.{table}" for table in ("flat", "wide", "found", "by_v")],
    *[f"SELECT * FROM ks.found WHERE w = '{text.decode()}'" for text in TEXTS],
)
FORMS = ("prepared", "literals", "values", "batch")
"""A statement comes as an EXECUTE, as a QUERY with literals or with bound values, or in a BATCH with others."""
ODD_LITERALS = (
    "''",
    "'it''s'",
    "'1'",
    "2147483648",
    "-0",
    "1.0",
    "0x01",
    "1 /* 2 */",
    "(1)",
    "'",
    "?",
    "1, 2",
)
KEYS = 12
BURSTS = 12
BURST_NS = 250 * MS


@dataclass(frozen=True)
class Layout:
    """
    Attributes:
        share_min: of the requests that have recipes, more than this share runs in bundles of several.
        is_stamped: clients send timestamps, so that the stores are comparable cell by cell.
    """

    nodes: int
    levels: tuple[int, ...]
    share_min: float = 0.5
    is_stamped: bool = True
    has_leaders: bool = False


ONE, QUORUM = Consistency.ONE, Consistency.QUORUM
LAYOUTS = {
    "one node": Layout(1, (ONE, QUORUM, Consistency.ALL)),
    "one node that stamps": Layout(1, (ONE,), is_stamped=False),
    "three": Layout(3, (ONE, QUORUM, QUORUM)),
    # Its twelve keys have up to ten sets of replicas.
    "five": Layout(5, (ONE, QUORUM, QUORUM), share_min=0.3),
    "one leader": Layout(1, (ONE, QUORUM), is_stamped=False, has_leaders=True),
    "three with leaders": Layout(3, (QUORUM,), is_stamped=False, has_leaders=True),
}


class Player:
    """Sends what its seed says, at times that don't depend on the cluster, so that cells expire alike in both."""

    def __init__(self, layout: Layout, seed: int, forms: Sequence[str]) -> None:
        self.layout = layout
        self.forms = forms
        self.draw = Random(seed)
        self.ring = ring = settled_ring(layout.nodes, seed)
        kind = "'global' AND sharding = {'by': 'key', 'key': 'int', 'at': [9]}"
        kind = kind if layout.has_leaders else "'eventual'"
        ring.done(0, keyspace_cql("ks", min(layout.nodes, 3), f"consistency = {kind}"))
        owner = Pipeline(ring)
        owner.session.user = AnonymousUser(ring.node(0).view.access)
        for statement in SCHEMA:
            stream = owner.query(statement, (), QUORUM)
            owner.send()
            assert not isinstance(*owner.results([stream]), RequestError), statement
        ways = ((3, ""), (4, "lz4"), (5, ""), (5, "lz4"), (4, ""))
        self.pipelines = [Pipeline(ring, at % layout.nodes, *way) for at, way in enumerate(ways)]
        self.pipelines[-1].session.user = ring.node(4 % layout.nodes).processor.user("guest")
        self.asked: dict[tuple[int, int], tuple[str, list[Any]]] = {}
        """By (index of the pipeline, stream)."""
        self.prepare()
        self.next_ns = (ring.world.loop.now_ns // S + 1) * S + 20 * MS

    def prepare(self) -> None:
        for pipeline in self.pipelines:
            pipeline.prepare(*MARKERS)

    def begin(self, duration_ns: int) -> None:
        """Wait for the time of the next step, which may take this long."""
        assert self.ring.world.loop.now_ns <= self.next_ns
        self.ring.world.loop.run_until(self.next_ns)
        self.next_ns += duration_ns

    def play(self, bursts: int) -> None:
        for number in range(bursts):
            if number == bursts // 2:
                self.begin(S)
                for statement in CHANGES:
                    self.ring.done(0, statement)
            if number == bursts // 2 + 2:
                self.begin(BURST_NS)
                self.prepare()
            self.begin(BURST_NS)
            self.burst(number % len(self.pipelines))
        self.begin(S)
        for text in AT_THE_END:
            self.asked[0, self.pipelines[0].query(text, (), Consistency.ALL)] = text, []
        self.pipelines[0].send()
        self.pipelines[0].wait()

    def burst(self, index: int) -> None:
        draw, pipeline = self.draw, self.pipelines[index]
        # Leaders order only the requests that they have acknowledged: a burst doesn't read the keys that it writes.
        written = draw.sample(range(KEYS), KEYS // 2) if self.layout.has_leaders else range(KEYS)
        read = [key for key in range(KEYS) if key not in written] or written
        for _ in range(8):
            texts = draw.choice([[*WRITES], [*READS]])
            usual, level, skips = draw.choice(texts), draw.choice(self.layout.levels), draw.random() < 0.7
            form = draw.choice(self.forms)
            for _ in range(draw.randrange(2, 20)):
                text = usual if draw.random() < 0.9 else draw.choice([*MARKERS, *WITHOUT_RECIPES])
                values = [self.value(letter, read if text in READS else written) for letter in MARKERS[text]]
                parameters = {"page_size": draw.choices((5_000, 1), (50, 1))[0]}
                if self.layout.is_stamped:
                    # Few, so that some are equal, and some older than what is there.
                    parameters["timestamp_us"] = (
                        EPOCH_US + self.next_ns // 1_000 - 100_000 * draw.randrange(5)
                    )
                if form == "batch" and text not in READS:
                    del parameters["page_size"]
                    values = [(text, values), *self.others_in_batch(text, values, written)]
                    kind = draw.choices((BATCH_LOGGED, BATCH_UNLOGGED, BATCH_COUNTER), (25, 25, 1))[0]
                    stream = pipeline.batch(values, level, kind, **parameters)
                elif form == "literals":
                    literals = [self.literal(*pair) for pair in zip(MARKERS[text], values, strict=True)]
                    stream = pipeline.query(
                        text.replace("?", "{}").format(*literals), (), level, **parameters
                    )
                elif form == "values" or draw.random() < 0.02:
                    stream = pipeline.query(text, values, level, **parameters)
                else:
                    stream = pipeline.execute(text, values, level, skips, **parameters)
                self.asked[index, stream] = text, values
            if draw.random() < 0.3:
                pipeline.end_segment()
        pipeline.send(draw)
        pipeline.wait()

    def value(self, letter: str, keys: Any) -> Any:
        draw = self.draw
        if draw.random() < 0.01:
            return draw.choice((None, UNSET, b"\xff"))
        if letter in "vw" and draw.random() < 0.15:
            return draw.choice((None, UNSET))
        return draw.choice({"k": keys, "c": range(3), "v": range(4), "t": (0, 1, 2, 100), "w": TEXTS}[letter])

    def literal(self, letter: str, value: Any) -> str:
        if isinstance(value, int):
            return str(value)
        if value in TEXTS:
            return f"'{value.decode()}'"
        # With leaders a key has to stay among those that the burst may touch.
        return "null" if value is None or letter == "k" else self.draw.choice(ODD_LITERALS)

    def others_in_batch(self, first: str, values: list[Any], keys: Any) -> list[tuple[str, list[Any]]]:
        """Nearly all of them write the first one's partition, and many the same row."""
        draw, key = self.draw, values[MARKERS[first].index("k")]
        table = first.partition("ks.")[2].split()[0]
        alike = [text for text in WRITES if f"ks.{table} " in text]
        others = []
        for _ in range(draw.randrange(5)):
            text = draw.choice(alike if draw.random() < 0.98 else [*MARKERS])
            own = [key] if draw.random() < 0.98 else keys
            others.append((text, [self.value(letter, own) for letter in MARKERS[text]]))
        return others

    def responses(self) -> list[Any]:
        return [
            (*asked, self.pipelines[index].responses[stream]) for (index, stream), asked in self.asked.items()
        ]

    def stores(self) -> dict[str, dict[str, dict[bytes, bytes]]]:
        """The digest of each partition on each node."""
        tables = self.ring.node(0).view.schema.keyspaces["ks"].tables
        return {name: copies(self.ring.world, tables[name]) for name in ("flat", "wide", "found")}


@pytest.mark.parametrize(
    ("name", "seed"), sampled(product(LAYOUTS, (1, 2, 3)), usual=[("three", 1), *product(LAYOUTS, [2])])
)
def test_bundles_change_no_response_and_no_row(name: str, seed: int) -> None:
    layout, forms = LAYOUTS[name], FORMS[:1] if seed == 1 else FORMS
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(modification, "recipe_of_write", lambda *_: None)
        patch.setattr(select, "recipe_of_read", lambda *_: None)
        patch.setattr(Shapes, "find", lambda *_: None)
        unbundled = Bundled(patch)
        ordinary = Player(layout, seed, forms)
        ordinary.play(BURSTS)
    with pytest.MonkeyPatch.context() as patch:
        bundled = Bundled(patch)
        player = Player(layout, seed, forms)
        player.play(BURSTS)

    responses = player.responses()
    for found, expected in zip(responses, ordinary.responses(), strict=True):
        assert found == expected
    stores = player.stores()
    if layout.is_stamped:
        assert stores == ordinary.stores()
    for by_node in stores.values():
        digests = {pair for held in by_node.values() for pair in held.items()}
        assert len(digests) == len(dict(digests)) > 0

    assert not unbundled.sizes
    succeeded = [text for text, _, (opcode, _, _) in responses if opcode != ERROR]
    assert len(responses) / 2 < len(succeeded) < len(responses)
    share = sum(size > 1 for size in bundled.sizes.values()) / sum(
        text in WRITES | READS for text in succeeded
    )
    print(f"{share:.0%} in bundles of several")
    assert share > layout.share_min
