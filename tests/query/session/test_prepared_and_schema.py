"""Prepared statements whose table or types have changed since.

If this fails, clients read values under the names of other columns, or write them as other types, without an error.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest
from tests.harness.connections import Connection
from tests.harness.virtual_ring import Ring

from ourodb.cql.types.composite import TupleType, UserType
from ourodb.cql.types.native import INT, TEXT
from ourodb.cql.wire.client_messages import Rows
from ourodb.errors import InvalidRequest, Unprepared
from ourodb.query.session.preparation import FORGET_EVERY_MS, Preparer
from ourodb.query.session.statement_ids import fits, statement_id, stem_of
from ourodb.query.session.statements import PreparedStatements

STAR = "SELECT * FROM ks.t WHERE k = 1"
ONE = b"\0\0\0\1"


@pytest.fixture
def ring() -> Ring:
    return small_ring()


def small_ring(nodes: int = 1) -> Ring:
    ring = Ring(nodes)
    ring.set_up("CREATE TYPE ks.size (w int, h int)", factor=nodes)
    setting = Connection(ring)
    for text in (
        "CREATE TABLE ks.t (k int PRIMARY KEY, amount int, price int, s frozen<size>)",
        "INSERT INTO ks.t (k, amount, price, s) VALUES (1, 10, 99, {w: 1, h: 2})",
    ):
        assert not isinstance(setting.query(text), Exception)
    return ring


def names(answer: Any) -> list[str] | None:
    """Of the columns, if they came with the rows."""
    assert isinstance(answer, Rows), answer
    columns = answer.metadata.columns
    return None if columns is None else [column.name for column in columns]


CHANGES = {
    "ALTER TABLE ks.t ADD colour int": ["k", "amount", "colour", "price", "s"],
    "ALTER TABLE ks.t DROP amount": ["k", "price", "s"],
    "ALTER TYPE ks.size ADD d int": ["k", "amount", "price", "s"],
    "ALTER TYPE ks.size RENAME w TO width": ["k", "amount", "price", "s"],
}


@pytest.mark.parametrize("version", [3, 4])
@pytest.mark.parametrize("change", CHANGES)
def test_each_connection_hears_of_a_change_once(ring: Ring, change: str, version: int) -> None:
    """gocql 1 reads rows by what it heard last, whatever comes with them."""
    first, second = (Connection(ring, version=version) for _ in range(2))
    prepared = first.prepare(STAR)
    assert second.prepare(STAR).statement_id == prepared.statement_id
    assert isinstance(second.execute(prepared), Rows)
    assert not isinstance(first.query(change), Exception)
    for connection in (first, second):
        assert isinstance(connection.execute(prepared), Unprepared)
        again = connection.prepare(STAR)
        assert again.statement_id == prepared.statement_id
        assert [column.name for column in again.result.columns] == CHANGES[change]
        for _ in range(2):
            assert names(connection.execute(prepared)) == CHANGES[change]


@pytest.mark.parametrize(
    "change", ["ALTER TABLE ks.t WITH comment = 'x'", "CREATE TABLE ks.other (k int PRIMARY KEY)"]
)
def test_nobody_hears_of_other_changes(ring: Ring, change: str) -> None:
    connection = Connection(ring)
    prepared = connection.prepare(STAR)
    assert not isinstance(connection.query(change), Exception)
    assert isinstance(connection.execute(prepared), Rows)


@pytest.mark.parametrize("change", CHANGES)
def test_a_client_of_v5_hears_of_a_change_once(ring: Ring, change: str) -> None:
    """Python's driver takes the id of the columns only from PREPARE, and would get them with every answer."""
    first, second = (Connection(ring, version=5) for _ in range(2))
    prepared = first.prepare(STAR)
    assert names(first.execute(prepared)) is None
    assert not isinstance(first.query(change), Exception)
    assert isinstance(first.execute(prepared), Unprepared)
    again = first.prepare(STAR)
    assert again.statement_id == prepared.statement_id
    assert again.result_metadata_id != prepared.result_metadata_id
    # What a driver has learned on one connection it says on all.
    for connection in (first, second):
        answer = connection.execute(again)
        assert (names(answer), answer.metadata.new_id) == (None, b"")
    answer = first.execute(prepared)
    assert (names(answer), answer.metadata.new_id) == (CHANGES[change], again.result_metadata_id)


def test_a_client_of_v5_without_metadata_gets_them(ring: Ring) -> None:
    connection = Connection(ring, version=5)
    prepared = connection.prepare("SELECT price FROM ks.t")
    answer = connection.execute(prepared._replace(result_metadata_id=b""))
    assert names(answer) == ["price"]
    assert answer.metadata.new_id == prepared.result_metadata_id


def made_anew(connection: Connection, *texts: str) -> None:
    for text in ("DROP TABLE ks.t", *texts):
        assert not isinstance(connection.query(text), Exception)


INSERT = "INSERT INTO ks.t (k, amount) VALUES (?, ?)"


@pytest.mark.parametrize("version", [4, 5])
@pytest.mark.parametrize("forgets", [False, True])
def test_values_of_other_types_are_never_taken(ring: Ring, version: int, forgets: bool) -> None:
    """Whatever a driver does when it hears UNPREPARED, and although the node may have been started anew."""
    connection = Connection(ring, version=version)
    old = connection.prepare(INSERT)
    made_anew(connection, "CREATE TABLE ks.t (k int PRIMARY KEY, amount text)")
    if forgets:
        ring.node(0).processor.prepared.remove(old.statement_id)
    uses: tuple[Callable[[], Any], ...] = (
        lambda: connection.execute(old, [ONE, ONE]),
        lambda: connection.batch((old, [ONE, ONE])),
    )
    for use in uses:
        assert isinstance(use(), Unprepared)
    new = connection.prepare(INSERT)
    assert new.statement_id != old.statement_id
    for use in uses:
        assert isinstance(use(), InvalidRequest)
    assert connection.query("SELECT * FROM ks.t").rows == []
    assert not isinstance(connection.execute(new, [ONE, b"many"]), Exception)
    made_anew(connection, "CREATE TABLE ks.t (k int PRIMARY KEY, amount int)")
    if forgets:
        assert isinstance(connection.execute(old, [ONE, ONE]), Unprepared)
        assert connection.prepare(INSERT).statement_id == old.statement_id
    assert not isinstance(connection.execute(old, [ONE, ONE]), Exception)


def test_a_table_that_was_made_anew_as_it_was_takes_values(ring: Ring) -> None:
    connection = Connection(ring)
    prepared = connection.prepare(INSERT)
    made_anew(connection, "CREATE TABLE ks.t (k int PRIMARY KEY, amount int)")
    assert not isinstance(connection.execute(prepared, [ONE, ONE]), Exception)


def test_the_statements_of_a_dropped_table_are_forgotten_and_nobody_misreads_its_successor(
    ring: Ring,
) -> None:
    old, new, kept = Connection(ring), Connection(ring), ring.node(0).processor.prepared
    select, staying = "SELECT amount FROM ks.t WHERE k = 1", "SELECT key FROM system.local"
    prepared, insert, _ = map(old.prepare, (select, INSERT, staying))
    old.query("DROP TABLE ks.t")
    ring.run_for(FORGET_EVERY_MS / 1000)
    new.prepare("SELECT peer FROM system.peers")
    assert [one.text for one in kept.all()] == [staying, "SELECT peer FROM system.peers"]
    new.query("CREATE TABLE ks.t (k int PRIMARY KEY, amount text)")
    assert new.prepare(select).statement_id == prepared.statement_id
    assert new.prepare(INSERT).statement_id != insert.statement_id
    assert isinstance(new.execute(prepared), Rows)
    assert isinstance(old.execute(prepared), Unprepared)
    assert isinstance(old.execute(insert, [ONE, ONE]), Unprepared)


def test_values_of_a_type_that_gained_a_field_are_taken(ring: Ring) -> None:
    """Drivers hear of the field; those that go on with the id that they have go on writing."""
    connection, other = Connection(ring), Connection(ring)
    text = "INSERT INTO ks.t (k, s) VALUES (1, ?)"
    old = connection.prepare(text)
    assert not isinstance(connection.query("ALTER TYPE ks.size ADD d int"), Exception)
    assert isinstance(connection.execute(old, [b"\0\0\0\4" + ONE]), Unprepared)
    assert connection.prepare(text).statement_id == old.statement_id
    assert not isinstance(connection.execute(old, [b"\0\0\0\4" + ONE]), Exception)
    ring.node(0).processor.prepared.remove(old.statement_id)
    assert isinstance(other.execute(old, [b"\0\0\0\4" + ONE]), Unprepared)
    assert other.prepare(text).statement_id == old.statement_id


def test_a_statement_that_names_its_keyspace_has_one_id(ring: Ring) -> None:
    connection = Connection(ring)
    before = connection.prepare(STAR)
    assert isinstance(connection.prepare("SELECT * FROM t"), InvalidRequest)
    connection.query("USE ks")
    assert connection.prepare(STAR).statement_id == before.statement_id
    in_use = connection.prepare("SELECT * FROM t")
    connection.query("USE system")
    assert connection.prepare(STAR).statement_id == before.statement_id
    assert isinstance(connection.prepare("SELECT * FROM t"), InvalidRequest)
    assert isinstance(connection.execute(in_use), Rows)


def test_who_prepares_elsewhere_is_believed_after_a_while(ring: Ring) -> None:
    """A driver that never prepares on the connection on which it executes would go round in circles."""
    connection, other = Connection(ring), Connection(ring)
    prepared = connection.prepare(STAR)
    connection.query("ALTER TABLE ks.t ADD colour int")
    assert isinstance(connection.execute(prepared), Unprepared)
    other.prepare(STAR)
    assert isinstance(connection.execute(prepared), Unprepared)
    ring.run_for(2)
    assert isinstance(connection.execute(prepared), Rows)


def prepared_by_the_first_release(connection: Connection, text: str, keyspace: str | None):
    """What a client holds that has prepared the text before its cluster left 0.1.0."""
    prepared = connection.prepare(text)
    return prepared._replace(statement_id=stem_of(text, keyspace))


def test_ids_of_the_first_release_go_on_being_good() -> None:
    """Clients keep their ids while the cluster restarts, and most fail if they get another one."""
    ring = small_ring(2)
    connection = Connection(ring)
    connection.query("USE ks")
    former = prepared_by_the_first_release(connection, INSERT, "ks")
    assert len(Connection(ring).prepare(INSERT).statement_id) > len(former.statement_id)
    later = Connection(ring, 1)
    later.query("USE ks")
    assert isinstance(later.execute(former, [ONE, ONE]), Unprepared)
    assert later.prepare(INSERT).statement_id == former.statement_id
    assert not isinstance(later.execute(former, [ONE, ONE]), Exception)
    made_anew(later, "CREATE TABLE ks.t (k int PRIMARY KEY, amount text)")
    assert isinstance(later.execute(former, [ONE, ONE]), Unprepared)
    assert later.prepare(INSERT).statement_id != former.statement_id
    assert isinstance(later.execute(former, [ONE, ONE]), InvalidRequest)


def test_a_change_is_heard_under_each_id(ring: Ring) -> None:
    """Some clients know a statement by its id of the first release, others by another."""
    text = "SELECT * FROM ks.t WHERE k = ?"
    first, second = Connection(ring), Connection(ring)
    former = prepared_by_the_first_release(first, text, None)
    assert isinstance(first.execute(former, [ONE]), Unprepared)
    assert first.prepare(text).statement_id == former.statement_id
    prepared = second.prepare(text)
    assert prepared.statement_id != former.statement_id
    for name in "xy":
        assert not isinstance(first.query(f"ALTER TABLE ks.t ADD {name} int"), Exception)
        for connection, known in ((first, former), (second, prepared)):
            assert isinstance(connection.execute(known, [ONE]), Unprepared)
            Connection(ring).prepare(text)
            assert isinstance(connection.execute(known, [ONE]), Unprepared)
            assert connection.prepare(text).statement_id == known.statement_id
            assert name in (names(connection.execute(known, [ONE])) or ())


def test_a_node_that_was_started_anew_asks_each_connection(ring: Ring) -> None:
    """A new program may prepare the text there before one that knows it as it was before a change."""
    prepared = Connection(ring).prepare(STAR)
    Connection(ring).query("ALTER TABLE ks.t ADD colour int")
    processor = ring.node(0).processor
    processor.prepared = PreparedStatements()
    processor.preparer = Preparer(processor.compiler, processor.prepared, processor.clock)
    new, old = Connection(ring), Connection(ring)
    assert new.prepare(STAR).statement_id == prepared.statement_id
    assert isinstance(new.execute(prepared), Rows)
    assert isinstance(old.execute(prepared), Unprepared)
    old.prepare(STAR)
    assert names(old.execute(prepared)) == ["k", "amount", "colour", "price", "s"]


def size(*fields: Any) -> UserType:
    return UserType("ks", "size", [f"f{at}" for at in range(len(fields))], fields, frozen=True)


def test_an_id_tells_of_types() -> None:
    inner = UserType("ks", "inner", ["a"], [INT])
    stem = stem_of("text", None)
    before = statement_id(stem, [size(INT, inner), TEXT])
    assert before == statement_id(stem, [size(INT, inner), TEXT])
    assert fits(before, [size(INT, inner, TupleType([INT, inner])), TEXT])
    wider = UserType("ks", "inner", ["a", "b"], [INT, UserType("ks", "other", ["c"], [INT])])
    assert fits(before, [size(INT, wider, INT), TEXT])
    for other in ([size(INT, inner), INT], [size(TEXT, inner), TEXT], [size(INT), TEXT], [TEXT]):
        assert not fits(before, other)
    assert not fits(before, [size(INT, UserType("ks", "inner", ["a"], [TEXT])), TEXT])
    assert statement_id(stem, []) == stem
