"""If this fails, open transactions store rows that splits, backups and the purge read differently."""

from __future__ import annotations

from tests.harness.seated import Seated

from ourodb.cql.schema.names import POSTGRES_KEYSPACE, POSTGRES_TABLE
from ourodb.storage.records.key_values import mutation_of
from ourodb.storage.records.keys import TableKeys
from ourodb.storage.records.pieces import key_of, position_of
from ourodb.storage.records.record import decode_row


def test_keys_and_values_are_rows_of_the_table() -> None:
    table = Seated(1).node(0).view.schema.table(POSTGRES_KEYSPACE, POSTGRES_TABLE)
    codec, keys = TableKeys(table), [b"\0", b"\0\0", b"\0\1", b"\0\xff", b"\1", b"\1\0\1" * 99, b"\xff"]
    positions = [position_of(key) for key in keys]
    assert positions == sorted(positions) == [codec.position([key]) for key in keys]
    assert [key_of(codec.row_key(position, b"")) for position in positions] == keys
    ((_, record),) = mutation_of(table.incarnation, positions[0], b"v").writes
    assert decode_row(record).cells[table.columns["value"].id][3] == b"v"
