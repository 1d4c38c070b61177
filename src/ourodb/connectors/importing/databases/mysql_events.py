"""Reads the events of a binlog as a replica does, with checksums verified and compression undone.

It never connects again by itself, because only its caller knows where a transaction began. It doesn't offer to
acknowledge events, so a source with semi-synchronous replication neither waits for it nor counts it as a copy.

MySQL sends a compressed transaction as one event. Large events therefore go through files, packed and unpacked, and
only the rows of followed tables are read from there.

No library does this: mysql-replication 1.0.17 reads the compressed events of neither server, and PyMySQL holds each
packet in memory twice. ``mysql_rows`` says which values the former changes.

Source: "Replication Protocol" in the source documentation of MySQL, and in the knowledge base of MariaDB.
"""

from __future__ import annotations

import secrets
import struct
import zlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from io import BytesIO
from pathlib import Path
from tempfile import TemporaryFile
from typing import IO, Any, Final, NamedTuple

import cramjam
from pymysql.err import raise_mysql_exception

from ourodb.base import limits
from ourodb.connectors.importing.databases.mysql_server import Server, hang_up
from ourodb.connectors.problems import ImportProblem, SourceAway

QUERY: Final = 2
ROTATE: Final = 4
FORMAT: Final = 15
XID: Final = 16
LOAD_QUERY: Final = 18
TABLE_MAP: Final = 19
INCIDENT: Final = 26
XA_PREPARE: Final = 38
PARTIAL_UPDATE: Final = 39
MARIADB_GTID: Final = 162
MYSQL_GTIDS: Final = (33, 34, 42)
HEARTBEATS: Final = (27, 41)
INSERT, UPDATE, DELETE = ROWS = (23, 24, 25)
"""All versions of the events with rows are given as these, the first."""

_ROWS_V2: Final = (30, 31, 32)
_COMPRESSED_QUERY: Final = 165
_COMPRESSED_ROWS: Final = (166, 167, 168)
_PAYLOAD: Final = 40
_SKIPPED: Final = 28
"""The kind of event that a replica ignores."""
_HARMLESS: Final = frozenset({3, 5, 9, 11, 13, 14, 17, 28, 29, 35, 36, 37, 160, 161, 163, 164})
"""They change no row: stops, comments, checkpoints, and what belongs to a statement that follows."""
_KNOWN: Final = {
    QUERY, ROTATE, FORMAT, XID, LOAD_QUERY, TABLE_MAP, INCIDENT, XA_PREPARE, PARTIAL_UPDATE, MARIADB_GTID,
    *MYSQL_GTIDS, *HEARTBEATS, *ROWS,
}  # fmt: skip
_IGNORABLE: Final = 0x80
_ARTIFICIAL: Final = 0x20
_COM_BINLOG_DUMP: Final = 0x12
_HEADER: Final = struct.Struct("<IBIIIH")
_ALL_ROWS: Final = frozenset({*ROWS, *_ROWS_V2, *_COMPRESSED_ROWS, PARTIAL_UPDATE})
_FULL_PACKET: Final = 0xFFFFFF
"""The next packet continues one of this size."""
_INTACT: Final = 0x2144DF1C
"""The CRC-32 of any bytes that end with their own."""

Wants = Callable[[bytes], bool]
"""(a table's number in its map) -> whether its rows are needed."""


class Event(NamedTuple):
    """Attributes:
    end: the offset behind it in its file; 0 if the server has made it up.
    """

    kind: int
    written_s: int
    server_id: int
    end: int
    body: bytes


def events(server: Server, file: str, offset: int, wants: Wants, folder: Path) -> Iterator[Event]:
    """Give the file's name and its format, and then all from the offset on, with heartbeats while there is nothing."""
    # The socket keeps the timeout of PyMySQL's last write.
    silence_s = limits.IMPORT_SILENCE_SECONDS_MAX
    connection = server.connect_for_bytes(read_timeout=silence_s, write_timeout=silence_s)
    period_ns = int(limits.IMPORT_REACHED_S * 1e9)
    try:
        with server.explained():
            connection.query(
                "SET @master_binlog_checksum = 'NONE', @source_binlog_checksum = 'NONE', @mariadb_slave_capability = 4,"
                f" @master_heartbeat_period = {period_ns}, @source_heartbeat_period = {period_ns}"
            )
            # The server throws out a replica that has the same id.
            own_id = 2**31 + secrets.randbelow(2**31)
            connection._execute_command(
                _COM_BINLOG_DUMP, struct.pack("<IHI", offset, 0, own_id) + file.encode()
            )
        packets = _Packets(server, connection, folder)
        while True:
            with packets.event() as (data, size):
                yield from _unpacked(data, size, wants, folder)
    finally:
        hang_up(connection)


class _Packets:
    """Receives the events of one connection."""

    def __init__(self, server: Server, connection: Any, folder: Path) -> None:
        self._server = server
        self._connection = connection
        self._folder = folder
        self._number = 0
        self._has_checksums = False

    @contextmanager
    def event(self) -> Iterator[tuple[IO[bytes], int]]:
        """Give the next event without its checksum, and its size."""
        pieces = self._pieces()
        first = next(pieces)
        if first[0]:
            with self._server.explained():
                if first[0] == 0xFF:
                    raise_mysql_exception(first)
            raise SourceAway(f"{self._server.address.text} has ended its binlog's stream")
        is_small, first = len(first) < limits.IMPORT_BATCH_BYTES_MAX, first[1:]
        with BytesIO() if is_small else TemporaryFile(dir=self._folder) as data:
            kind, size, checksum = first[4], data.write(first), zlib.crc32(first)
            for piece in pieces:
                size, checksum = size + data.write(piece), zlib.crc32(piece, checksum)
            if kind == FORMAT:
                self._has_checksums = first[-5] == 1
            elif (self._has_checksums or kind == ROTATE) and checksum == _INTACT:
                size = data.truncate(size - 4)
            elif self._has_checksums and kind not in (ROTATE, *HEARTBEATS):
                raise SourceAway(f"an event of {self._server.address.text} has a wrong checksum")
            data.seek(0)
            yield data, size

    def _pieces(self) -> Iterator[bytes]:
        size = _FULL_PACKET
        with self._server.explained():
            while size == _FULL_PACKET:
                header = self._connection._read_bytes(4)
                size, self._number = int.from_bytes(header[:3], "little"), (self._number + 1) % 256
                if header[3] != self._number:
                    # MariaDB's last packet before it stops is out of order.
                    raise ConnectionError
                for at in range(0, size, limits.IMPORT_BATCH_BYTES_MAX):
                    yield self._connection._read_bytes(min(size - at, limits.IMPORT_BATCH_BYTES_MAX))


def packed_integer(data: bytes, at: int) -> tuple[int, int]:
    """Return the number at an offset, and the offset behind it."""
    size = {0xFC: 2, 0xFD: 3, 0xFE: 8}.get(data[at])
    if size is None:
        return data[at], at + 1
    return int.from_bytes(data[at + 1 : at + 1 + size], "little"), at + 1 + size


def inflated(data: bytes) -> bytes:
    """Undo MariaDB's compression. The first byte says how long the length is, and whether zlib's header is left out."""
    return zlib.decompress(data[1 + (data[0] & 7) :], -zlib.MAX_WBITS if data[0] & 8 else zlib.MAX_WBITS)


def statement_of(event: Event) -> tuple[str, str]:
    """Return the default database of a query, and its text."""
    body = event.body
    start = _text_start(body) + (13 if event.kind == LOAD_QUERY else 0)
    database = body[start - 1 - body[8] : start - 1].decode()
    try:
        return database, body[start:].decode()
    except UnicodeDecodeError:
        # It is in its client's character set, and only the names of tables matter here.
        return database, body[start:].decode("latin-1")


def _text_start(query: bytes) -> int:
    return 13 + int.from_bytes(query[11:13], "little") + query[8] + 1


def _unpacked(data: IO[bytes], size: int, wants: Wants, folder: Path, outer_end: int = 0) -> Iterator[Event]:
    """Read the event at the file's position. One inside a transaction has no size but that in its header."""
    start = data.tell()
    written_s, kind, server_id, own_size, end, flags = _HEADER.unpack(data.read(_HEADER.size))
    size, end = size or own_size, outer_end or (0 if flags & _ARTIFICIAL else end)
    if kind == _PAYLOAD:
        with _payload(data, folder) as (inner, inner_size):
            while inner.tell() < inner_size:
                yield from _unpacked(inner, 0, wants, folder, end)
        return
    if kind in _HARMLESS or (kind in _ALL_ROWS and not wants(data.read(6))):
        kind, body = _SKIPPED, b""
        data.seek(start + size)
    else:
        data.seek(start + _HEADER.size)
        kind, body = _plain(kind, flags, data.read(size - _HEADER.size))
    yield Event(kind, written_s, server_id, end, body)


def _plain(kind: int, flags: int, body: bytes) -> tuple[int, bytes]:
    if kind in _ROWS_V2:
        kind, body = ROWS[_ROWS_V2.index(kind)], body[:8] + body[8 + int.from_bytes(body[8:10], "little") :]
    elif kind in _COMPRESSED_ROWS:
        kind = ROWS[_COMPRESSED_ROWS.index(kind)]
        columns, at = packed_integer(body, 8)
        at += (columns + 7) // 8 * (2 if kind == UPDATE else 1)
        body = body[:at] + inflated(body[at:])
    elif kind == _COMPRESSED_QUERY:
        at = _text_start(body)
        kind, body = QUERY, body[:at] + inflated(body[at:])
    elif kind not in _KNOWN and not flags & _IGNORABLE:
        raise ImportProblem(f"the binlog has an event of the unknown type {kind}; import without --follow")
    return kind, body


@contextmanager
def _payload(data: IO[bytes], folder: Path) -> Iterator[tuple[IO[bytes], int]]:
    """Give the events of a transaction that MySQL has compressed, and where they end.

    Fields come first: number 1 is the size of the rest, 2 is 0 for zstd, and 3 is the unpacked size.
    """
    head, fields, at = data.read(256), {}, 0
    while head[at]:
        number, at = packed_integer(head, at)
        size, at = packed_integer(head, at)
        fields[number] = packed_integer(head, at)[0]
        at += size
    start = data.seek(_HEADER.size + at + 1)
    if fields.get(2) != 0:
        yield data, start + fields[1]
    elif fields[3] <= limits.IMPORT_BATCH_BYTES_MAX:
        yield BytesIO(bytes(cramjam.zstd.decompress(data.read()))), fields[3]
    else:
        with TemporaryFile(dir=folder) as inner:
            packed = data.read() if isinstance(data, BytesIO) else _reopened(data)
            try:
                size = cramjam.zstd.decompress_into(packed, _reopened(inner))
            except cramjam.DecompressionError as error:
                raise ImportProblem(
                    f"can't unpack a transaction of the binlog: {error}. It needs {fields[3]:,} bytes in {folder}"
                ) from None
            inner.seek(0)
            yield inner, size


def _reopened(file: IO[bytes]) -> cramjam.File:
    """cramjam streams only between files of its own."""
    own = cramjam.File(f"/dev/fd/{file.fileno()}")
    own.seek(file.tell())
    return own
