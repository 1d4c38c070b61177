"""Reads the rows of a simulated cluster's backup without restoring it."""

from __future__ import annotations

from typing import Final

from ourodb.base.ports import MICROS
from ourodb.cluster.metadata.snapshot import decode_view
from ourodb.sim.backups import Backup
from ourodb.sim.workloads.stage import bigint, from_bigint
from ourodb.storage.engine.families import DATA
from ourodb.storage.engine.memory import MemoryStore
from ourodb.storage.records.keys import TableKeys
from ourodb.storage.rows import Rows

PARTITIONS: Final = 12
"""Tables of these tests have the key (p bigint, id bigint), with p below this, and other columns of bigint."""


def earliest_us(backup: Backup, keyspace: str) -> int:
    """The earliest moment that it claims to have."""
    spans = [span.since_us for copy in backup.cut.copies for span in copy.spans if span.keyspace == keyspace]
    return min(max(*spans, decode_view(backup.cut.view).histories[keyspace].since_us), backup.cut.moment_us)


def rows_in(backup: Backup, keyspace: str, name: str, at_us: int = 0) -> list[dict[str, int | None]]:
    """The live rows of a table, without their keys; with leaders as of a moment, by default the cut's."""
    at_us = at_us or backup.cut.moment_us
    table = backup.keyspace(keyspace, at_us).tables[name]
    keys, store = TableKeys(table), MemoryStore()
    for chunk in backup.chunks(table, [(b"", None)], at_us):
        store.apply([(DATA, keys.incarnation + key, record) for key, record in chunk])
    stored = Rows(store).register(table)
    return [
        {one.name: from_bigint(cells[one.id][0]) for one in table.by_id.values() if one.id in cells}
        for partition in range(PARTITIONS)
        for row in stored.read(keys.position((bigint(partition),)), at_us // MICROS)
        if (cells := getattr(row, "cells", None))
    ]
