"""Gossips a node's version, free disk space, memory use, whether it is compiled, and the bytes left of its move.

The daemon measures them and calls ``tell``, so a simulated node reports nothing. Every change spreads to every node, so
a size is updated only when it has changed by a fraction of itself and by several megabytes: an idle ring gossips none.
"""

from __future__ import annotations

from typing import Final

from ourodb import __version__, is_compiled
from ourodb.cluster.gossip.state import (
    BYTES_LEFT,
    COMPILED,
    DISK_FREE_BYTES,
    MEMORY_BYTES,
    VERSION,
    NodeState,
    Value,
)
from ourodb.node.member import Member

NEWS_PARTS: Final = {DISK_FREE_BYTES: 64, MEMORY_BYTES: 8}
"""A size is updated when it changes by more than one part in this many. Memory swings with each memtable flush."""
NEWS_BYTES_MIN: Final = 8 << 20


def tell(node: Member, disk_free_bytes: int, memory_bytes: int | None) -> None:
    """Put the values that have changed enough into this node's gossip state.

    Args:
        memory_bytes: the process's resident memory; None if the system doesn't report it.
    """
    gossip = node.gossip
    gossiped = vitals_of(gossip.states.get(node.peers.me))
    news = {
        name: value
        for name, value in ((DISK_FREE_BYTES, disk_free_bytes), (MEMORY_BYTES, memory_bytes))
        if value is not None and _is_news(gossiped[name], value, NEWS_PARTS[name])
    }
    left = node.stream_receiver.bytes_left() or 0
    if left != gossip.state_of(node.peers.me).number(BYTES_LEFT):
        news[BYTES_LEFT] = left
    gossip.update(**{VERSION: __version__}, **{COMPILED: int(is_compiled())}, **news)


def _is_news(gossiped: Value | None, value: int, parts: int) -> bool:
    return not isinstance(gossiped, int) or abs(value - gossiped) > max(gossiped // parts, NEWS_BYTES_MIN)


def vitals_of(state: NodeState | None) -> dict[str, Value | None]:
    """Return a node's last gossiped values under their names in ``GET /status``; None for missing ones."""
    fields = {} if state is None else state.fields
    return {
        name: fields[name][1] if name in fields else None for name in (VERSION, DISK_FREE_BYTES, MEMORY_BYTES)
    } | {"is_compiled": bool(fields[COMPILED][1]) if COMPILED in fields else None}
