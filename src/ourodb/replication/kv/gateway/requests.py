"""Cuts a connection's bytes into requests (``protocol``), and checks their cells. A check raises ``Refused``."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from operator import lt
from typing import Final, cast

from ourodb.base import limits
from ourodb.replication.kv.messages.protocol import (
    DROPPED,
    FAILED,
    HEAD_KEY,
    MADE,
    OWN_SPACE,
    REQUEST,
    SPACE_BYTES,
    TOO_LARGE,
    ClientStatus,
    ClientVerb,
    decode_cells,
    is_catalog_key,
)
from ourodb.storage.records.pieces import cut_piece, encode_piece, is_ordered

HEADER_BYTES: Final[int] = REQUEST.size
VERB_AT: Final = 8

SHUTDOWN: Final = "terminating connection due to administrator command"


class Refused(Exception):
    """A request that the gateway doesn't carry out, with the status of its answer."""

    def __init__(self, text: str, status: ClientStatus = FAILED, cause: str = "", detail: str = "") -> None:
        super().__init__(text)
        self.status = status
        self._cause = cause
        self._detail = detail

    def cells(self) -> list[bytes | None]:
        """Return the cells of the error answer: the message, and if there is a cause, the detail and the cause."""
        message = str(self).encode()
        return [message, self._detail.encode(), self._cause.encode()] if self._cause else [message]


class Request:
    """A request with its header decoded. ``protocol`` says what ``mode``, ``count`` and ``moment`` carry for each verb.

    Attributes:
        data: all its bytes; of an oversized request, only the header.
        size: how many bytes the client has sent.
    """

    def __init__(self, data: bytes) -> None:
        size, number, verb, mode, flags, count, moment = REQUEST.unpack_from(data)
        self.data = data
        self.size: int = size
        self.number: int = number
        self.verb: ClientVerb = verb
        self.mode: int = mode
        self.flags: int = flags
        self.count: int = count
        self.moment: int = moment

    def cells(self) -> list[bytes | None]:
        """Decode the cells. Raises ``Refused``."""
        if self.size > len(self.data):
            most = limits.GATEWAY_REQUEST_BYTES_MAX // limits.MIB
            raise Refused(f"a transaction may write {most} MiB; change fewer rows at a time", TOO_LARGE)
        return _decode_after_header(self.data)


def unknown_request(request: Request) -> Refused:
    return Refused(f"no request has the verb {request.verb} and the mode {request.mode}")


class Requests:
    """The requests of one connection that have arrived, and not begun.

    Attributes:
        waiting: the complete requests. An oversized request keeps only its header.
        size: their bytes.
    """

    def __init__(self) -> None:
        self.waiting: deque[bytes] = deque()
        self.size = 0
        self._parts: list[bytes] = []
        self._missing = 0
        """Bytes up to the end of the header or the request that the parts begin."""
        self._skipped = 0
        """Bytes that are still to come of a request that is too large."""

    def add(self, data: bytes) -> bool:
        """Take the next bytes from the socket, and queue each request that they complete.

        Return False if a request's size is less than a header's, so that the stream can't be parsed.
        """
        if self._parts:
            self._parts.append(data)
            self._missing -= len(data)
            if self._missing > 0:
                return True
            data, self._parts = b"".join(self._parts), []
        at, end = self._skipped, len(data)
        while at < end:
            size = HEADER_BYTES
            if end - at >= HEADER_BYTES:
                size = _number_at(data, at)
            if size < HEADER_BYTES:
                return False
            kept = HEADER_BYTES if size > limits.GATEWAY_REQUEST_BYTES_MAX else size
            if at + kept > end:
                self._parts, self._missing = [data[at:]], at + kept - end
                break
            self.waiting.append(data[at : at + kept])
            self.size += kept
            at += size
        self._skipped = max(at - end, 0)
        return True

    def take(self) -> bytes:
        request = self.waiting.popleft()
        self.size -= len(request)
        return request


def _number_at(data: bytes, at: int) -> int:
    return data[at] << 24 | data[at + 1] << 16 | data[at + 2] << 8 | data[at + 3]


def _decode_after_header(request: bytes) -> list[bytes | None]:
    try:
        return decode_cells(request, HEADER_BYTES)
    except ValueError as error:
        raise Refused(str(error)) from None


def slices_of(request: bytes, count: int) -> Iterator[list[bytes | None]]:
    """Decode a large ``COMMIT`` bit by bit, so that the caller can pause in between.

    First yield the ``count`` leading pairs of cells, which name the created and dropped tables and indexes. Then yield
    the pairs of key and value, in lists of limited size.
    """
    start, end, is_first = HEADER_BYTES, len(request), True
    while is_first or start < end:
        at, cells, full = start, 0, start + limits.GATEWAY_DECODED_BYTES_MAX
        while at < end and (cells < 2 * count if is_first else cells % 2 == 1 or at < full):
            has_bytes = at + 4 <= end and request[at] < 0x80
            at += 4 + (_number_at(request, at) if has_bytes else 0)
            cells += 1
        yield _decode_after_header(request[start - HEADER_BYTES : at])
        start, is_first = at, False


def keys_of(cells: list[bytes | None], bytes_max: int = limits.GATEWAY_KEY_BYTES_MAX) -> list[bytes]:
    """Return a request's cells as keys. Raises ``Refused`` if one is null or too long."""
    keys: list[bytes] = []
    for cell in cells:
        if cell is None:
            raise Refused("a key is null")
        if len(cell) > bytes_max:
            text = f"a key has {len(cell)} bytes, and may have {limits.GATEWAY_KEY_BYTES_MAX}; index shorter values"
            raise Refused(text, TOO_LARGE)
        keys.append(cell)
    return keys


def bounds_of(cells: list[bytes | None], must_ascend: bool = True) -> list[bytes]:
    """Check and return a scan's bounds: the first key and the exclusive end of each span.

    A bound may be longer than any key, since the bound just after a key is that key with more bytes.
    """
    if not cells or len(cells) % 2:
        raise Refused("a scan needs its first key and its end")
    bounds = keys_of(cells, 2 * limits.GATEWAY_KEY_BYTES_MAX)
    if must_ascend and len(bounds) > 2 and bounds != sorted(bounds):
        raise Refused("the spans of a scan don't ascend")
    return bounds


def locked_of(cells: list[bytes | None], is_replayer: bool = False) -> list[bytes]:
    """Check and return keys that a client wants to lock or write: distinct, and none of them the gateway's own.

    Only a standby's replayer may write those.
    """
    keys = keys_of(cells)
    for key in keys:
        if (len(key) < SPACE_BYTES and key != HEAD_KEY) or (key.startswith(OWN_SPACE) and not is_replayer):
            raise Refused(f"the key {key[:32].hex()} lies in no space of a client")
    if len(keys) > 1 and not _ascend(keys) and len(set(keys)) < len(keys):
        raise Refused("a key is named twice")
    return keys


def writes_of(cells: list[bytes | None], is_replayer: bool = False) -> tuple[list[bytes], list[bytes | None]]:
    """Check pairs of a key and its value; return the keys and the values, in the order of the keys."""
    if len(cells) % 2:
        raise Refused("a key lacks its value")
    keys, values = locked_of(cells[::2], is_replayer), cells[1::2]
    for value in values:
        if value is not None and len(value) > limits.GATEWAY_VALUE_BYTES_MAX:
            text = f"a row has {len(value)} bytes, and may have {limits.GATEWAY_VALUE_BYTES_MAX}; store it in parts"
            raise Refused(text, TOO_LARGE)
    if not _ascend(keys):
        by_key = dict(zip(keys, values, strict=True))
        keys.sort()
        values = [by_key[key] for key in keys]
    return keys, values


def flushed_writes_of(request: Request, is_replayer: bool = False) -> tuple[list[bytes], list[bytes | None]]:
    """Check and return the writes of a ``FLUSH``, as ``writes_of`` does. None of them may belong to the catalog.

    A standby's replayer may flush the catalog too, except for the head. Its transaction is as large as a segment.
    Usually the keys ascend within one space. Then a quick check of all sizes passes, and the first key stands for all.
    """
    cells, piece = request.cells(), request.data[HEADER_BYTES:]
    if (
        len(cells) > 2
        and is_ordered(piece, limits.GATEWAY_KEY_BYTES_MAX, limits.GATEWAY_VALUE_BYTES_MAX)
        and first_key(piece)[:SPACE_BYTES] == (cells[-2] or b"")[:SPACE_BYTES]
    ):
        keys, values, checked = (
            cast("list[bytes]", cells[::2]),
            cells[1::2],
            locked_of(cells[:1], is_replayer),
        )
    else:
        keys, values = writes_of(cells, is_replayer)
        checked = keys
    if (keys[:1] == [HEAD_KEY]) if is_replayer else any(map(is_catalog_key, checked)):
        raise Refused("the catalog's keys can't be flushed")
    return keys, values


def first_key(piece: bytes) -> bytes:
    return piece[4 : 4 + _number_at(piece, 0)]


def loaded_space_of(request: Request) -> bytes | None:
    """Return the key prefix of the table or index that a ``LOAD`` writes; None if the request is too short to tell.

    It reads only the start of the first key, so it also works for a malformed request, whose table must be marked as
    incomplete.
    """
    first_cell = request.data[HEADER_BYTES : HEADER_BYTES + 4 + SPACE_BYTES]
    return first_key(first_cell) if len(first_cell) == 4 + SPACE_BYTES else None


def piece_of(request: Request) -> bytes:
    """Check the keys and values of a ``LOAD``, and return them still encoded, in key order. Raises ``Refused``.

    Usually a quick check passes, and the request's bytes are used as they are. Only otherwise are all cells decoded, to
    sort them or to report what is wrong.
    """
    piece, size = request.data[HEADER_BYTES:], request.size
    if size > len(request.data) or not is_ordered(
        piece, limits.GATEWAY_KEY_BYTES_MAX, limits.GATEWAY_VALUE_BYTES_MAX
    ):
        keys, values = writes_of(request.cells())
        piece = encode_piece(keys, values)
    space = locked_of([first_key(piece)])[0][:SPACE_BYTES]
    if not cut_piece(piece, size, size, None)[1].startswith(space):
        raise Refused("the keys of a load lie in several spaces")
    return piece


def _ascend(keys: list[bytes]) -> bool:
    return all(map(lt, keys, keys[1:]))


def fates_of(cells: list[bytes | None], count: int) -> dict[bytes, bytes]:
    """Return, from a commit's first ``count`` pairs of cells, which tables and indexes (spaces) it creates or drops.

    A space that is listed as both made and dropped counts as dropped. Raises ``Refused`` for a malformed pair.
    """
    if len(cells) < 2 * count:
        raise Refused("a commit has fewer spaces than it counts")
    fates: dict[bytes, bytes] = {}
    for at in range(count):
        space, fate = cells[2 * at] or b"", cells[2 * at + 1] or b""
        is_space = len(space) == SPACE_BYTES if fate == MADE else len(space) <= SPACE_BYTES
        if not is_space or OWN_SPACE.startswith(space) or fate not in (MADE, DROPPED):
            raise Refused(f"the space {space[:32].hex()} can't have the fate {fate[:32].hex()}")
        if fates.get(space) != DROPPED:
            fates[space] = fate
    return fates
