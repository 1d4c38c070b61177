"""A feed's position: all that any node needs to go on with it.

The follower keeps it as text: the number of the format, a dot, and MessagePack with its CRC32 in base64. It names no
range and no leader, so moves and splits don't concern it. The classes are stored as arrays: the order of their fields
never changes, and a new field goes last and has a default. A node skips fields that it doesn't know. Any other change
needs a new format, and later releases have to read the former ones (``tests/query/feed/test_position.py`` keeps one).
"""

from __future__ import annotations

import binascii
import struct
from base64 import b64decode, urlsafe_b64encode
from typing import Final

import msgspec

from ourodb.base import limits
from ourodb.errors import InvalidRequest
from ourodb.storage.changes.names import Cursor
from ourodb.storage.records.keys import FIRST

FORMAT: Final = 1
NOW: Final = "now"
"""In place of a position: the feed begins without a scan."""

VERSIONS: Final = 1 << 53
"""Versions are below this, so that a double holds them."""

UNTOLD: Final = 1 << 62
"""In place of ``Source.purged``: the end of the index, which the node has yet to tell."""

_CRC: Final = struct.Struct(">I")


class Source(msgspec.Struct, array_like=True):
    """A node whose index the feed reads, or should have read.

    Attributes:
        data_center, host: where it is; the host's name is hashed. Empty and 0 for a node that the feed never knew.
        cursor: how far its entries have been sent; None: the feed has never had an answer of it, or it has left.
        gap_us: when the feed noticed that it will never get some of its entries; 0 if a mark has passed that.
        is_spent: it is leaving, has no rows any more, and its index has been read to the end.
        purged: the stamp up to which its index names rows that its purge removed before the feed looked for them under
            a deletion; 0 if the cursor has passed that. No other index can stand in for these entries.
        bound: the end of its index when it gave the cursor. The rows that were sent show the writes up to there.
    """

    data_center: str
    host: int
    cursor: Cursor | None = None
    gap_us: int = 0
    is_spent: bool = False
    purged: int = 0
    bound: int = 0

    @property
    def is_whole(self) -> bool:
        """Whether its index names all that it has applied since the last mark."""
        return self.cursor is not None and not self.gap_us

    def has_passed(self, stamp: int) -> bool:
        """Whether the feed has had all its entries up to a stamp; 0 stands for none."""
        return not stamp or (self.cursor is not None and not self.gap_us and self.cursor.stamp >= stamp)


class Allowance(msgspec.Struct, array_like=True):
    """How many nodes of a zone may be missing at a mark (``coverage``).

    Attributes:
        by_host: the nodes of one host count as one.
        replicas: by data centre, the most replicas of a row; no more of its nodes count. Empty: all nodes count.
        excuses_down: members that are down don't count.
    """

    missing_max: int
    by_host: bool
    replicas: dict[str, int] = {}
    excuses_down: bool = False


class Basis(msgspec.Struct, array_like=True):
    """What the follower's rows depend on, apart from writes (``basis``).

    Attributes:
        next_column_id: the digest covers the columns with lower ids.
        move: the id of the move that was under way; 0: none was.
    """

    next_column_id: int
    digest: bytes
    move: int


class Scan(msgspec.Struct, array_like=True):
    """Where a scan stands.

    Attributes:
        version: of its begin.
        began_us: when it had its cursors.
        start, bound: it goes on with the partitions from ``start`` on, and in that one with the rows from ``bound`` on.
    """

    version: int
    began_us: int
    start: bytes = b""
    bound: bytes = FIRST


class Position(msgspec.Struct, array_like=True):
    """Where a feed stands.

    Attributes:
        cluster: the first bytes of the cluster's id.
        epoch: of the metadata log, as far as the feed has seen it.
        incarnation, shape: of the table, when the last scan began (``lines.shape_of``).
        version: the last one that was sent.
        mark_us: the last mark; 0: there has been none.
        now_s: the second as of which rows expire; it never decreases.
        next_node: members with this id or a greater one have joined since.
        sources: by node. Empty: the feed has yet to take its cursors, and to scan.
        allowances: by zone, the strictest since the last mark.
        basis: as of ``epoch``; None before the first scan, and if a node of release 3 gave the position.
    """

    cluster: bytes
    keyspace: str
    table: str
    epoch: int
    incarnation: int
    shape: int
    version: int = 0
    mark_us: int = 0
    now_s: int = 0
    next_node: int = 0
    sources: dict[int, Source] = {}
    allowances: dict[str, Allowance] = {}
    scan: Scan | None = None
    basis: Basis | None = None


def encode_position(position: Position) -> str:
    """Return the text of a position. A scan that stands at a very long key will go on a little before it."""
    scan, most = position.scan, limits.POSITION_KEY_BYTES_MAX
    if scan is not None and len(scan.start) + len(scan.bound) > most:
        earlier = Scan(scan.version, scan.began_us, scan.start[:most])
        position = msgspec.structs.replace(position, scan=earlier)
    packed = msgspec.msgpack.encode(position)
    checked = urlsafe_b64encode(packed + _CRC.pack(binascii.crc32(packed)))
    return f"{FORMAT}.{checked.decode().rstrip('=')}"


def decode_position(text: str) -> Position:
    """Inverse of ``encode_position``.

    Raises:
        InvalidRequest: the text is no position, or one of a later release.
    """
    number, dot, rest = text.strip().partition(".")
    if dot and number.isascii() and number.isdecimal() and len(number) < 4 and int(number) > FORMAT:
        raise InvalidRequest(f"the position is of a later release (format {number}): upgrade this node")
    try:
        checked = b64decode(rest + "=" * (-len(rest) % 4), b"-_", validate=True)
        packed = checked[: -_CRC.size]
        if number == str(FORMAT) and checked[-_CRC.size :] == _CRC.pack(binascii.crc32(packed)):
            position = msgspec.msgpack.decode(packed, type=Position)
            if 0 <= position.version < VERSIONS // 2 and 0 <= position.now_s < 1 << 39:
                return position
    except ValueError, msgspec.DecodeError:
        pass
    raise InvalidRequest(
        f'the position is damaged or incomplete: give the text of a line {{"position": ...}}, or {NOW}, or none'
    )


def rescan_position(text: str) -> str:
    """Return a position from which a feed scans, with versions above those of this one; "" if the text is none."""
    try:
        return encode_position(msgspec.structs.replace(decode_position(text), sources={}, scan=None))
    except InvalidRequest:
        return ""
