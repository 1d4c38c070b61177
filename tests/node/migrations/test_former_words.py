"""Indexes whose entries an older release made."""

from __future__ import annotations

from tests.harness.connections import Connection
from tests.harness.virtual_ring import Ring

from ourodb.cql.wire.client_messages import Rows
from ourodb.storage.engine.families import DATA, METADATA
from ourodb.storage.indexes.builder import BUILT, is_built

INDEX = (
    "CREATE CUSTOM INDEX words ON ks.t (v) USING 'org.apache.cassandra.index.sasi.SASIIndex' WITH OPTIONS = "
    "{'analyzer_class': 'org.apache.cassandra.index.sasi.analyzer.StandardAnalyzer', 'mode': 'CONTAINS', "
    "'tokenization_enable_stemming': 'true', 'tokenization_locale': 'en'}"
)


def test_an_index_with_former_words_is_built_anew() -> None:
    """If this fails, rows that were written before an upgrade aren't found by their stems."""
    ring = Ring(1)
    ring.set_up("CREATE TABLE ks.t (k int PRIMARY KEY, v text)")
    connection = Connection(ring)
    for text in (INDEX, "INSERT INTO ks.t (k, v) VALUES (1, 'running cats')"):
        assert not isinstance(connection.query(text), Exception)
    node = ring.node(0)
    store = node.processor.rows.store
    number = node.processor.schema.keyspaces["ks"].tables["t"].indexes["words"].incarnation
    prefix, end = (each.to_bytes(4, "big") for each in (number, number + 1))

    def found() -> int:
        answer = connection.query("SELECT k FROM ks.t WHERE v LIKE 'cat'")
        assert isinstance(answer, Rows), answer
        return len(answer.rows)

    assert ring.world.run_until(lambda: is_built(store, number), 5)
    assert found() == 1
    # As the release before left them: the entries are of other words.
    entries = [key for key, _ in store.scan(DATA, prefix, end)]
    store.apply([(DATA, key, None) for key in entries] + [(METADATA, BUILT + prefix, b"\x01")])
    assert found() == 0
    node.processor.index_builds.follow(node.processor.schema)
    assert found() == 1
    assert ring.world.run_until(lambda: is_built(store, number), 5)
    assert [key for key, _ in store.scan(DATA, prefix, end)] == entries
