"""The value of a counter: one shard per (node, incarnation), each with a clock and a count.

A node adds only to its own shard: it reads it, adds, and writes it with a greater clock. Merging two values takes for
each shard the one with the greater clock, so replicas that saw different increments agree once they have exchanged
their shards. The counter is the sum of the counts.

A deletion removes each shard whose last increment came before it. It has to work per shard: several nodes may have
incremented a cell, some before and some after the deletion, and a replica that gets the deletion late must end with the
same value as the others. So a shard's clock is at least its mutation's timestamp, up to ``_CLOCK_SET_MAX``.

After an unclean stop a node takes a new incarnation: it may not know its last increments, and a shard that goes back in
time would lose them everywhere.

A node counts under another name in each incarnation of each table (``owner_in``), in both kinds of keyspace. So no two
histories share a shard's name, a restore copies shards as they are, and a merge of any copies counts each increment
once. Releases up to 3 counted under the host id, or with leaders under zeros. Such a *local* shard gets its lasting
name when it leaves its table (``lasting_name``). Their restores could leave one name twice in a value (``shards_of``).

A value is the shards in order of (node, incarnation), 36 bytes each: ``node (16) | incarnation (u32) | clock (i64) |
count (i64)``.

Source: Cassandra's ``CounterContext`` ("global" shards), CASSANDRA-6504.
"""

from __future__ import annotations

import hashlib
import struct
from typing import Final

SHARD_BYTES: Final = 36

_OWNER_BYTES: Final = 20
_VERSION_AT: Final = 6
"""The index of the byte that holds a UUID's version. Host ids have version 4."""
_LASTING_VERSION: Final = 8
"""The UUID version of the names that no release changes: custom (RFC 9562)."""
_CLOCK_SET_MAX: Final = 0x7F << 56
"""No timestamp sets a clock further than this: it has to grow with each later increment."""

_SHARD: Final = struct.Struct(">16sIqq")
_LONG: Final = struct.Struct(">q")
_clock_and_count: Final = struct.Struct(">20xqq").unpack
_COUNT_MASK: Final = (1 << 64) - 1
_COUNT_SIGN: Final = 1 << 63


def total(value: bytes) -> bytes:
    """The counter as clients see it: 8 bytes; wraps around like Cassandra's."""
    if len(value) == SHARD_BYTES:
        return value[28:]
    return _LONG.pack(_wrap(sum(count for _, _, _, count in _SHARD.iter_unpack(value))))


def increment(value: bytes | None, node: bytes, incarnation: int, clock: int, delta: int) -> bytes:
    """This node's shard after adding ``delta``, the only one that the mutation carries.

    Args:
        value: all shards as stored, None when there is no counter yet.
        clock: microseconds, the timestamp of the mutation at least; the shard's clock goes on to it, and always grows.
    """
    clock, count = min(clock, _CLOCK_SET_MAX), 0
    if value is not None:
        for shard_node, shard_incarnation, shard_clock, shard_count in _SHARD.iter_unpack(value):
            if shard_node == node and shard_incarnation == incarnation:
                clock = max(clock, shard_clock + 1)
                count = shard_count
    return _SHARD.pack(node, incarnation, clock, _wrap(count + delta))


def counted_at(value: bytes, clock: int) -> bytes:
    """The shard that a mutation carries, with another clock."""
    return b"%b%b%b" % (value[:20], _LONG.pack(clock), value[28:])


def merge_shards(left: bytes, right: bytes) -> bytes:
    """For each (node, incarnation) the shard with the greater clock, then the greater count."""
    if left == right:
        return left
    if len(left) == len(right) == SHARD_BYTES and left.startswith(right[:_OWNER_BYTES]):
        return right if _clock_and_count(left) < _clock_and_count(right) else left
    shards = shards_of(left)
    for owner, shard in shards_of(right).items():
        known = shards.get(owner)
        if known is None or _clock_and_count(known) < _clock_and_count(shard):
            shards[owner] = shard
    return b"".join(sorted(shards.values()))


def shards_of(value: bytes) -> dict[bytes, bytes]:
    """A value's shards by (node, incarnation).

    Of several with one name the newest keeps it, as in the merge of an older node. Each other is named by its content.
    """
    starts = range(0, len(value), SHARD_BYTES)
    shards = {value[at : at + _OWNER_BYTES]: value[at : at + SHARD_BYTES] for at in starts}
    if len(shards) * SHARD_BYTES < len(value):
        for at in starts:
            shard = value[at : at + SHARD_BYTES]
            if shards[shard[:_OWNER_BYTES]] != shard:
                shard = _name(shard, 0, b"displaced shard") + shard[16:]
                shards[shard[:_OWNER_BYTES]] = shard
    return shards


def value_of_shards(shards: list[bytes]) -> bytes:
    """The value that has each of these shards once, under a name of its own."""
    return b"".join(sorted(shards_of(b"".join(sorted(shards))).values()))


def owned_by(shard: bytes, owner: bytes) -> bytes:
    """The shard under another (node, incarnation)."""
    return owner + shard[_OWNER_BYTES:]


def owner_in(host_id: bytes, table_incarnation: int) -> bytes:
    """The 16 bytes under which a node counts in a table."""
    return _name(host_id, table_incarnation, b"counting node")


def lasting_name(owner: bytes, table_incarnation: int) -> bytes:
    """The (node, incarnation) that a shard of this table has in others. Older releases give it the same."""
    if owner[_VERSION_AT] >> 4 == _LASTING_VERSION:
        return owner
    return _name(owner, table_incarnation, b"restored shard") + owner[16:]


def with_lasting_names(value: bytes, table_incarnation: int) -> bytes:
    """A value of this table, as other tables get it."""
    shards = shards_of(value).items()
    return value_of_shards(
        [owned_by(shard, lasting_name(owner, table_incarnation)) for owner, shard in shards]
    )


def _name(seed: bytes, salt: int, purpose: bytes) -> bytes:
    name = hashlib.blake2b(seed, digest_size=16, salt=salt.to_bytes(4, "big"), person=purpose).digest()
    version = _LASTING_VERSION << 4 | name[_VERSION_AT] & 0x0F
    return name[:_VERSION_AT] + bytes([version]) + name[_VERSION_AT + 1 :]


def surviving(value: bytes, deleted: int) -> bytes:
    """Return the shards that were incremented after a deletion with this timestamp; empty if there are none."""
    kept = [
        value[at : at + SHARD_BYTES]
        for at in range(0, len(value), SHARD_BYTES)
        if _LONG.unpack_from(value, at + 20)[0] > deleted
    ]
    return value if len(kept) * SHARD_BYTES == len(value) else b"".join(kept)


def _wrap(count: int) -> int:
    """Wrap a count into a signed 64-bit number."""
    count &= _COUNT_MASK
    return count - (1 << 64) if count & _COUNT_SIGN else count
