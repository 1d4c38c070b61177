"""The kept sample opens. If this fails, an upgrade loses rows, misses them by their keys, or admits duplicates."""

from __future__ import annotations

from contextlib import closing, contextmanager
from dataclasses import replace

import pytest
from tests.backup.commands import answer, home, ouro_here
from tests.harness.released import unpack
from tests.postgres.stored.sample import ARCHIVE, KEYS, table_of

from ourodb.testing.ring import Ring, RingError


@contextmanager
def restored(sample, target):
    """A ring with a kept backup. Its node gets ``--postgres`` only after the restore."""
    unpack(sample, target)
    with closing(Ring(1, postgres=True)) as ring:
        plan, port, ring.postgres_port = ring.plan, ring.postgres_port, 0
        ring.plan = replace(
            plan, options=tuple(one for one in plan.options if not one.startswith("--postgres"))
        )
        ring.start()
        answer(ouro_here("restore", str(target), *home(ring), "--json"))
        ring.nodes[0].stop()
        ring.plan, ring.postgres_port = plan, port
        ring.start()
        yield ring


@pytest.fixture(scope="module")
def ring(postgres_programs, tmp_path_factory):
    with restored(ARCHIVE, tmp_path_factory.mktemp("sample")) as ring:
        yield ring


@pytest.fixture(scope="module")
def psql(ring):
    """Runs statements in the sample's database."""
    return lambda *statements: ring.psql(
        "SET enable_seqscan = off", *statements, url=ring.postgres_url("shop")
    )


@pytest.mark.gate
@pytest.mark.parametrize("type_", KEYS)
def test_keys_are_found_in_their_order_and_stay_unique(psql, type_):
    table, values = table_of(type_), KEYS[type_]
    for column in ("key", "indexed"):
        lookups = [f"SELECT place FROM {table} WHERE {column} = '{value}'" for value in values]
        found = psql(*lookups, f"SELECT place FROM {table} WHERE {column} >= '{values[0]}' ORDER BY {column}")
        assert list(map(int, found.split())) == [*range(len(values))] * 2
    with pytest.raises(RingError, match="duplicate key"):
        psql(f"INSERT INTO {table} VALUES ('{values[-1]}')")


@pytest.mark.gate
def test_rows_and_indexes_are_as_they_were(psql):
    assert (
        psql("SELECT id, length(story), rating FROM customers WHERE lower(email) = 'ann@example.org'")
        == "1|100000|3"
    )
    assert psql("SELECT count(*), to_regclass('dropped') FROM customers WHERE id <= 3") == "2|"
    assert psql("SELECT number FROM orders WHERE number < 100 ORDER BY cents DESC NULLS LAST") == "1\n9\n2"
    with pytest.raises(RingError, match="foreign key"):
        psql("DELETE FROM customers WHERE id = 2")


@pytest.mark.gate
def test_new_numbers_and_hidden_keys_meet_no_old_ones(psql):
    assert (
        psql("SELECT nextval('tickets') > 100", "INSERT INTO customers DEFAULT VALUES RETURNING id > 3")
        == "t\nt"
    )
    assert (
        psql("INSERT INTO visits VALUES ('home')", "SELECT count(*) FROM visits WHERE page = 'home'") == "3"
    )
    assert psql("CREATE TABLE fresh AS TABLE orders", "SELECT count(*) FROM fresh") == "3"


@pytest.mark.gate
def test_a_large_object_is_whole_and_can_be_deleted(psql):
    assert psql("SELECT lo_get(7) = repeat('logo', 1000)::bytea", "SELECT lo_unlink(7)") == "t\n1"


@pytest.mark.gate
def test_the_role_keeps_its_password_and_its_rights(psql):
    assert psql("SELECT rolpassword FROM pg_authid WHERE rolname = 'clerk'").startswith("SCRAM-SHA-256$")
    assert psql("SET ROLE clerk", "TABLE revenue") == "570"
    with pytest.raises(RingError, match="permission denied"):
        psql("SET ROLE clerk", "TABLE orders")


@pytest.mark.gate
def test_an_old_table_takes_a_large_value_and_keeps_it_under_new_keys(psql):
    read = "SELECT note = repeat('x', 4000000) FROM visits WHERE page = 'large'"
    added = "ALTER TABLE visits ADD note text STORAGE EXTERNAL, ADD id int"
    large = (
        "DELETE FROM visits; INSERT INTO visits (page, note, id) VALUES ('large', repeat('x', 4000000), 1)"
    )
    assert (
        psql("BEGIN", added, large, read, "ALTER TABLE visits ADD PRIMARY KEY (id)", read, "ROLLBACK")
        == "t\nt"
    )


@pytest.mark.gate
def test_an_old_table_needs_no_rewrite(psql):
    read = "SELECT pg_column_toast_chunk_id(story) IS NULL, story = repeat('long ', 90000) FROM customers WHERE id = 2"
    assert psql("UPDATE customers SET story = repeat('long ', 90000) WHERE id = 2", read) == "f|t"
