"""Merges restored counters into a table that has shards which releases up to 3 counted there.

Such a *local* shard has another name in every copy of its table (``storage.records.counter``). When a copy comes back,
the shard would count twice. So the coordinator reads the stored counters first, and gives an arriving shard the name
under which the table has it.

The local shards of ranges have one lasting name in all clusters whose tables have the same incarnation. Their commit
times tell them apart: no copy of a shard is newer than the shard, and one with the same time and count is the same.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from ourodb.errors import OuroError, RequestError
from ourodb.query.coordinator.coordinator import Coordinator, read_level_of
from ourodb.replication.replica.reads import SlicesCommand
from ourodb.replication.replica.writes import as_request_error
from ourodb.storage.read.chunk import beyond
from ourodb.storage.read.resolve import live_shards
from ourodb.storage.read.unload import with_counters
from ourodb.storage.records.counter import lasting_name, owned_by, shards_of, value_of_shards
from ourodb.storage.records.keys import ROW, union
from ourodb.storage.records.mutation import Mutation
from ourodb.storage.records.record import HEADER_FORMAT, NEVER, ROW_FORMAT, decode_header, decode_row
from ourodb.storage.rows import TableRows

SAME_TABLE: Final = 0
"""In the place of a source's incarnation: the counters were saved from the very table that they go to."""

_OF_RANGE: Final = bytes(4)
"""The incarnation in the shards of those releases' ranges; a node's is never 0."""


def as_stored(value: bytes, counted_in: int, stored: bytes, incarnation: int) -> bytes:
    """Return an arriving counter with the names that its shards have in the stored one.

    Args:
        counted_in, incarnation: of the source's table, and of this one.
    """
    here = shards_of(stored)
    local = {name: owner for owner in here if (name := lasting_name(owner, incarnation)) != owner}
    of_ranges = {shard[16:]: shard for owner, shard in here.items() if owner.endswith(_OF_RANGE)}

    def named(owner: bytes, shard: bytes) -> bytes:
        if shard[16:] in of_ranges:
            return of_ranges[shard[16:]]
        if owner not in local:
            return shard if counted_in == SAME_TABLE else owned_by(shard, lasting_name(owner, counted_in))
        returned, present = owned_by(shard, local[owner]), here[local[owner]]
        if returned <= present:
            return present
        return shard if owner.endswith(_OF_RANGE) else returned

    return value_of_shards([named(owner, shard) for owner, shard in shards_of(value).items()])


class CounterMerge:
    """Reads the rows of one arriving mutation, and passes the mutation on with the stored names."""

    def __init__(
        self,
        coordinator: Coordinator,
        mutation: Mutation,
        counted_in: int,
        level: int,
        done: Callable[[Mutation | RequestError], None],
    ) -> None:
        self._coordinator = coordinator
        self._mutation = mutation
        self._counted_in = counted_in
        self._level = read_level_of(level)
        self._done = done
        self._stored: dict[bytes, dict[int, bytes]] = {}
        """The counters by the suffix of their key, and by column id."""

    def start(self, rows: TableRows, now_s: int) -> None:
        """``done`` is called exactly once."""
        keys = [suffix[1:] for suffix, _ in self._mutation.writes if suffix[0] == ROW]
        slices = union([(key, key + b"\xff") for key in keys])
        self._fetch(SlicesCommand(rows, self._mutation.position, slices, now_s))

    def _fetch(self, command: SlicesCommand) -> None:
        try:
            route = self._coordinator.route_of(command.rows.table.keyspace, command.position)
            fetch = self._coordinator.fetch(command, route, self._level)
        except OuroError as error:
            self._done(as_request_error(error))
            return

        def fetched() -> None:
            if fetch.error is not None:
                self._done(fetch.error)
                return
            chunk = fetch.chunk
            assert chunk is not None
            for suffix, record in (write for partition in chunk.partitions for write in partition.writes):
                if record[0] in (ROW_FORMAT, HEADER_FORMAT):
                    row = decode_row(record) if record[0] == ROW_FORMAT else decode_header(record).static
                    self._stored[suffix] = live_shards(row, NEVER)
            if chunk.end is not None and (rest := beyond(command.slices, chunk.end[1])):
                self._fetch(SlicesCommand(command.rows, command.position, rest, command.now_s))
            else:
                self._finish()

        if fetch.is_done:
            fetched()
        else:
            fetch.wake = fetched

    def _finish(self) -> None:
        mutation = self._mutation
        writes = [
            (suffix, with_counters(record, partial(self._value, suffix)))
            for suffix, record in mutation.writes
        ]
        self._done(Mutation(mutation.incarnation, mutation.position, writes))

    def _value(self, suffix: bytes, column_id: int, value: bytes) -> bytes:
        stored = self._stored.get(suffix, {}).get(column_id, b"")
        return as_stored(value, self._counted_in, stored, self._mutation.incarnation)
