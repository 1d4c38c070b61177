"""If this fails, an import from cassandra:// changes values, timestamps or TTLs. An OuroDB node is the source."""

from contextlib import closing

import pytest
from msgspec.structs import replace
from tests.connectors.importing.imports import Import, new_name
from tests.harness.keyspaces import keyspace_cql

from ourodb.base import limits
from ourodb.connectors.importing.databases.cassandra import _Stamper
from ourodb.connectors.importing.plan import Column, Plan, Table
from ourodb.connectors.importing.source import open_source
from ourodb.connectors.problems import ImportProblem

pytestmark = pytest.mark.slow

SCRIPT = """
CREATE TYPE ks.zip (code int)
CREATE TYPE ks.address ("Street" text, zip frozen<zip>)
CREATE TABLE ks.wide (p int, q text, c decimal, "S" text static, ss set<int> static, a text, b blob, s set<text>, \
m map<int, text>, l list<int>, u address, f frozen<address>, PRIMARY KEY ((p, q), c)) WITH CLUSTERING ORDER BY (c DESC)
CREATE INDEX ON ks.wide (a)
CREATE TABLE ks.counts (k int, c int, n counter, other counter, total counter static, PRIMARY KEY (k, c))
INSERT INTO ks.wide (p, q, c, a, s, m, l, u, f) VALUES (1, '', 1.50, 'a', {'x'}, {1: 'one'}, [2, 1, 2], \
{"Street": 'Elm'}, {zip: {code: 5}}) USING TIMESTAMP 1000
UPDATE ks.wide USING TIMESTAMP 2000 AND TTL 5000 SET b = 0x, s = s + {'a'}, m[2] = 'two', u.zip = {code: 7} \
WHERE p = 1 AND q = '' AND c = 1.50
UPDATE ks.wide USING TIMESTAMP 3000 SET "S" = 'shared', ss = {1, 2} WHERE p = 1 AND q = ''
INSERT INTO ks.wide (p, q, c) VALUES (1, '', 2)
INSERT INTO ks.wide (p, q, "S") VALUES (2, 'only static', 's') USING TIMESTAMP 4000 AND TTL 9000
UPDATE ks.counts SET n = n + 5, total = total + 3 WHERE k = 1 AND c = 1
UPDATE ks.counts SET n = n - 2, other = other + 0 WHERE k = 1 AND c = 2
"""
TIMED = ('"S"', "ss", "a", "b", "s", "m", "l", "u", "f")


def filled(folder, source, target):
    """Return the source, as an import without tables, and the import that copies it."""
    old = Import(folder, [source], Plan("", new_name(), ()))
    old.cql(keyspace_cql(old.plan.keyspace, 1))
    for statement in SCRIPT.strip().split("\n"):
        old.cql(statement)
    address = f"cassandra://{source.host}:{source.port}/{old.plan.keyspace}"
    with closing(open_source(address)) as opened:
        described = opened.describe()
    tables = tuple(table.layout for table in described.tables)
    return old, Import(folder, [target], Plan(address, new_name(), tables, "eventual", types=described.types))


def assert_same(old, new):
    times = ", ".join(f"writetime({name})" for name in TIMED)
    for query in (
        "* FROM ks.wide",
        f"{times} FROM ks.wide",
        "* FROM ks.counts",
        "p FROM ks.wide WHERE a = 'a'",
    ):
        assert new.cql(f"SELECT JSON {query}") == old.cql(f"SELECT JSON {query}")
    (ttls,) = new.cql(
        "SELECT JSON ttl(a) AS a, ttl(b) AS b, ttl(s['a']) AS s, ttl(s['x']) AS x FROM ks.wide"
        " WHERE p = 1 AND q = '' AND c = 1.5"
    )
    assert (ttls["a"], ttls["x"]) == (None, None)
    assert 4000 < ttls["b"] <= 5000
    assert 4000 < ttls["s"] <= 5000


def test_cells_keep_their_values_timestamps_and_ttls(node, tmp_path, monkeypatch):
    monkeypatch.setattr(limits, "IMPORT_PART_ROWS", 1)
    old, new = filled(tmp_path, node, node)
    outcome = new.run()
    assert outcome.is_whole
    assert [table.mended for table in outcome.tables] == [0, 0]
    assert_same(old, new)

    old.cql("UPDATE ks.counts SET n = n + 10, total = total + 1 WHERE k = 1 AND c = 1")
    old.cql("DELETE f FROM ks.wide WHERE p = 1 AND q = '' AND c = 1.5")
    old.cql("DELETE FROM ks.wide WHERE p = 2 AND q = 'only static'")
    assert [(table.keys, table.is_equal) for table in new.run("mend").tables] == [([], True)] * 2
    assert_same(old, new)


def test_merging_keeps_newer_cells_and_rows_of_the_application(node, tmp_path):
    old, new = filled(tmp_path, node, node)
    new.plan = replace(new.plan, tables=new.plan.tables[1:])
    new.run()
    new.cql("UPDATE ks.wide SET a = 'newer' WHERE p = 1 AND q = '' AND c = 1.5")
    new.cql("INSERT INTO ks.wide (p, q, c) VALUES (3, 'own', 0)")
    new.path = tmp_path / "again.toml"
    with pytest.raises(ImportProblem, match="has rows"):
        new.run()
    new.plan = replace(new.plan, options={"merge": "true"})
    (compared,) = new.run("mend").tables
    assert (compared.different, compared.extra, compared.missing) == (1, 1, 0)
    assert len(new.cql("SELECT JSON p FROM ks.wide")) == len(old.cql("SELECT JSON p FROM ks.wide")) + 1
    assert new.cql("SELECT JSON p FROM ks.wide WHERE a = 'newer'") == [{"p": 1}]


def test_a_list_with_several_ttls_needs_the_operators_word(node, tmp_path):
    old, new = filled(tmp_path, node, node)
    old.cql("UPDATE ks.wide USING TTL 5000 SET l = l + [9] WHERE p = 1 AND q = '' AND c = 1.5")
    assert not new.run().is_whole
    assert "element_ttls=longest" in str(new.rejected())
    new.path, new.plan = (
        tmp_path / "again.toml",
        replace(new.plan, options={"element_ttls": "longest", "merge": "true"}),
    )
    assert new.run("mend").is_whole
    assert new.cql("SELECT JSON l FROM ks.wide WHERE p = 1 AND q = '' AND c = 1.5") == [{"l": [2, 1, 2, 9]}]


def test_elements_without_times_outlive_a_short_lived_cell():
    types = {"k": "int", "name": "text", "token": "text", "emails": "set<text>"}
    table = Table("t", "t", ("k",), ("k",), tuple(Column(name, one, name) for name, one in types.items()))
    emails = b"\0\0\0\1\0\0\0\1e"
    times = [(1000).to_bytes(8), None, (2000).to_bytes(8), (60).to_bytes(4)]
    row = _Stamper(table, {}, tells_elements=False, takes_longest=True).row(
        [bytes(4), b"n", b"t", emails, *times]
    )
    assert row.pieces == {(1000, 0): {0: b"n"}, (2000, 60): {1: b"t"}, (2000, 0): {2: emails}}
