"""Nodes of the first release carry out what newer ones have decided.

If this fails, a ring that is being upgraded falls apart at the first table with an option that is new: the older nodes
refuse the change that the others have made.
"""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
from tests.cluster.metadata.changes import applied, keyspace, ring_of, schema_change, with_leaders
from tests.cql.schema.script import SIMPLE, Script
from tests.harness.released import sources

from ourodb.cluster.metadata.snapshot import encode_view
from ourodb.cql.schema.changes import DropKeyspace, encode_change
from ourodb.cql.schema.snapshot import encode_schema

pytestmark = pytest.mark.slow

STATEMENTS = [
    f"CREATE KEYSPACE ks WITH replication = {SIMPLE}",
    "USE ks",
    "CREATE TABLE retries (k int PRIMARY KEY) WITH speculative_retry = 'NONE' AND additional_write_policy = 'none'",
    "CREATE TABLE memtables (k int PRIMARY KEY, v int) WITH memtable = 'trie' AND comment = 'a'",
    "ALTER TABLE memtables WITH memtable = 'skiplist' AND comment = 'b'",
    "CREATE TABLE old (k int PRIMARY KEY) WITH compression = {'sstable_compression': 'SnappyCompressor'}",
    "CREATE TABLE compact (k int, c int, v int, PRIMARY KEY (k, c)) WITH COMPACT STORAGE",
    "ALTER TABLE compact WITH speculative_retry = 'none'",
]

CARRY_OUT = """
import sys
from ourodb.schema.changes import decode_change
from ourodb.schema.cql_text import create_table
from ourodb.schema.evolution import apply
from ourodb.schema.snapshot import decode_schema
from ourodb.schema.system import initial_schema

*entries, snapshot = sys.stdin.read().split()
schema = initial_schema()
for entry in entries:
    schema, _ = apply(schema, decode_change(bytes.fromhex(entry)))
for each in schema, decode_schema(bytes.fromhex(snapshot)):
    for table in each.keyspaces["ks"].tables.values():
        print(create_table(table, virtual=False, internals=False).replace("\\n", " "))
"""

READ = """
import sys
from ourodb.cluster.metadata.snapshot import decode_view
from ourodb.errors import StoreDamaged
from ourodb.schema.changes import decode_change

entry, *snapshots = map(bytes.fromhex, sys.stdin.read().split())
for read, encoded in (decode_change, entry), *((decode_view, snapshot) for snapshot in snapshots):
    try:
        print("read", *[name for name in read(encoded).schema.keyspaces if "system" not in name])
    except StoreDamaged as error:
        print(error)
"""


def released(code: str, sent: list[bytes], folder: Path) -> list[str]:
    """The lines that the first release prints when it runs the code on what it is sent."""
    done = subprocess.run(
        [sys.executable, "-c", code],
        input="\n".join(entry.hex() for entry in sent),
        env={**os.environ, "PYTHONPATH": str(sources(folder))},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


def test_older_nodes_stop_at_keyspaces_with_leaders(tmp_path: Path) -> None:
    """They would take them for ones of the ring, and write there what only leaders may write."""
    view = ring_of(3)
    view, _ = applied(view, schema_change(keyspace("app")))
    with_bank, _ = applied(view, schema_change(with_leaders("bank")))
    without, _ = applied(with_bank, schema_change(DropKeyspace("bank")))
    sent = [encode_change(with_leaders("bank")), *map(encode_view, (with_bank, view, without))]
    entry, of_bank, *others = released(READ, sent, tmp_path)
    assert "can't be read" in entry
    assert "Start the version that wrote it" in of_bank
    assert others == ["read app", "read app"]


def test_new_options_are_no_trouble_to_older_nodes(tmp_path: Path) -> None:
    script = Script()
    for statement in STATEMENTS:
        script.execute(statement)
    sent = [encode_change(change) for change in script.changes] + [encode_schema(script.schema)]
    shown = released(CARRY_OUT, sent, tmp_path)
    carried_out, read = shown[:4], shown[4:]
    assert len(carried_out) == len(read) == 4
    for retries, memtables, old, compact in (carried_out, read):
        assert "additional_write_policy = 'NEVER'" in retries
        assert "speculative_retry = 'NEVER'" in retries
        assert "comment = 'b'" in memtables
        assert (
            "'chunk_length_in_kb': '16', 'class': 'org.apache.cassandra.io.compress.SnappyCompressor'" in old
        )
        assert "speculative_retry = 'NEVER'" in compact
    assert "memtable = 'default'" in carried_out[1]
    assert "memtable = 'skiplist'" in read[1]
