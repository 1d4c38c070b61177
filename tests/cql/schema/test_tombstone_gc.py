"""``tombstone_gc`` among the options of tables. If this fails, tombstones go otherwise than a table says, or stay."""

from __future__ import annotations

import pytest
from cassandra.metadata import SchemaParserV4
from tests.cql.schema.script import SIMPLE, Connection, Script, described

from ourodb.cql.schema.model import Schema, TableOptions, frozen_map
from ourodb.cql.schema.snapshot import decode_schema, encode_schema
from ourodb.cql.schema.system import initial_schema
from ourodb.cql.schema.tombstone_gc import comparable_s, is_compared, mode_of
from ourodb.errors import ConfigurationException, CqlSyntaxError

THREE = "{'class': 'SimpleStrategy', 'replication_factor': 3}"


def made(*statements: str, replication: str = SIMPLE) -> Script:
    script = Script()
    for statement in (f"CREATE KEYSPACE app WITH replication = {replication}", "USE app", *statements):
        script.execute(statement)
    return script


def options_of(schema: Schema, name: str = "t") -> TableOptions:
    table = schema.table("app", name)
    assert table is not None
    return table.options


def test_it_is_kept_and_described_and_given_back() -> None:
    script = made(
        "CREATE TABLE t (k int PRIMARY KEY, v int)"
        " WITH tombstone_gc = {'mode': 'repair', 'propagation_delay_in_seconds': '60'}",
        "CREATE MATERIALIZED VIEW by_v AS SELECT * FROM t WHERE k IS NOT NULL AND v IS NOT NULL PRIMARY KEY (v, k)"
        " WITH tombstone_gc = {'mode': 'disabled'}",
        "CREATE TABLE other (k int PRIMARY KEY)",
        "CREATE TABLE same LIKE t",
    )
    schema = script.schema
    assert options_of(schema).tombstone_gc == {"mode": "repair", "propagation_delay_in_seconds": "60"}
    assert options_of(schema, "same") == options_of(schema)
    assert options_of(schema, "by_v").tombstone_gc == {"mode": "disabled"}
    assert decode_schema(encode_schema(schema)) == schema
    row = described("DESCRIBE TABLE app.t", schema).rows[0]
    assert row[3] is not None
    assert b"AND tombstone_gc = {'mode': 'repair', 'propagation_delay_in_seconds': '60'}" in row[3]
    [row] = described("DESCRIBE TABLE app.other", schema).rows
    assert row[3] is not None
    assert b"tombstone_gc" not in row[3], "Cassandra would refuse it"

    [app] = [one for one in SchemaParserV4(Connection(schema), 5.0).get_all_keyspaces() if one.name == "app"]
    assert app.tables["same"].extensions == {
        "tombstone_gc": b"{'mode': 'repair', 'propagation_delay_in_seconds': '60'}"
    }
    assert "tombstone_gc" not in app.tables["same"].as_cql_query(), "Cassandra would refuse it"

    script.execute("ALTER TABLE t WITH tombstone_gc = {'mode': 'immediate'}")
    assert options_of(script.schema).tombstone_gc == {"mode": "immediate"}
    script.execute("ALTER TABLE t WITH comment = 'c'")
    assert options_of(script.schema).tombstone_gc == {"mode": "immediate"}
    script.execute("ALTER TABLE t WITH tombstone_gc = {}")
    assert options_of(script.schema).tombstone_gc == {}


def test_schemas_without_it_are_written_as_by_releases_that_do_not_know_it() -> None:
    assert b"tombstone_gc" not in encode_schema(made("CREATE TABLE t (k int PRIMARY KEY)").schema)


@pytest.mark.parametrize(
    ("value", "error", "text"),
    [
        ("{'mode': 'often'}", ConfigurationException, "Invalid value for tombstone_gc option mode: often"),
        (
            "{'propagation_delay_in_seconds': '-1'}",
            ConfigurationException,
            "Invalid value for tombstone_gc option propagation_delay_in_seconds: -1",
        ),
        (
            "{'propagation_delay_in_seconds': 'soon'}",
            ConfigurationException,
            "Invalid value for tombstone_gc option propagation_delay_in_seconds: soon",
        ),
        (
            "{'propagation_delay_in_seconds': 'timeout'}",
            ConfigurationException,
            "Invalid value for tombstone_gc option propagation_delay_in_seconds: timeout",
        ),
        ("{'kind': 'repair'}", ConfigurationException, "Invalid tombstone_gc option: kind"),
        ("'repair'", CqlSyntaxError, "Invalid value for property 'tombstone_gc'. It should be a map."),
    ],
)
def test_other_values_are_refused_as_scylladb_refuses_them(
    value: str, error: type[Exception], text: str
) -> None:
    with pytest.raises(error, match=f"^{text}$"):
        made().execute(f"CREATE TABLE t (k int PRIMARY KEY) WITH tombstone_gc = {value}")


def test_what_holds_follows_the_copies_of_the_keyspace() -> None:
    repair = TableOptions(tombstone_gc=frozen_map({"mode": "repair"}))
    script = made()
    assert not is_compared(script.schema.keyspaces["app"])
    script.execute(f"ALTER KEYSPACE app WITH replication = {THREE}")
    assert is_compared(script.schema.keyspaces["app"])
    assert (mode_of(repair, compared=True), mode_of(repair, compared=False)) == ("repair", "timeout")
    assert not any(is_compared(keyspace) for keyspace in initial_schema().keyspaces.values())
    led = made(replication=f"{THREE} AND consistency = 'global'")
    assert not is_compared(led.schema.keyspaces["app"]), "their log makes copies equal"
    assert comparable_s(repair) == TableOptions().gc_grace_seconds
    assert comparable_s(TableOptions(tombstone_gc=frozen_map({"mode": "immediate"}))) == 0
