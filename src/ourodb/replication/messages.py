"""The bodies of requests and replies between coordinators and replicas.

The most frequent ones are packed by hand; the rest are msgpack, to which fields can be added.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from enum import IntEnum
from typing import Annotated, Final

import msgspec

from ourodb.base.limits import CHUNK_BYTES_MAX
from ourodb.errors import OuroError, Overloaded, RequestError, StoreReadOnly
from ourodb.storage.indexes.nearest import Nearest
from ourodb.storage.indexes.search import Probe, Runs
from ourodb.storage.read.subtotals import Subtotal
from ourodb.storage.read.tombstones import TooManyTombstones
from ourodb.storage.records.keys import Slice
from ourodb.storage.write.apply import UnknownIncarnation

DIGEST: Final = 0x01
"""Flag of a read: the digest is enough."""
REVERSE: Final = 0x02
LAST_NAMES: Final = 0x04
"""Of a READ_RANGE: only which partitions are the last ones, the very last first."""
WITHOUT_LIMITS: Final = 0x08
"""Of a READ_RANGE: a row may have any number of dead elements."""

_REASON = struct.Struct(">H")


class Reason(IntEnum):
    """Why a replica failed. Clients see the codes below 0x40.

    Source: Cassandra's ``RequestFailureReason``.
    """

    UNKNOWN = 0
    TOO_MANY_TOMBSTONES = 1
    TIMEOUT = 2
    INCOMPATIBLE_SCHEMA = 3
    READ_SIZE = 4
    NODE_DOWN = 5
    COORDINATOR_BEHIND = 10
    OVERLOADED = 0x40
    READ_ONLY = 0x41
    LEADER_ALONE = 0x42
    NOT_LEADING = 0x43
    ABORTED = 0x44
    NOT_KEPT = 0x45


_CLIENT_CODES_MAX: Final = 0x3F


class OversizedRow(OuroError):
    """A row is too large to send."""


class CoordinatorBehind(OuroError):
    """The coordinator doesn't know yet that the request's range has other replicas now."""


class LeaderAlone(OuroError):
    """A counter's leader reaches too few replicas and has added nothing, so another replica may lead."""


class NotLeading(OuroError):
    """The node doesn't lead the range; the request has had no effect, and will have none.

    Attributes:
        leader: the leader as far as the node knows; 0 if unknown.
    """

    def __init__(self, leader: int) -> None:
        super().__init__(str(leader))
        self.leader = leader


class NotKept(OuroError):
    """This replica doesn't have the rows as of the requested time."""


class Aborted(RequestError):
    """A leader has given a command up, and nothing was written: it may be sent again. Clients never see this."""


_REASONS: Final = {
    NotLeading: Reason.NOT_LEADING,
    Aborted: Reason.ABORTED,
    NotKept: Reason.NOT_KEPT,
    CoordinatorBehind: Reason.COORDINATOR_BEHIND,
    LeaderAlone: Reason.LEADER_ALONE,
    StoreReadOnly: Reason.READ_ONLY,
    Overloaded: Reason.OVERLOADED,
    TooManyTombstones: Reason.TOO_MANY_TOMBSTONES,
    OversizedRow: Reason.READ_SIZE,
    UnknownIncarnation: Reason.INCOMPATIBLE_SCHEMA,
}


def reason_of(error: Exception) -> Reason:
    """The reason of a failure: the first of ``_REASONS`` that fits."""
    return next((reason for kind, reason in _REASONS.items() if isinstance(error, kind)), Reason.UNKNOWN)


def client_code(reason: int) -> int:
    """Return the code of a reason as a READ_FAILURE or WRITE_FAILURE reports it."""
    return reason if reason <= _CLIENT_CODES_MAX else Reason.UNKNOWN


def encode_failure(error: Exception) -> bytes:
    """Encode the body of a failed reply: ``u16 reason | text``."""
    text = str(error) if isinstance(error, OuroError | RequestError) else type(error).__name__
    return _REASON.pack(reason_of(error)) + text.encode()[:1024]


def decode_failure(body: bytes) -> tuple[int, str]:
    """Return (reason, text)."""
    if len(body) < 2:
        return Reason.UNKNOWN, ""
    return _REASON.unpack_from(body)[0], body[2:].decode(errors="replace")


class Totals(msgspec.Struct, array_like=True):
    """Asks for subtotals in place of rows (``replica.totals``).

    Attributes:
        aggregates: each one's reduction, and the name and id of its column. ``count(*)`` needs none.
        dropped_us: ``KnownColumns.latest``, if the table has dropped a column.
    """

    aggregates: list[tuple[str, str, int]]
    dropped_us: int | None


class SlicesRead(msgspec.Struct, array_like=True):
    """READ_SLICES: some slices of one partition; as of a moment, if ``at_us`` isn't 0."""

    flags: int
    now_s: int
    incarnation: int
    position: bytes
    slices: Sequence[Slice]
    rows_max: int
    bytes_max: int = CHUNK_BYTES_MAX
    at_us: int = 0
    totals: Totals | None = None
    reading: int = 0
    """``SlicesCommand.reading``."""


class RangeRead(msgspec.Struct, array_like=True):
    """READ_RANGE: some slices of each partition between two positions; ``at_us`` as in ``SlicesRead``."""

    flags: int
    now_s: int
    incarnation: int
    start: bytes
    end: bytes | None
    slices: Sequence[Slice]
    rows_max: int
    resume_after: bytes | None = None
    bytes_max: int = CHUNK_BYTES_MAX
    at_us: int = 0
    probes: Sequence[Probe] = ()
    """Return only the names of the rows that these index probes match (``storage.indexes.search``)."""
    runs: Runs | None = None
    """The same for rows of a materialized view."""
    nearest: Nearest | None = None
    """Return only the names of the rows with the nearest vectors, among those that any probes match."""
    named: Sequence[tuple[bytes, Sequence[bytes]]] = ()
    """Return only these rows: (position, clustering keys), all sorted."""
    totals: Totals | None = None
    reading: int = 0
    """``SlicesCommand.reading``."""


encode = msgspec.msgpack.Encoder().encode
decode_keys_read = msgspec.msgpack.Decoder(
    tuple[int, int, Annotated[list[bytes], msgspec.Meta(min_length=1)]]
).decode
"""READ_KEYS: the coordinator's time, the table's incarnation, and the keys of rows."""
decode_slices_read = msgspec.msgpack.Decoder(SlicesRead).decode
decode_range_read = msgspec.msgpack.Decoder(RangeRead).decode
decode_subtotals = msgspec.msgpack.Decoder(tuple[int, list[Subtotal]]).decode
