"""CREATE, ALTER and DESCRIBE of keyspaces with leaders.

If these failed, a keyspace would be of another kind than its owner thinks, or a mistake in its options would show when
the rows are there.
"""

from __future__ import annotations

import pytest
from tests.cql.schema.script import SIMPLE, Script

from ourodb.cql.schema.changes import CreateKeyspaceWithLeaders, RestoreKeyspace
from ourodb.cql.schema.cql_text import create_keyspace
from ourodb.cql.schema.definitions import definition_of
from ourodb.cql.schema.evolution import apply
from ourodb.cql.schema.model import Keyspace, Sharding
from ourodb.cql.schema.snapshot import decode_schema, encode_schema
from ourodb.cql.syntax import ast
from ourodb.cql.syntax.parser import parse
from ourodb.cql.types import INT, TEXT
from ourodb.errors import CqlSyntaxError, InvalidRequest, StoreDamaged
from ourodb.query.analysis.ddl_sharding import cut_of

CREATE = f"CREATE KEYSPACE bank WITH replication = {SIMPLE}"
BY_KEY = "{'by': 'key', 'key': 'text', 'at': ['I', 'T''s']}"


def made(options: str = "AND consistency = 'global'") -> Script:
    script = Script()
    script.execute(f"{CREATE} {options}")
    return script


def bank(script: Script) -> Keyspace:
    return script.schema.keyspaces["bank"]


def by_key() -> Script:
    return made(f"AND consistency = 'global' AND sharding = {BY_KEY}")


def test_the_ring_is_the_default() -> None:
    for options in "", "AND consistency = 'eventual'":
        keyspace = bank(made(options))
        assert (keyspace.consistency, keyspace.sharding, keyspace.has_leaders) == ("eventual", None, False)
        assert "consistency" not in create_keyspace(keyspace), "Cassandra couldn't run it"
    for options in "", "AND sharding = {}", "AND sharding = {'by': 'hash'}":
        keyspace = bank(made(f"AND consistency = 'global' {options}"))
        assert (keyspace.sharding, keyspace.has_leaders) == (Sharding("hash"), True)


def test_what_describe_prints_makes_the_same_keyspace() -> None:
    script = made("AND consistency = 'global' AND durable_writes = false")
    printed = create_keyspace(bank(script))
    assert printed.endswith("AND consistency = 'global' AND sharding = {'by': 'hash'};")
    assert printed in script.execute("DESCRIBE KEYSPACE bank").replace("''", "'")
    again = Script()
    again.execute(printed)
    assert bank(again) == bank(script)

    script, again = by_key(), Script()
    again.execute(create_keyspace(bank(script)))
    assert bank(again) == bank(script)
    (change,) = again.changes
    assert isinstance(change, CreateKeyspaceWithLeaders)
    assert change.bounds == (TEXT.encode_ordered(b"I"), TEXT.encode_ordered(b"T's"))


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("consistency = 'strong'", "Unknown consistency 'strong' of a keyspace; there are 'eventual'"),
        ("sharding = {'by': 'hash'}", "Only a keyspace with consistency = 'global' has sharding"),
        ("consistency = 'global' AND sharding = 'hash'", "Invalid sharding: it is a map"),
        ("sharding = {'by': 'range'}", "Unknown sharding by 'range'"),
        ("sharding = {'by': 5}", "The option 'by' of sharding is a string, not 5"),
        ("sharding = {'cut': 'x'}", "Unknown option 'cut' of sharding; there are 'by', 'key' and 'at'"),
        ("sharding = {'by': 'hash', 'by': 'key'}", "The option 'by' of sharding is given twice"),
        ("sharding = {'by': 'hash', 'at': ['I']}", "'at' of sharding is for sharding by 'key' only"),
        ("sharding = {'by': 'key'}", "needs the type of the first partition key column"),
        ("sharding = {'by': 'key', 'key': 'txt'}", "isn't possible for the type 'txt'"),
        ("sharding = {'by': 'key', 'key': 'counter'}", "isn't possible for the type 'counter'"),
        ("sharding = {'key': 'text', 'at': 'I'}", "Invalid split points 'I' of sharding: 'at' is a list"),
        ("sharding = {'key': 'text', 'at': ['I', 5]}", "The split point 5 of sharding is no text"),
        ("sharding = {'key': 'text', 'at': [?]}", "The split point ? of sharding is no text"),
        (
            "sharding = {'key': 'int', 'at': [99999999999]}",
            "The split point 99999999999 of sharding is no int",
        ),
        ("sharding = {'key': 'text', 'at': ['T', 'I']}", "must ascend, and 'I' doesn't come after 'T'"),
        ("sharding = {'key': 'int', 'at': [-1, 7, 7]}", "must ascend, and 7 doesn't come after 7"),
    ],
)
def test_mistakes_in_options_are_told(options: str, message: str) -> None:
    script = Script()
    with pytest.raises(InvalidRequest) as caught:
        script.execute(f"{CREATE} AND {options}")
    assert message in caught.value.message
    with pytest.raises(CqlSyntaxError, match="Multiple definitions for property 'sharding'"):
        script.execute(f"{CREATE} AND sharding = {{}} AND sharding = {{}}")


def test_split_points_are_ordered_as_their_type_is() -> None:
    statement = parse(f"{CREATE} AND sharding = {{'key': 'INT', 'at': [-5, 9, 10]}}")
    assert isinstance(statement, ast.CreateKeyspace)
    cut = cut_of(statement)
    assert cut is not None
    assert cut.sharding == Sharding("key", "int", ("-5", "9", "10"))
    assert cut.bounds == tuple(INT.encode_ordered(INT.encode(number)) for number in (-5, 9, 10))


def test_a_keyspace_stays_of_its_kind() -> None:
    script = made()
    for options in "consistency = 'eventual'", f"sharding = {BY_KEY}":
        with pytest.raises(
            InvalidRequest, match="create another keyspace with those that you want, and copy"
        ):
            script.execute(f"ALTER KEYSPACE bank WITH {options}")
    script.execute("ALTER KEYSPACE bank WITH consistency = 'global' AND durable_writes = false")
    assert (bank(script).has_leaders, bank(script).durable_writes) == (True, False)
    with pytest.raises(InvalidRequest, match="copy the rows"):
        made("").execute("ALTER KEYSPACE bank WITH consistency = 'global'")


def test_tables_are_cut_where_their_keyspace_is() -> None:
    script = by_key()
    script.execute("CREATE TABLE bank.good (name text, n int, PRIMARY KEY ((name, n)))")
    with pytest.raises(
        InvalidRequest, match="sharded by keys of type text, so the first partition key column"
    ):
        script.execute("CREATE TABLE bank.bad (n int, name text, PRIMARY KEY ((n, name)))")


def test_a_schema_with_leaders_comes_back_and_stops_versions_that_know_of_none() -> None:
    ordered = by_key()
    ordered.execute("CREATE TABLE bank.t (k text PRIMARY KEY)")
    for script in made(), ordered:
        encoded = encode_schema(script.schema)
        assert decode_schema(encoded) == script.schema
        assert encoded[0] == 2
        script.execute("DROP KEYSPACE bank")
        assert encode_schema(script.schema)[0] == 1


def test_such_a_keyspace_is_not_restored_as_one_of_the_ring() -> None:
    definition = definition_of(bank(made()))
    with pytest.raises(InvalidRequest, match="can't come back as one of the ring"):
        apply(Script().schema, RestoreKeyspace("bank", definition))
    with pytest.raises(StoreDamaged, match="format 9"):
        decode_schema(b"\x09" + encode_schema(made().schema)[1:])
