"""A blocking client of open transactions, on the Unix socket of the seat's gateway."""

from __future__ import annotations

import socket
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from ourodb.errors import OuroError
from ourodb.replication.kv.messages import protocol
from ourodb.replication.kv.messages.protocol import ClientStatus, ClientVerb

SCAN_ROWS: Final = 1_000


class GatewayError(OuroError):
    """The gateway has refused a request with a status of ``protocol``."""

    def __init__(self, status: ClientStatus, message: str) -> None:
        super().__init__(message)
        self.status = status


class Answer(NamedTuple):
    status: ClientStatus
    flags: int
    moment: int
    cells: list[bytes | None]


class KeyClient:
    """One connection. Its methods raise ``GatewayError``, and ``OSError`` once the seat has ended."""

    def __init__(self, path: Path, seat: int, flags: int = 0) -> None:
        """
        Args:
            flags: of its ``HELLO``.
        """
        self._socket = socket.socket(socket.AF_UNIX)
        self._reader = self._socket.makefile("rb")
        try:
            self._socket.connect(str(path))
            self.ask(protocol.HELLO, moment=seat, flags=flags)
        except OSError, GatewayError:
            self.close()
            raise

    def close(self) -> None:
        self._reader.close()
        self._socket.close()

    def ask(self, verb: ClientVerb, cells: Iterable[bytes | None] = (), **fields: int) -> Answer:
        """Send a request with the ``fields`` of ``encode_request``, and return its final answer."""
        self._socket.sendall(protocol.encode_request(0, verb, cells, **fields))
        while True:
            size, _, status, flags, moment = protocol.ANSWER.unpack(self._read(protocol.ANSWER.size))
            found = protocol.decode_cells(self._read(size - protocol.ANSWER.size))
            if status == protocol.ENDED:
                raise ConnectionResetError((found[0] or b"").decode())
            if status not in protocol.NO_ERRORS:
                raise GatewayError(status, (found[0] or b"").decode())
            if status != protocol.WAITING:
                return Answer(status, flags, moment, found)

    def get(self, key: bytes, moment: int = protocol.NEWEST) -> bytes | None:
        return self.ask(protocol.GET, [key], moment=moment).cells[0]

    def get_each(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """The newest values of any number of keys."""
        values: list[bytes | None] = []
        while wanted := keys[len(values) : len(values) + SCAN_ROWS]:
            values += self.ask(protocol.GET, wanted, moment=protocol.NEWEST).cells
        return values

    def first_key(self, start: bytes, end: bytes) -> bytes | None:
        """The least key in [start, end) that has a value now."""
        first: bytes | None = start
        while first is not None:
            _, flags, _, cells = self.ask(protocol.SCAN, [first, end], count=1)
            first = cells.pop() if flags & protocol.MORE else None
            if cells:
                return cells[0]
        return None

    def lock(self, key: bytes) -> bytes | None:
        """Lock a key until the next ``commit``, and return its value."""
        return self.ask(protocol.LOCK, [key], mode=protocol.UPDATE, count=1).cells[0]

    def scan(self, start: bytes, end: bytes, moment: int = protocol.NEW) -> Iterator[tuple[bytes, bytes]]:
        """The keys in [start, end) with their values, as of one moment."""
        first: bytes | None = start
        while first is not None:
            _, flags, moment, cells = self.ask(protocol.SCAN, [first, end], count=SCAN_ROWS, moment=moment)
            first = cells.pop() if flags & protocol.MORE else None
            for key, value in zip(cells[::2], cells[1::2], strict=True):
                assert key is not None
                assert value is not None
                yield key, value

    def lasting_moment(self) -> int:
        """A new moment, which no later server's commits can precede. On a full disk it may repeat an earlier one."""
        return self.ask(protocol.MOMENT, flags=protocol.LASTING).moment

    def changes(self, after_us: int, at_us: int) -> Iterator[bytes]:
        """The pages (``change_pages``) with the changes after one time and up to a lasting moment; none is empty.

        They are complete only if the iterator ends without an error. ``HISTORY_GONE`` says that they never will be.
        """
        number, flags = 0, protocol.MORE
        while flags & protocol.MORE:
            start = [after_us.to_bytes(8, "big")]
            _, flags, _, (page,) = self.ask(protocol.CHANGES, start, count=number, moment=at_us)
            number += 1
            if page:
                yield page

    def commit(self, writes: Mapping[bytes, bytes | None]) -> int:
        """Write all or none; return the commit's time."""
        return self.ask(protocol.COMMIT, [cell for pair in sorted(writes.items()) for cell in pair]).moment

    def _read(self, size: int) -> bytes:
        data = self._reader.read(size)
        if len(data) < size:
            raise ConnectionResetError("the node has closed the connection")
        return data
