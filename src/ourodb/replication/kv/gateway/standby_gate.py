"""Refuses the requests with which a client would change a standby cluster's data. See docs/internals/standby.md.

The extension refuses writing statements first, with PostgreSQL's own messages. But it has many other ways to the store,
and a single stray commit would make the standby differ from its primary for good. So the gateway decides by the verb.
The gateway's own commits, as of the cleaner, belong to no session and don't come here.
"""

from __future__ import annotations

from typing import Final

from ourodb.replication.kv.gateway.requests import Refused, Request
from ourodb.replication.kv.messages import protocol

REFUSAL: Final = "cannot write to a standby cluster"


def check_only_reads(request: Request) -> None:
    """Raise ``Refused`` if the request could write, or could make the replayer wait for a key."""
    if _writes(request):
        raise Refused(REFUSAL, protocol.READ_ONLY)


def _writes(request: Request) -> bool:
    """A starting server still takes its number, under a key that the replayer leaves alone."""
    verb = request.verb
    if verb == protocol.LOCK:
        return request.cells() != [protocol.SERVERS_KEY]
    if verb == protocol.COMMIT:
        return request.count > 0 or request.cells()[::2] not in ([], [protocol.SERVERS_KEY])
    if verb == protocol.FLUSH:
        return not request.flags & protocol.NO_WAIT
    if verb == protocol.SHARDS:
        return request.mode not in (protocol.SHOW, protocol.BORDERS)
    if verb == protocol.COUNT:
        return _takes_numbers(request.cells())
    if verb == protocol.END_XID:
        return bool(request.cells())
    return verb in (protocol.LOAD, protocol.BEGIN_XID)


def _takes_numbers(cells: list[bytes | None]) -> bool:
    counting = cells[-1] if cells else None
    if counting is None or len(counting) != protocol.COUNTING.size:
        return True
    _, _, _, _, wanted, _, _ = protocol.COUNTING.unpack(counting)
    return bool(wanted > 0)
