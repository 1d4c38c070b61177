"""Carries out the verbs of a session that only read: ``MOMENT``, ``GET``, ``SCAN``, ``SIZE`` and ``SAMPLE``.

This module finds a read's moment, and checks that its spaces can be read as of that moment. ``reads`` asks the ranges.
"""

from __future__ import annotations

from functools import partial

from ourodb.base import limits
from ourodb.base.time_slices import SlicedWork
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.replication.kv.gateway.connection import Connection
from ourodb.replication.kv.gateway.context import SessionContext
from ourodb.replication.kv.gateway.read_requests import SeatRanges
from ourodb.replication.kv.gateway.reads import EachRead, KeysRead, OptionalRead, Read, SpanRead
from ourodb.replication.kv.gateway.requests import Refused, Request, bounds_of, keys_of
from ourodb.replication.kv.gateway.sampling import ask_for_blocks
from ourodb.replication.kv.gateway.timeouts import timeout_of_read
from ourodb.replication.kv.messages.protocol import (
    BACKWARD,
    EACH,
    FRACTION_BITS,
    GET,
    HISTORY_GONE,
    LASTING,
    MOMENT,
    NEW,
    NEWEST,
    NO_WAIT,
    OK,
    PAST,
    PATIENT,
    SPACE_BYTES,
    WITH_TIMES,
    ClientStatus,
    cells_of_timeline,
)
from ourodb.replication.kv.messages.read_messages import DONE, NEW_TIME, ReadReply
from ourodb.replication.kv.replica.timestamp_oracle import CEILING_POSITION


def filled_us(view: ClusterView) -> int:
    """Return when the store of PostgreSQL's keys was created or last restored. No earlier snapshot can be read."""
    history = view.histories.get(POSTGRES_KEYSPACE)
    return 0 if history is None else max(history.created_us, history.emptied_us)


def _oracle_timeout(ranges: SeatRanges) -> Refused:
    return timeout_of_read(ranges.client, ranges.at(CEILING_POSITION))


def _parts_of(cells: list[bytes], size: int) -> list[list[bytes]]:
    return [cells[at : at + size] for at in range(0, len(cells), size)]


class SessionReads:
    """The methods for one session's reading verbs. Each raises ``Refused`` for a wrong request."""

    def __init__(self, context: SessionContext, connection: Connection, building: dict[bytes, None]) -> None:
        """
        Args:
            building: the key prefixes of the new tables and indexes that the session's transaction is bulk-loading.
                ``Loader`` keeps this dictionary up to date.
        """
        self._context = context
        self._connection = connection
        self._building = building

    def get(self, request: Request) -> None:
        self._begin_read(request, keys_of(request.cells()))

    def scan(self, request: Request) -> None:
        self._begin_read(request, bounds_of(request.cells(), must_ascend=not request.flags & EACH))

    def give_moment(self, request: Request) -> None:
        if request.flags & LASTING:
            self._context.oracle.ask(NEW_TIME, self._on_lasting_timestamp)
            return
        cells = keys_of(request.cells())
        if self._context.ranges.is_extra:
            raise Refused("only a server's first gateway gives moments")
        self._begin_read(request, cells)

    def _begin_read(self, request: Request, cells: list[bytes]) -> None:
        ClientRead(self._context, self._connection, self._building, request, cells).start()

    def _on_lasting_timestamp(self, timestamp: ReadReply) -> None:
        if timestamp.outcome == DONE:
            timeline = self._context.store.timeline_for_names(timestamp.last_us)
            self._connection.reply(OK, timestamp.last_us, cells_of_timeline(timeline))
        else:
            self._connection.refuse(_oracle_timeout(self._context.ranges))

    # Sizes and samples

    def measure(self, request: Request) -> None:
        prefixes, unit = keys_of(request.cells()), request.count
        if len(prefixes) != 1 or len(prefixes[0]) > SPACE_BYTES or not unit:
            raise Refused("a size needs the prefix of some spaces, and a unit")
        work = self._measuring(request, prefixes[0], unit)
        self._context.slicer.add(work, partial(self._on_measure_failed, request))

    def _measuring(self, request: Request, prefix: bytes, unit: int) -> SlicedWork[None]:
        size = yield from self._context.sizes.measure(prefix, unit, partial(self._connection.awaits, request))
        if self._connection.awaits(request):
            self._connection.reply(OK, size, ())

    def sample(self, request: Request) -> None:
        bounds, probability, seed = keys_of(request.cells()), request.moment, request.count
        if len(bounds) != 2 or not b"" < bounds[0] < bounds[1] or probability > 1 << FRACTION_BITS:
            raise Refused("a sample needs a span, and a probability")
        work = self._sampling(request, bounds, probability / (1 << FRACTION_BITS), seed)
        self._context.slicer.add(work, partial(self._on_measure_failed, request))

    def _sampling(
        self, request: Request, bounds: list[bytes], fraction: float, seed: int
    ) -> SlicedWork[None]:
        sample = yield from ask_for_blocks(self._context.ranges, bounds[0], bounds[1], fraction, seed)
        if self._connection.awaits(request):
            self._connection.reply(OK, sample.blocks, [sample.end, *sample.bounds])

    def _on_measure_failed(self, request: Request, error: Exception) -> None:
        if self._connection.awaits(request):
            refusal = error if isinstance(error, Refused) else Refused(f"the size is unknown: {error!r}")
            self._connection.refuse(refusal)


class ClientRead:
    """One ``GET``, ``SCAN`` or ``MOMENT``, from the choice of its moment to its answer."""

    def __init__(
        self,
        context: SessionContext,
        connection: Connection,
        building: dict[bytes, None],
        request: Request,
        cells: list[bytes],
    ) -> None:
        """
        Args:
            cells: the keys of a ``GET``, or the bounds of a ``SCAN``. For a ``MOMENT``, which asks for a snapshot
                timestamp, the time up to which the client's cache has had its invalidations.
        """
        self._context = context
        self._clock = context.ranges.clock
        self._connection = connection
        self._building = building
        self._request = request
        self._cells = cells
        self._at_us = 0
        """The read's moment, once it is chosen."""

    def start(self) -> None:
        """Read at the snapshot timestamp that the client has named, or ask the oracle first if it needs a new one.

        Raises ``Refused`` if the named time is ahead of the gateway's clock.
        """
        request = self._request
        lacks_moment = request.verb == MOMENT and request.moment > self._context.oracle.moments.moment_us
        if request.moment in (NEW, NEWEST) or lacks_moment:
            self._context.oracle.ask(0, self._on_timestamp)
        elif request.moment > self._clock.now_us():
            raise Refused("the snapshot is none that this server has taken")
        else:
            self._read_as_of(request.moment)

    def _on_timestamp(self, timestamp: ReadReply) -> None:
        if timestamp.outcome != DONE:
            self._connection.refuse(_oracle_timeout(self._context.ranges))
        elif not self._connection.is_closed:
            at_us = self._clock.now_us() if self._request.moment == NEWEST else timestamp.last_us
            try:
                self._read_as_of(at_us)
            except Refused as refusal:
                self._connection.refuse(refusal)

    def _read_as_of(self, at_us: int) -> None:
        self._at_us = at_us
        if self._request.verb == MOMENT:
            cached_us = int.from_bytes(self._cells[0], "big") if self._cells else None
            moment, cells = self._context.oracle.moments.describe(cached_us)
            self._connection.reply(OK, moment, cells)
        elif not self._cells:
            self._finish_newest(OK, [], 0)
        elif self._request.flags & EACH:
            self._read_each()
        elif self._request.verb == GET:
            keys = self._admitted(self._cells[: limits.GATEWAY_GET_KEYS_MAX])
            KeysRead(self._new_read(), keys, len(self._cells)).start()
        else:
            self._scan()

    def _read_each(self) -> None:
        request, cells = self._request, self._cells
        if request.verb == GET:
            size = -(-len(cells) // (request.mode or 1))
            keys = self._admitted(cells[: size * limits.GATEWAY_EACH_GETS_MAX])
            EachRead(self._new_read(), _parts_of(keys, size)).get()
            return
        size = 2 * -(-len(cells) // (2 * request.mode)) if request.mode else 2
        parts = _parts_of(cells[: size * limits.GATEWAY_EACH_SPANS_MAX], size)
        if size > 2 and any(bounds != sorted(bounds) for bounds in parts):
            raise Refused("the spans of a scan's part don't ascend")
        # Each part may belong to another table or index, so check the snapshot against each.
        firsts = self._admitted([bounds[0] for bounds in parts])
        rows_max = request.count or limits.GATEWAY_SCAN_KEYS_MAX
        EachRead(self._new_read(), parts[: len(firsts)]).scan(rows_max, bool(request.flags & BACKWARD))

    def _scan(self) -> None:
        bounds, flags = self._cells, self._request.flags
        rows_max, is_backward = self._request.count or limits.GATEWAY_SCAN_KEYS_MAX, bool(flags & BACKWARD)
        # All spans belong to the same table or index, so the first key is enough to check the snapshot.
        self._admitted(bounds[:1])
        read = self._new_read()
        if flags & NO_WAIT:
            OptionalRead(read, bool(flags & PATIENT)).start(bounds, rows_max, is_backward)
        else:
            SpanRead(read, bounds, rows_max, is_backward, bool(flags & WITH_TIMES)).start()

    def _admitted(self, keys: list[bytes]) -> list[bytes]:
        """Return the leading keys that one read can serve. Raises ``Refused`` if the snapshot is too old for them.

        Tables and indexes that this transaction has bulk-loaded are read at their newest, and all others at the
        snapshot. One read does only one of the two, so it ends where the kind changes, or at the size limit of an
        answer. The client then asks for the rest.
        """
        is_past = bool(self._request.flags & PAST)
        if is_past and self._at_us < filled_us(self._context.store.view):
            raise Refused("the snapshot is older than the cluster, or than its last restore", HISTORY_GONE)
        spaces, room = self._context.spaces, limits.GATEWAY_ANSWER_BYTES_MAX
        is_loaded = self._is_loaded(keys[0])
        checked_space = b""
        for place, key in enumerate(keys):
            room -= len(key)
            if place and room < 0:
                return keys[:place]
            if len(checked_space) == SPACE_BYTES and key.startswith(checked_space):
                continue
            if self._is_loaded(key) != is_loaded:
                return keys[:place]
            spaces.check_moment(key, self._at_us, is_past)
            checked_space = key[:SPACE_BYTES]
        return keys

    def _is_loaded(self, key: bytes) -> bool:
        """Whether the key is in a new table or index that this transaction is bulk-loading.

        Loaded rows are stored at once, with times after the transaction's snapshot, which must see them all the same.
        """
        return bool(self._building) and key[:SPACE_BYTES] in self._building

    def _new_read(self) -> Read:
        is_newest = self._request.moment == NEWEST or self._is_loaded(self._cells[0])
        done = self._finish_newest if is_newest else self._finish_as_of_moment
        read = Read(self._context.ranges, self._at_us, is_newest, done)
        read.is_strict, read.is_wanted = bool(self._request.flags & PAST), self._connection.is_client_waiting
        return read

    def _finish_newest(self, status: ClientStatus, body: list[bytes], flags: int) -> None:
        """Answer a read that returns the newest values, whatever its snapshot.

        The values may come from commits after the read began. If the client has asked for ``NEWEST``, the answer needs
        a timestamp that includes those commits. The gateway's present clock is one, since the ranges' replies have
        advanced it.
        """
        moment = self._clock.now_us() if self._request.moment == NEWEST else self._at_us
        self._connection.reply_encoded(status, moment, body, flags)

    def _finish_as_of_moment(self, status: ClientStatus, body: list[bytes], flags: int) -> None:
        self._connection.reply_encoded(status, self._at_us, body, flags)
