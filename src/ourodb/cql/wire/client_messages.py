"""The client's side of the messages: encoding requests, decoding responses.

``ExecuteTemplate`` is the hot path: only an EXECUTE's stream and values change, so the rest is encoded once and a
request is one concatenation. A load generator needs only a response's opcode and error code; other callers
decode the body with ``decode_response``.

A server is trusted as little as a client: a malformed message raises ``ProtocolError``, and lengths are checked against
the bytes present.

Source: native_protocol_v5.spec, section 4.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from ourodb.cql.wire.cells import transposed
from ourodb.cql.wire.codes import (
    AUTH_CHALLENGE,
    AUTH_SUCCESS,
    AUTHENTICATE,
    CQL_VERSION,
    ERROR,
    EVENT,
    EXECUTE,
    FLAG_CUSTOM_PAYLOAD,
    FLAG_TRACING,
    FLAG_WARNING,
    QUERY_KEYSPACE,
    QUERY_NAMES,
    QUERY_NOW,
    QUERY_PAGE_SIZE,
    QUERY_PAGING_STATE,
    QUERY_SERIAL_CONSISTENCY,
    QUERY_SKIP_METADATA,
    QUERY_TIMESTAMP,
    QUERY_VALUES,
    RESULT,
    RESULT_PREPARED,
    RESULT_ROWS,
    RESULT_SCHEMA_CHANGE,
    RESULT_SET_KEYSPACE,
    RESULT_VOID,
    ROWS_GLOBAL_SPEC,
    ROWS_IN_COLUMNS,
    ROWS_METADATA_CHANGED,
    ROWS_MORE_PAGES,
    ROWS_NO_METADATA,
    SERIAL,
    SUPPORTED,
)
from ourodb.cql.wire.columns import ColumnSpec, read_type_option
from ourodb.cql.wire.frames import pack_header
from ourodb.cql.wire.primitives import (
    Reader,
    pack_int,
    pack_long,
    pack_short,
    write_bytes,
    write_long_string,
    write_short_bytes,
    write_string,
    write_string_map,
    write_value,
)
from ourodb.cql.wire.requests import QueryParameters
from ourodb.cql.wire.responses import SchemaChange
from ourodb.errors import (
    AlreadyExists,
    BadCredentials,
    CasWriteUnknown,
    ConfigurationException,
    CqlSyntaxError,
    ErrorCode,
    FunctionFailure,
    InvalidRequest,
    IsBootstrapping,
    Overloaded,
    ProtocolError,
    ReadFailure,
    ReadTimeout,
    RequestError,
    ServerError,
    TruncateError,
    Unauthorized,
    Unavailable,
    Unprepared,
    WriteFailure,
    WriteTimeout,
)

_LISTED_MAX: Final = 0xFFFF


# --- Requests ---


def encode_startup(options: Mapping[str, str]) -> bytes:
    """Body of STARTUP; CQL_VERSION is added."""
    return write_string_map({"CQL_VERSION": CQL_VERSION, **options})


def encode_auth_response(token: bytes | None) -> bytes:
    """Body of AUTH_RESPONSE."""
    return write_bytes(token)


def encode_prepare(version: int, statement: str, keyspace: str | None = None) -> bytes:
    """Body of PREPARE; ``keyspace`` needs v5."""
    body = write_long_string(statement)
    if version < 5:
        return body
    return body + (pack_int(0) if keyspace is None else pack_int(1) + write_string(keyspace))


def encode_query(version: int, statement: str, parameters: QueryParameters) -> bytes:
    """Body of QUERY."""
    return write_long_string(statement) + encode_parameters(version, parameters)


def encode_execute(
    version: int, statement_id: bytes, result_metadata_id: bytes, parameters: QueryParameters
) -> bytes:
    """Body of EXECUTE."""
    ids = write_short_bytes(statement_id)
    if version >= 5:
        ids += write_short_bytes(result_metadata_id)
    return ids + encode_parameters(version, parameters)


def encode_parameters(version: int, parameters: QueryParameters) -> bytes:
    """The parameters of QUERY, EXECUTE and BATCH; keyspace and now need v5."""
    flags = 0
    parts: list[bytes] = []
    if parameters.values:
        flags |= QUERY_VALUES
        parts.append(pack_short(len(parameters.values)))
        if parameters.names is None:
            parts += map(write_value, parameters.values)
        else:
            flags |= QUERY_NAMES
            for name, value in zip(parameters.names, parameters.values, strict=True):
                parts += (write_string(name), write_value(value))
    if parameters.skip_metadata:
        flags |= QUERY_SKIP_METADATA
    if parameters.page_size > 0:
        flags |= QUERY_PAGE_SIZE
        parts.append(pack_int(parameters.page_size))
    if parameters.paging_state is not None:
        flags |= QUERY_PAGING_STATE
        parts.append(write_bytes(parameters.paging_state))
    if parameters.serial_consistency != SERIAL:
        flags |= QUERY_SERIAL_CONSISTENCY
        parts.append(pack_short(parameters.serial_consistency))
    if parameters.timestamp_us is not None:
        flags |= QUERY_TIMESTAMP
        parts.append(pack_long(parameters.timestamp_us))
    if parameters.keyspace is not None:
        flags |= QUERY_KEYSPACE
        parts.append(write_string(parameters.keyspace))
    if parameters.now_s is not None:
        flags |= QUERY_NOW
        parts.append(parameters.now_s.to_bytes(4, "big"))
    head = pack_short(parameters.consistency) + (pack_int(flags) if version >= 5 else bytes((flags,)))
    return head + b"".join(parts)


class ExecuteTemplate:
    """An EXECUTE of which all but the stream and the values is encoded beforehand.

    Only for a connection whose bodies aren't compressed one by one (v5, or no compression).
    """

    __slots__ = ("_fixed_bytes", "_head", "_tail", "_version")

    def __init__(
        self,
        version: int,
        statement_id: bytes,
        result_metadata_id: bytes,
        value_count: int,
        parameters: QueryParameters,
    ) -> None:
        """``parameters``: their values are left out; ``value_count`` go into each request."""
        body = encode_execute(version, statement_id, result_metadata_id, parameters)
        flags_end = 2 + len(statement_id) + 2 + 1
        if version >= 5:
            flags_end += 2 + len(result_metadata_id) + 3
        assert not parameters.values
        flags = bytes((body[flags_end - 1] | QUERY_VALUES,))
        self._version = version
        self._head = body[: flags_end - 1] + flags + pack_short(value_count)
        self._tail = body[flags_end:]
        self._fixed_bytes = len(self._head) + len(self._tail)

    def envelope(self, stream: int, values: bytes) -> bytes:
        """The whole envelope; ``values`` are the joined [value]s (``columns.encode_row``)."""
        header = pack_header(self._version, 0, stream, EXECUTE, self._fixed_bytes + len(values))
        return b"".join((header, self._head, values, self._tail))


# --- Responses ---


class ResultMetadata(NamedTuple):
    """Metadata of a RESULT Rows or Prepared.

    Attributes:
        columns: None when the server left them out.
        paging_state: where the next page starts, or None on the last one.
        new_id: the new result metadata id, b"" when it hasn't changed.
    """

    column_count: int
    columns: tuple[ColumnSpec, ...] | None
    paging_state: bytes | None
    new_id: bytes


class Rows(NamedTuple):
    """RESULT Rows, cells as they are on the wire."""

    metadata: ResultMetadata
    rows: list[list[bytes | None]]


class Page(NamedTuple):
    """RESULT Rows whose cells aren't cut apart: they lie in ``body``, from ``start`` to its end.

    Attributes:
        specs: empty when the server left them out.
        paging_state: where the next page starts, or None on the last one.
    """

    body: bytes
    start: int
    rows: int
    width: int
    specs: tuple[ColumnSpec, ...] = ()
    paging_state: bytes | None = None

    def cells(self) -> list[list[bytes | None]]:
        """Only for a page in rows."""
        reader, columns = Reader(self.body[self.start :]), range(self.width)
        return [[reader.nullable_bytes() for _ in columns] for _ in range(self.rows)]


class Prepared(NamedTuple):
    """RESULT Prepared; ``result_metadata_id`` is b"" and ``partition_key_indexes`` empty where the version has none."""

    statement_id: bytes
    result_metadata_id: bytes
    markers: tuple[ColumnSpec, ...]
    partition_key_indexes: tuple[int, ...]
    result: ResultMetadata


class SetKeyspace(NamedTuple):
    """RESULT Set_keyspace."""

    keyspace: str


class NodeChange(NamedTuple):
    """EVENT TOPOLOGY_CHANGE or STATUS_CHANGE; ``address`` is packed."""

    event_type: str
    change: str
    address: bytes
    port: int


class Response(NamedTuple):
    """A decoded response.

    Attributes:
        message: by opcode: a ``RequestError`` for ERROR; None (Void), ``Rows``, ``SetKeyspace``, ``Prepared`` or
            ``SchemaChange`` for RESULT; ``NodeChange`` or ``SchemaChange`` for EVENT; a dict for SUPPORTED; the class
            name for AUTHENTICATE; the token for AUTH_CHALLENGE and AUTH_SUCCESS; None for READY.
        tracing_id: 16 bytes, or None.
    """

    message: Any
    tracing_id: bytes | None
    warnings: list[str]
    payload: dict[str, bytes | None]


def decode_response(version: int, opcode: int, flags: int, body: bytes) -> Response:
    """Decode any response. Raises ProtocolError when it is malformed; an ERROR is returned, not raised."""
    reader = Reader(body)
    tracing_id, warnings, payload = read_extras(reader, flags)
    message: Any = None
    if opcode == RESULT:
        message = _read_result(version, reader)
    elif opcode == ERROR:
        message = _read_error(version, reader)
    elif opcode == EVENT:
        message = _read_event(reader)
    elif opcode == SUPPORTED:
        message = reader.string_multimap(_LISTED_MAX)
    elif opcode == AUTHENTICATE:
        message = reader.string()
    elif opcode in (AUTH_CHALLENGE, AUTH_SUCCESS):
        message = reader.nullable_bytes()
    return Response(message, tracing_id, warnings, payload)


def decode_page(flags: int, body: bytes, *, in_columns: bool = False) -> Page:
    """Decode the head of a RESULT; any kind but Rows gives a page of no width.

    With ``in_columns``, the page's body has only the cells, as ``cells`` lays them out, even if the server sent rows.
    """
    reader = Reader(body)
    if flags:
        read_extras(reader, flags)
    if reader.int32() != RESULT_ROWS:
        return Page(b"", 0, 0, 0)
    rows_flags = reader.int32()
    width, specs, paging_state, _ = _read_metadata(reader, rows_flags)
    rows, start = reader.int32(), reader.offset
    if in_columns:
        cells, start = body[start:], 0
        body = cells if rows_flags & ROWS_IN_COLUMNS else transposed(cells, rows, width)
    return Page(body, start, rows, width, specs or (), paging_state)


def read_extras(reader: Reader, flags: int) -> tuple[bytes | None, list[str], dict[str, bytes | None]]:
    """Read what precedes a response's message: its tracing id, warnings and custom payload."""
    tracing_id = reader.uuid() if flags & FLAG_TRACING else None
    warnings = reader.string_list(_LISTED_MAX) if flags & FLAG_WARNING else []
    return tracing_id, warnings, reader.bytes_map(_LISTED_MAX) if flags & FLAG_CUSTOM_PAYLOAD else {}


def _read_result(version: int, reader: Reader) -> Rows | Prepared | SetKeyspace | SchemaChange | None:
    kind = reader.int32()
    if kind == RESULT_VOID:
        return None
    if kind == RESULT_ROWS:
        metadata = ResultMetadata(*_read_metadata(reader, reader.int32()))
        row_count = reader.int32()
        if row_count < 0 or row_count * max(metadata.column_count, 1) * 4 > reader.remaining():
            raise ProtocolError(f"Invalid number of rows {row_count}")
        columns = range(metadata.column_count)
        return Rows(metadata, [[reader.nullable_bytes() for _ in columns] for _ in range(row_count)])
    if kind == RESULT_SET_KEYSPACE:
        return SetKeyspace(reader.string())
    if kind == RESULT_PREPARED:
        return _read_prepared(version, reader)
    if kind == RESULT_SCHEMA_CHANGE:
        return _read_schema_change(reader)
    raise ProtocolError(f"Unknown kind of result {kind}")


def _read_count(reader: Reader, item_bytes_min: int, what: str) -> int:
    count = reader.int32()
    if count < 0 or count * item_bytes_min > reader.remaining():
        raise ProtocolError(f"Invalid number of {what} {count}")
    return count


def _read_specs(reader: Reader, flags: int, count: int) -> tuple[ColumnSpec, ...]:
    shared = flags & ROWS_GLOBAL_SPEC != 0
    keyspace, table = (reader.string(), reader.string()) if shared else ("", "")
    columns = []
    for _ in range(count):
        if not shared:
            keyspace, table = reader.string(), reader.string()
        columns.append(ColumnSpec(keyspace, table, reader.string(), read_type_option(reader, 5)))
    return tuple(columns)


def _read_metadata(
    reader: Reader, flags: int
) -> tuple[int, tuple[ColumnSpec, ...] | None, bytes | None, bytes]:
    column_count = reader.int32()
    if not 0 <= column_count <= _LISTED_MAX:
        raise ProtocolError(f"Invalid number of columns {column_count}")
    paging_state = reader.nullable_bytes() if flags & ROWS_MORE_PAGES else None
    new_id = reader.short_bytes() if flags & ROWS_METADATA_CHANGED else b""
    columns = None if flags & ROWS_NO_METADATA else _read_specs(reader, flags, column_count)
    return column_count, columns, paging_state, new_id


def _read_prepared(version: int, reader: Reader) -> Prepared:
    statement_id = reader.short_bytes()
    metadata_id = reader.short_bytes() if version >= 5 else b""
    flags = reader.int32()
    marker_count = _read_count(reader, 4, "markers")
    key_indexes: tuple[int, ...] = ()
    if version >= 4:
        key_count = _read_count(reader, 2, "partition key indexes")
        key_indexes = tuple(reader.short() for _ in range(key_count))
    markers = _read_specs(reader, flags, marker_count)
    result = ResultMetadata(*_read_metadata(reader, reader.int32()))
    return Prepared(statement_id, metadata_id, markers, key_indexes, result)


def _read_schema_change(reader: Reader) -> SchemaChange:
    change, target, keyspace = reader.string(), reader.string(), reader.string()
    name = "" if target == "KEYSPACE" else reader.string()
    types = reader.string_list(_LISTED_MAX) if target in ("FUNCTION", "AGGREGATE") else []
    return SchemaChange(change, target, keyspace, name, tuple(types))


def _read_event(reader: Reader) -> NodeChange | SchemaChange:
    event_type = reader.string()
    if event_type == "SCHEMA_CHANGE":
        return _read_schema_change(reader)
    change = reader.string()
    address, port = reader.inet()
    return NodeChange(event_type, change, address, port)


_PLAIN_ERRORS: Final[dict[int, type[RequestError]]] = {
    ErrorCode.SERVER_ERROR: ServerError,
    ErrorCode.PROTOCOL_ERROR: ProtocolError,
    ErrorCode.BAD_CREDENTIALS: BadCredentials,
    ErrorCode.OVERLOADED: Overloaded,
    ErrorCode.IS_BOOTSTRAPPING: IsBootstrapping,
    ErrorCode.TRUNCATE_ERROR: TruncateError,
    ErrorCode.SYNTAX_ERROR: CqlSyntaxError,
    ErrorCode.UNAUTHORIZED: Unauthorized,
    ErrorCode.INVALID: InvalidRequest,
    ErrorCode.CONFIG_ERROR: ConfigurationException,
}


def _read_error(version: int, reader: Reader) -> RequestError:
    code = reader.int32()
    message = reader.string()
    plain = _PLAIN_ERRORS.get(code)
    if plain is not None:
        return plain(message)
    error = _read_error_fields(version, code, reader)
    error.message = message
    error.args = (message,)
    return error


def _read_error_fields(version: int, code: int, reader: Reader) -> RequestError:
    if code == ErrorCode.UNAVAILABLE:
        return Unavailable(reader.short(), reader.int32(), reader.int32())
    if code == ErrorCode.WRITE_TIMEOUT:
        replicas = reader.short(), reader.int32(), reader.int32()
        write_type = reader.string()
        contended = version >= 5 and write_type == "CAS" and reader.remaining() >= 2
        return WriteTimeout(*replicas, write_type, reader.short() if contended else 0)
    if code == ErrorCode.READ_TIMEOUT:
        return ReadTimeout(reader.short(), reader.int32(), reader.int32(), reader.byte() != 0)
    if code == ErrorCode.READ_FAILURE:
        replicas = reader.short(), reader.int32(), reader.int32()
        reasons = _read_reasons(version, reader)
        return ReadFailure(*replicas, reasons, reader.byte() != 0)
    if code == ErrorCode.WRITE_FAILURE:
        replicas = reader.short(), reader.int32(), reader.int32()
        reasons = _read_reasons(version, reader)
        return WriteFailure(*replicas, reasons, reader.string())
    if code == ErrorCode.FUNCTION_FAILURE:
        keyspace, function = reader.string(), reader.string()
        return FunctionFailure(keyspace, function, reader.string_list(_LISTED_MAX), "")
    if code == ErrorCode.CAS_WRITE_UNKNOWN:
        return CasWriteUnknown(reader.short(), reader.int32(), reader.int32())
    if code == ErrorCode.ALREADY_EXISTS:
        return AlreadyExists(reader.string(), reader.string())
    if code == ErrorCode.UNPREPARED:
        return Unprepared(reader.short_bytes())
    return ServerError("")


def _read_reasons(version: int, reader: Reader) -> dict[bytes, int]:
    """Reasons by address; before v5 only their number is known, and the addresses are numbered."""
    if version < 5:
        count = reader.int32()
        return {number.to_bytes(4, "big"): 0 for number in range(min(max(count, 0), _LISTED_MAX))}
    count = _read_count(reader, 7, "failures")
    return {reader.inet_address(): reader.short() for _ in range(count)}
