"""Decoding what clients ask: QUERY, PREPARE, EXECUTE, BATCH, REGISTER, AUTH_RESPONSE.

A body is decoded only when its request is dispatched, so that a dispatcher can look at the opcode first. Values stay
the bytes that the client sent: slices of the body, None for null, ``UNSET`` for a value that was not set.

Every decoder raises ``ProtocolError``, and nothing else, for a malformed body. Bytes after the last field are ignored,
as Cassandra does. Whether a level is allowed as serial consistency, or a paging state is genuine, is for the session
to judge.

Source: native_protocol_v5.spec, sections 4.1.2 to 4.1.8; org.apache.cassandra.cql3.QueryOptions.Codec for the limits
and texts.
"""

from __future__ import annotations

import struct
from typing import Final

from ourodb.base.limits import REGISTER_EVENTS_MAX, STEP_UNITS
from ourodb.base.time_slices import SlicedWork
from ourodb.cql.wire.codes import (
    BATCH_COUNTER,
    CONSISTENCY_MAX,
    QUERY_KEYSPACE,
    QUERY_NAMES,
    QUERY_NOW,
    QUERY_PAGE_SIZE,
    QUERY_PAGING_STATE,
    QUERY_SERIAL_CONSISTENCY,
    QUERY_SKIP_METADATA,
    QUERY_TIMESTAMP,
    QUERY_VALUES,
    SERIAL,
)
from ourodb.cql.wire.primitives import Reader, Value, no_value, unknown_consistency
from ourodb.errors import ProtocolError

EVENT_TYPES: Final = ("TOPOLOGY_CHANGE", "STATUS_CHANGE", "SCHEMA_CHANGE")
TIMESTAMP_NONE: Final = -(1 << 63)
"""Not a timestamp: Cassandra keeps it for «none» and refuses it from clients."""

_short: Final = struct.Struct(">H").unpack_from
_int: Final = struct.Struct(">i").unpack_from
_consistency_flags_v4 = struct.Struct(">HB").unpack_from
_consistency_flags_v5 = struct.Struct(">HI").unpack_from

_TAIL: Final = (
    QUERY_PAGE_SIZE
    | QUERY_PAGING_STATE
    | QUERY_SERIAL_CONSISTENCY
    | QUERY_TIMESTAMP
    | QUERY_KEYSPACE
    | QUERY_NOW
)
"""Flags of the fields after the values."""


class QueryParameters:
    """What a QUERY, EXECUTE or BATCH says besides its statement.

    Attributes:
        consistency: wire code, one of ``codes.Consistency``.
        skip_metadata: the client keeps the metadata of the result from the PREPARE.
        values: bound values, as they are on the wire; empty when none were sent.
        names: name of the marker of each of ``values``, or None when they are positional.
        page_size: rows a page; less than 0 means that the result isn't paged.
        paging_state: where to go on, or None.
        serial_consistency: wire code, SERIAL when the client didn't say; not checked to be a serial one.
        timestamp_us: the client's default timestamp, or None.
        keyspace: for this request instead of the connection's, or None (v5).
        now_s: the client's idea of now for TTLs, seconds since 1970, or None (v5).
    """

    __slots__ = (
        "consistency", "keyspace", "names", "now_s", "page_size", "paging_state", "serial_consistency",
        "skip_metadata", "timestamp_us", "values",
    )  # fmt: skip

    def __init__(
        self,
        consistency: int,
        skip_metadata: bool,
        values: list[Value],
        names: list[str] | None = None,
        page_size: int = -1,
        paging_state: bytes | None = None,
        serial_consistency: int = SERIAL,
        timestamp_us: int | None = None,
        keyspace: str | None = None,
        now_s: int | None = None,
    ) -> None:
        self.consistency = consistency
        self.skip_metadata = skip_metadata
        self.values = values
        self.names = names
        self.page_size = page_size
        self.paging_state = paging_state
        self.serial_consistency = serial_consistency
        self.timestamp_us = timestamp_us
        self.keyspace = keyspace
        self.now_s = now_s


class Execute:
    """EXECUTE. ``result_metadata_id`` is b"" before v5."""

    __slots__ = ("parameters", "result_metadata_id", "statement_id")

    def __init__(self, statement_id: bytes, result_metadata_id: bytes, parameters: QueryParameters) -> None:
        self.statement_id = statement_id
        self.result_metadata_id = result_metadata_id
        self.parameters = parameters


class Query:
    """QUERY."""

    __slots__ = ("parameters", "statement")

    def __init__(self, statement: str, parameters: QueryParameters) -> None:
        self.statement = statement
        self.parameters = parameters


class Prepare:
    """PREPARE; ``keyspace`` for this statement, or None (v5)."""

    __slots__ = ("keyspace", "statement")

    def __init__(self, statement: str, keyspace: str | None) -> None:
        self.statement = statement
        self.keyspace = keyspace


class BatchStatement:
    """One statement of a BATCH: either ``statement`` or ``statement_id``; the other is None."""

    __slots__ = ("statement", "statement_id", "values")

    def __init__(self, statement: str | None, statement_id: bytes | None, values: list[Value]) -> None:
        self.statement = statement
        self.statement_id = statement_id
        self.values = values


class BatchRequest:
    """BATCH; ``kind`` is one of ``codes.BATCH_LOGGED``, ``BATCH_UNLOGGED``, ``BATCH_COUNTER``."""

    __slots__ = ("kind", "parameters", "statements")

    def __init__(self, kind: int, statements: list[BatchStatement], parameters: QueryParameters) -> None:
        self.kind = kind
        self.statements = statements
        self.parameters = parameters


def decode_execute(version: int, body: bytes) -> Execute:
    """EXECUTE."""
    try:
        (size,) = _short(body)
        offset = 2 + size
        statement_id = body[2:offset]
        metadata_id = b""
        if version >= 5:
            (size,) = _short(body, offset)
            start = offset + 2
            offset = start + size
            metadata_id = body[start:offset]
    except struct.error:
        raise ProtocolError("Not enough bytes to read a byte array preceded by its 2 bytes length") from None
    return Execute(statement_id, metadata_id, read_parameters(version, body, offset))


def read_parameters(version: int, body: bytes, offset: int) -> QueryParameters:
    """The parameters that start at ``offset``, which may lie beyond the body's end."""
    try:
        if version >= 5:
            consistency, flags = _consistency_flags_v5(body, offset)
            offset += 6
        else:
            consistency, flags = _consistency_flags_v4(body, offset)
            offset += 3
        if consistency > CONSISTENCY_MAX:
            raise unknown_consistency(consistency)
        values: list[Value] = []
        names = None
        if flags & QUERY_VALUES:
            (count,) = _short(body, offset)
            offset += 2
            if flags & QUERY_NAMES:
                values, names, offset = _named_values(version, body, offset, count)
            else:
                values, offset = read_values(version, body, offset, count)
        parameters = QueryParameters(consistency, flags & QUERY_SKIP_METADATA != 0, values, names)
        tail = flags & _TAIL
        if tail:
            _read_tail(parameters, flags, Reader(body, offset))
        elif offset > len(body):
            raise ProtocolError("Not enough bytes to read a value")
    except struct.error:
        raise ProtocolError("Not enough bytes to read the parameters of a query") from None
    return parameters


def read_values(version: int, body: bytes, offset: int, count: int) -> tuple[list[Value], int]:
    """``count`` [value]s from ``offset`` on, and where they end, which may lie beyond the body's end.

    Raises:
        struct.error: there are fewer.
    """
    values: list[Value] = []
    for _ in range(count):
        (size,) = _int(body, offset)
        start = offset + 4
        if size >= 0:
            offset = start + size
            values.append(body[start:offset])
        else:
            offset = start
            values.append(no_value(version, size))
    return values, offset


def _named_values(version: int, body: bytes, offset: int, count: int) -> tuple[list[Value], list[str], int]:
    reader = Reader(body, offset)
    values: list[Value] = []
    names: list[str] = []
    for _ in range(count):
        names.append(reader.string())
        values.append(reader.value(version))
    return values, names, reader.offset


def _read_tail(parameters: QueryParameters, flags: int, reader: Reader) -> None:
    if flags & QUERY_PAGE_SIZE:
        parameters.page_size = reader.int32()
        if not parameters.page_size:
            raise ProtocolError("The page size cannot be 0")
    if flags & QUERY_PAGING_STATE:
        parameters.paging_state = reader.nullable_bytes()
    if flags & QUERY_SERIAL_CONSISTENCY:
        parameters.serial_consistency = reader.consistency()
    if flags & QUERY_TIMESTAMP:
        timestamp = reader.int64()
        if timestamp == TIMESTAMP_NONE:
            greatest = (1 << 63) - 1
            raise ProtocolError(
                f"Out of bound timestamp, must be in [{-greatest}, {greatest}] (got {timestamp})"
            )
        parameters.timestamp_us = timestamp
    if flags & QUERY_KEYSPACE:
        parameters.keyspace = reader.string()
    if flags & QUERY_NOW:
        parameters.now_s = reader.int32() & 0xFFFFFFFF


def decode_query(version: int, body: bytes) -> Query:
    """QUERY."""
    reader = Reader(body)
    statement = reader.long_string()
    return Query(statement, read_parameters(version, body, reader.offset))


def decode_prepare(version: int, body: bytes) -> Prepare:
    """PREPARE."""
    reader = Reader(body)
    statement = reader.long_string()
    keyspace = None
    if version >= 5 and reader.int32() & 1:
        keyspace = reader.string()
    return Prepare(statement, keyspace)


def decoding_batch(version: int, body: bytes) -> SlicedWork[BatchRequest]:
    """BATCH, in slices. Values with names can't be told apart from positional ones here, so they aren't supported.

    Source: CASSANDRA-10246.
    """
    reader = Reader(body)
    kind = reader.byte()
    if kind > BATCH_COUNTER:
        raise ProtocolError(f"Invalid BATCH message type {kind}")
    left = reader.short()
    statements: list[BatchStatement] = []
    while left:
        step = min(left, STEP_UNITS)
        left -= step
        statements += [
            _prepared_in_batch(reader) or _statement_in_batch(version, reader) for _ in range(step)
        ]
        if left:
            yield step
    return BatchRequest(kind, statements, read_parameters(version, body, reader.offset))


def _prepared_in_batch(reader: Reader) -> BatchStatement | None:
    """A prepared statement all of whose values are there, as nearly all are: read without a call for each.

    Returns:
        None: it is something else, or cut short; nothing was read.
    """
    body, at = reader.body, reader.offset
    try:
        if body[at] != 1:
            return None
        at += 3
        id_end = at + (body[at - 2] << 8 | body[at - 1])
        statement_id = body[at:id_end]
        at = id_end + 2
        values: list[Value] = []
        for _ in range(body[id_end] << 8 | body[id_end + 1]):
            (size,) = _int(body, at)
            if size < 0:
                return None
            at += 4
            values.append(body[at : at + size])
            at += size
    except IndexError, struct.error:
        return None
    if at > len(body):
        return None
    reader.offset = at
    return BatchStatement(None, statement_id, values)


def _statement_in_batch(version: int, reader: Reader) -> BatchStatement:
    statement: str | None = None
    statement_id: bytes | None = None
    form = reader.byte()
    if form == 1:
        statement_id = reader.short_bytes()
    elif form == 0:
        statement = reader.long_string()
    else:
        raise ProtocolError(f"Invalid query kind in BATCH messages. Must be 0 or 1 but got {form}")
    values = [reader.value(version) for _ in range(reader.short())]
    return BatchStatement(statement, statement_id, values)


def decode_register(body: bytes) -> list[str]:
    """Event types of a REGISTER, each one of ``EVENT_TYPES``."""
    types = [name.upper() for name in Reader(body).string_list(REGISTER_EVENTS_MAX)]
    for name in types:
        if name not in EVENT_TYPES:
            raise ProtocolError(f"Invalid value '{name}' for Type")
    return types


def decode_auth_response(body: bytes) -> bytes | None:
    """The SASL token of an AUTH_RESPONSE."""
    return Reader(body).nullable_bytes()
