"""Recipes: from the bytes of an EXECUTE straight to a row's key, or to the mutation that writes the row.

A recipe is the plain data of a statement about one row: which markers make the partition key and the clustering key,
which go into which column, and how each value is checked. ``recipe_builder`` makes it of a plan. A recipe never reports
an error. It returns None for whatever is wrong or rare, and the statement's plan then takes the request. The recipes of
the statements in a BATCH make one mutation, if their rows lie in one partition.

``recipe.c`` is the same module in C, for compiled installations. This one is its fallback and its oracle.

Source: native_protocol_v5.spec, sections 4.1.4 and 4.1.6; ``storage.records.record`` and ``storage.records.keys`` for
the bytes made.
"""

from __future__ import annotations

import itertools
import struct
from collections.abc import Callable, Sequence
from operator import itemgetter
from typing import Any, Final, TypeAlias

from ourodb.base import limits
from ourodb.cql.wire import codes
from ourodb.cql.wire.connection import Request
from ourodb.cql.wire.layouts import COUNTS, Layouts
from ourodb.cql.wire.primitives import UNSET, Value
from ourodb.cql.wire.requests import read_parameters, read_values
from ourodb.errors import OuroError
from ourodb.query.analysis.restrictions.keys import KEY_BYTES_MAX
from ourodb.storage.records.keys import HEADER_BYTE, ROW_BYTE, composite_position, single_position
from ourodb.storage.records.merge import merge
from ourodb.storage.records.mutation import Mutation
from ourodb.storage.records.record import (
    EXPIRING,
    LIVE,
    NEVER,
    TOMBSTONE,
    Header,
    Row,
    UniformShape,
    encode_header,
    encode_row,
)

READ: Final = 0
INSERT: Final = 1
UPDATE: Final = 2
DELETE: Final = 3

Source: TypeAlias = tuple[int, bytes | None, int, bool, Callable[[bytes], object] | None]
"""Where a value comes from, and how it is checked: (marker or -1, the constant, a length at which all bytes are valid
or -1, whether all ASCII is valid, the validator for other values).
"""

Bound: TypeAlias = tuple[bytes, bytes, int, bool, list[Request], list[bytes], list[Any]]
"""Requests that differ only in their values: (statement id, result metadata id, consistency level, whether they skip
the metadata, the requests, the position of each, the mutation or the row's key of each).
"""

_KNOWN_FLAGS: Final = (
    codes.QUERY_VALUES
    | codes.QUERY_SKIP_METADATA
    | codes.QUERY_PAGE_SIZE
    | codes.QUERY_SERIAL_CONSISTENCY
    | codes.QUERY_TIMESTAMP
)
_BATCH_FLAGS: Final = codes.QUERY_SERIAL_CONSISTENCY | codes.QUERY_TIMESTAMP
_PREPARED: Final = 1
"""Stands before a statement of a BATCH that is given by its id."""

_layouts: Final = Layouts()
_short: Final = struct.Struct(">H").unpack_from
_int: Final = struct.Struct(">i").unpack_from
_long: Final = struct.Struct(">q").unpack_from
_pack_int: Final = struct.Struct(">i").pack
_LEVEL_FLAGS_COUNT_V4: Final = struct.Struct(">HBH")
_LEVEL_FLAGS_COUNT_V5: Final = struct.Struct(">HIH")


class Recipe:
    """One statement that reads or writes a row by its whole key."""

    def __init__(
        self,
        kind: int,
        incarnation: int,
        markers: int,
        partition: tuple[Source, ...],
        clustering: tuple[Source, ...],
        position: Callable[[Sequence[bytes]], bytes] | None,
        clustering_key: Callable[[Sequence[bytes]], bytes],
        cells: tuple[Source, ...],
        column_ids: tuple[int, ...],
        using: tuple[Source | None, Source | None],
        default_ttl: int,
        /,
    ) -> None:
        """
        Args:
            markers: how many values a request has.
            position, clustering_key: as in ``TableKeys``; no ``position`` stands for the token's.
            column_ids: of the cells, ascending.
            using: the TTL and the timestamp, where the statement has them.
        """
        if any(each is not None and each[0] >= markers for each in (*partition, *clustering, *cells, *using)):
            raise ValueError("a recipe names a marker that its statement lacks")
        self._kind = kind
        self._incarnation = incarnation
        self._markers = markers
        sources = [*partition, *clustering, *cells, *[each or (-1, UNSET, -1, False, None) for each in using]]
        self._constants = [source[1] for source in sources if source[0] < 0]
        constant_places = itertools.count(markers)
        self._take = itemgetter(
            *[next(constant_places) if source[0] < 0 else source[0] for source in sources]
        )
        self._read_values = _layouts.read_values if markers in COUNTS else read_values
        self._is_in_order = [source[0] for source in sources[:-2]] == list(range(markers))
        """A request has the key and then the cells, so its values end as the row's record does."""
        self._checks: list[Any] = [
            (at, *source[2:]) for at, source in enumerate(sources) if source[4] is not None
        ]
        texts = [at for at, _, takes_ascii, _ in self._checks if takes_ascii]
        self._texts = itemgetter(*texts) if len(texts) > 1 else None
        self._other_checks = [check for check in self._checks if check[0] not in texts]
        self._partition_end = len(partition)
        self._key_end = len(partition) + len(clustering)
        self._position = position or (single_position if len(partition) == 1 else composite_position)
        self._clustering_key = clustering_key
        self._column_ids = column_ids
        self._shape = UniformShape(column_ids, marker=kind == INSERT)
        self._default_ttl = default_ttl

    def mutation(self, values: Sequence[Value], timestamp: int, now_s: int, /) -> Mutation | None:
        """Return what a write changes, or None.

        Args:
            timestamp: the request's, in microseconds.
        """
        found = self._row(values)
        return None if found is None else self._mutation(*found[:3], timestamp, now_s, b"")

    def _row(self, values: Sequence[Value]) -> tuple[bytes, bytes, tuple[Any, ...], int] | None:
        """Check the values. Returns the position, the key's suffix, each source's value, and the key's bytes."""
        if len(values) != self._markers:
            return None
        taken = self._take((*values, *self._constants))
        try:
            are_ascii = self._texts is not None and b"".join(self._texts(taken)).isascii()
        except TypeError:
            are_ascii = False
        for at, valid_length, takes_ascii, validator in self._other_checks if are_ascii else self._checks:
            value = taken[at]
            if (
                isinstance(value, bytes)
                and len(value) != valid_length
                and not (takes_ascii and value.isascii())
            ):
                try:
                    validator(value)
                except OuroError:
                    return None
        size, key_end, partition_end = 0, self._key_end, self._partition_end
        key = taken[:key_end]
        for value in key:
            if type(value) is not bytes:
                return None
            size += len(value)
        if size + 3 * key_end > KEY_BYTES_MAX or (partition_end == 1 and not key[0]):
            return None
        if key_end == partition_end:
            return self._position(key), ROW_BYTE, taken, size
        suffix = ROW_BYTE + self._clustering_key(key[partition_end:])
        return self._position(key[:partition_end]), suffix, taken, size

    def _mutation(
        self, position: bytes, suffix: bytes, taken: tuple[Any, ...], timestamp: int, now_s: int, cells: bytes
    ) -> Mutation | None:
        """Args:
        cells: the length and the value of each, if the request has them in a row; else empty.
        """
        using_timestamp, using_ttl, ttl = taken[-1], taken[-2], self._default_ttl
        values = taken[self._key_end : -2]
        if using_timestamp is not UNSET:
            timestamp = _long(using_timestamp)[0] if using_timestamp and len(using_timestamp) == 8 else NEVER
        if using_ttl is not UNSET:
            ttl = _int(using_ttl)[0] if using_ttl and len(using_ttl) == 4 else -1
        if timestamp == NEVER or not 0 <= ttl <= limits.TTL_SECONDS_MAX:
            return None
        if self._kind == DELETE and suffix == ROW_BYTE:
            suffix, record = HEADER_BYTE, encode_header(Header((timestamp, now_s)))
        elif self._kind == DELETE:
            record = encode_row(Row(deletion=(timestamp, now_s)))
        elif ttl or (not all(values) and (None in values or UNSET in values)):
            kind, expires_at = (EXPIRING, now_s + ttl) if ttl else (LIVE, 0)
            row = Row((timestamp, kind, expires_at, ttl) if self._kind == INSERT else None)
            for column_id, value in zip(self._column_ids, values, strict=True):
                if value is None:
                    row.cells[column_id] = (timestamp, TOMBSTONE, now_s, b"", 0)
                elif value is not UNSET:
                    row.cells[column_id] = (timestamp, kind, expires_at, value, ttl)
            if row.is_empty():
                return None
            record = encode_row(row)
        else:
            if not cells:
                parts = [*values, *values]
                parts[::2], parts[1::2] = map(_pack_int, map(len, values)), values
                cells = b"".join(parts)
            record = self._shape.record(timestamp, cells)
        return Mutation(self._incarnation, position, [(suffix, record)], now_s)


def bind(
    requests: list[Request],
    start: int,
    version: int,
    recipe_of: Callable[[bytes], Recipe | None],
    next_us: Callable[[], int],
    now_s: int,
    as_execute: Callable[[bytes], bytes | None] | None = None,
    /,
) -> tuple[int, list[Bound]]:
    """Bind the requests from ``start`` on, up to the first one that no recipe takes. Returns where that is.

    No partition is in two of the results, so the order in which they run makes no difference.

    Args:
        recipe_of: by statement id.
        next_us: gives a write its timestamp if the client has sent none.
        as_execute: if given, QUERYs are bound instead of EXECUTEs; it turns their bodies into those of EXECUTEs.
    """
    by_head: dict[bytes, tuple[Recipe, Bound, int]] = {}
    heads: dict[tuple[int, bytes], bytes] = {}
    room = limits.BUNDLE_BYTES_MAX
    body_bytes_max = limits.BUNDLED_EXECUTE_BYTES_MAX if as_execute is None else limits.LARGE_REQUEST_BYTES
    wanted_opcode = codes.EXECUTE if as_execute is None else codes.QUERY
    end, head = start, b""
    known: tuple[Recipe, Bound, int] | None = None
    for request in requests[start : start + limits.BUNDLE_REQUESTS_MAX]:
        _, opcode, header_flags, body, _ = request
        room -= len(body)
        if (
            opcode != wanted_opcode
            or header_flags & codes.FLAG_TRACING
            or len(body) > body_bytes_max
            or room < 0
        ):
            break
        if as_execute is not None and not (body := as_execute(body) or b""):
            break
        try:
            if known is None or not body.startswith(head):
                # Most heads have one size, and none begins with another.
                known = by_head.get(head := body[: len(head)])
            if known is None:
                if (first := _read_head(body, version, recipe_of)) is None:
                    break
                head, known = first[0], by_head.setdefault(*first)
            recipe, bound, flags = known
            values, values_end = recipe._read_values(version, body, len(head), recipe._markers)
            offset = values_end
            if flags & codes.QUERY_PAGE_SIZE:
                # One row fills a page of one, which then has a paging state.
                if 0 <= _int(body, offset)[0] <= 1:
                    break
                offset += 4
            if flags & codes.QUERY_SERIAL_CONSISTENCY:
                if _short(body, offset)[0] not in (codes.SERIAL, codes.LOCAL_SERIAL):
                    break
                offset += 2
            timestamp = _long(body, offset)[0] if flags & codes.QUERY_TIMESTAMP else None
        except struct.error, OuroError:
            break
        found = None if offset > len(body) or timestamp == NEVER else recipe._row(values)
        if found is None or heads.setdefault((recipe._incarnation, found[0]), head) != head:
            break
        position, suffix, taken, key_bytes = found
        item: bytes | Mutation | None
        if recipe._kind == READ:
            item = _pack_int(recipe._incarnation) + position + suffix
        else:
            cells = (
                body[len(head) + 4 * recipe._key_end + key_bytes : values_end] if recipe._is_in_order else b""
            )
            timestamp = next_us() if timestamp is None else timestamp
            item = recipe._mutation(position, suffix, taken, timestamp, now_s, cells)
        if item is None:
            break
        bound[4].append(request)
        bound[5].append(position)
        bound[6].append(item)
        end += 1
    return end, [bound for _, bound, _ in by_head.values() if bound[4]]


def _read_head(
    body: bytes, version: int, recipe_of: Callable[[bytes], Recipe | None]
) -> tuple[bytes, tuple[Recipe, Bound, int]] | None:
    """Return what stands before an EXECUTE's values, with its recipe, an empty ``Bound``, and its flags."""
    offset = id_end = 2 + _short(body)[0]
    if version >= 5:
        offset += 2 + _short(body, offset)[0]
    numbers = _LEVEL_FLAGS_COUNT_V5 if version >= 5 else _LEVEL_FLAGS_COUNT_V4
    level, flags, count = numbers.unpack_from(body, offset)
    if level > codes.CONSISTENCY_MAX or flags & ~_KNOWN_FLAGS or not flags & codes.QUERY_VALUES:
        return None
    recipe = recipe_of(id := body[2:id_end])
    if recipe is None or count != recipe._markers:
        return None
    bound: Bound = (id, body[id_end + 2 : offset], level, flags & codes.QUERY_SKIP_METADATA != 0, [], [], [])
    return body[: offset + numbers.size], (recipe, bound, flags)


def bind_batch(
    body: bytes,
    version: int,
    recipe_of: Callable[[bytes], Recipe | None],
    next_us: Callable[[], int],
    now_s: int,
    /,
) -> tuple[bytes, int, Mutation] | None:
    """Bind a BATCH of prepared statements that write rows of one partition. The arguments are those of ``bind``.

    Returns:
        The id of its first statement, its consistency level, and its mutation; None for any other batch.
    """
    statements: list[tuple[bytes, list[Value]]] = []
    try:
        offset = 3
        for _ in range(_short(body, 1)[0]):
            if body[offset] != _PREPARED:
                return None
            id_end = offset + 3 + _short(body, offset + 1)[0]
            id = body[offset + 3 : id_end]
            values, offset = read_values(version, body, id_end + 2, _short(body, id_end)[0])
            statements.append((id, values))
        said = read_parameters(version, body, offset)
    except IndexError, struct.error, OuroError:
        return None
    flags = int.from_bytes(body[offset + 2 : offset + (6 if version >= 5 else 3)], "big")
    if body[0] not in (codes.BATCH_LOGGED, codes.BATCH_UNLOGGED) or not statements or flags & ~_BATCH_FLAGS:
        return None
    if said.serial_consistency not in (codes.SERIAL, codes.LOCAL_SERIAL):
        return None
    timestamp = next_us() if said.timestamp_us is None else said.timestamp_us
    first: Mutation | None = None
    records: dict[bytes, bytes] = {}
    for id, values in statements:
        recipe = recipe_of(id)
        if recipe is None or recipe._kind not in (INSERT, UPDATE, DELETE):
            return None
        mutation = recipe.mutation(values, timestamp, now_s)
        first = first or mutation
        if first is None or mutation is None:
            return None
        if mutation.incarnation != first.incarnation or mutation.position != first.position:
            return None
        ((suffix, record),) = mutation.writes
        records[suffix] = merge(records[suffix], record) if suffix in records else record
    assert first is not None
    first.writes = sorted(records.items())
    return statements[0][0], said.consistency, first
