"""Tells a client why its request has failed.

A failure has a message, a *detail* with the nodes and ranges concerned, and a *cause* by which the node counts it
(``ranges.replica.transaction_events``). The node that knows the cause puts it into the reply (``steps.failure``).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from ourodb.base import limits
from ourodb.replication.kv.gateway.step_sender import ReplyToClient
from ourodb.replication.kv.gateway.timeouts import NO_LEADER, SLOW_LEADER
from ourodb.replication.kv.messages import protocol, steps
from ourodb.replication.kv.messages.protocol import ClientStatus
from ourodb.replication.kv.messages.steps import Reply, StepStatus
from ourodb.replication.ranges.client.requests import RangeClient
from ourodb.replication.ranges.replica import transaction_events as causes

_NO_ROOM: Final = "a node has no room for more row locks; lock fewer rows"
_STILL_APPLIED: Final = "an earlier commit of the same rows is still being applied; try again"
_HELD: Final = "another transaction holds a key that the commit writes; try again"
_UNSERIALIZABLE: Final = "could not serialize access due to read/write dependencies among transactions"

_FAILURES: Final[dict[StepStatus, tuple[ClientStatus, str, str]]] = {
    steps.AGAIN: (protocol.ABORTED, NO_LEADER, causes.NO_LEADER),
    steps.WAITING: (protocol.ABORTED, _STILL_APPLIED, causes.EARLIER_COMMIT),
    steps.STUCK: (protocol.ABORTED, _HELD, causes.KEY_HELD),
    steps.LOST: (protocol.ABORTED, "the transaction has lost a lock; try again", causes.LOST_EARLIER),
    steps.DEPOSED: (protocol.ABORTED, "this server is out of service; connect again", causes.SERVER_ENDED),
    steps.CROWDED: (protocol.TOO_LARGE, _NO_ROOM, causes.TOO_LARGE),
    steps.OUTDATED: (protocol.UNSERIALIZABLE, _UNSERIALIZABLE, causes.READ_CONFLICT),
    steps.DEADLOCKED: (protocol.DEADLOCK, "deadlock detected", causes.DEADLOCK),
    steps.FULL: (protocol.DISK_FULL, "", causes.DISK_FULL),
    steps.BROKEN: (protocol.FAILED, "", causes.OTHER),
}
"""By a reply's status: the client's status, the message, and the cause if the reply names none."""

_MESSAGES: Final = {
    causes.NO_ANSWER: SLOW_LEADER,
    causes.REFUSED: SLOW_LEADER,
    causes.CANCELLED: "the commit was given up, since its session was terminated",
}
"""The causes that have a message of their own."""

_CAUSES: Final = {
    protocol.ABORTED: causes.OTHER,
    protocol.HISTORY_GONE: causes.NO_HISTORY,
    protocol.TOO_LARGE: causes.TOO_LARGE,
    protocol.DISK_FULL: causes.DISK_FULL,
    protocol.FAILED: causes.OTHER,
    protocol.DEADLOCK: causes.DEADLOCK,
    protocol.UNSERIALIZABLE: causes.READ_CONFLICT,
}
"""The client's statuses that count as failures, each with its cause if the answer names none."""


def answer_failure(answer: ReplyToClient, reply: Reply) -> None:
    """Answer the client with the status, message, detail and cause that correspond to a leader's failed reply."""
    status, message, cause = _FAILURES[reply.status]
    named, detail = reply.explanation()
    cause = named or cause
    text = _MESSAGES.get(cause, message).encode() or reply.detail
    answer(status, 0, [text, detail.encode(), cause.encode()])


def answer_too_large(answer: ReplyToClient, keys_max: int) -> None:
    text = (
        f"a transaction may lock and write {keys_max:,} rows and index entries (--postgres-keys), and lock"
        f" {limits.OPEN_LOCKED_BYTES_MAX // limits.MIB} MiB of keys; use smaller transactions"
    )
    detail = b"This limit holds only for the rows of the catalog."
    answer(protocol.TOO_LARGE, 0, [text.encode(), detail, causes.TOO_LARGE.encode()])


def parts_of_failure(status: ClientStatus, cells: Sequence[bytes | None]) -> tuple[str, str, str]:
    """Decode the cells of a failed answer into its message, its detail, and the cause under which it is counted."""
    message, detail, cause = [(cell or b"").decode(errors="replace") for cell in [*cells, b"", b""][:3]]
    return message, detail, cause or _CAUSES[status]


def note_failure(client: RangeClient, status: ClientStatus, cells: Sequence[bytes | None]) -> None:
    """Count and log an answer to a client, if it is a failure."""
    if status in _CAUSES:
        message, detail, cause = parts_of_failure(status, cells)
        now_ms = client.peers.now_ms()
        client.range_store.events.failures.note(cause, now_ms, error=message, detail=detail)
