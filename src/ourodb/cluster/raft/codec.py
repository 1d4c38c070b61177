"""Encodes the ``messages``, and checks those that arrive."""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.cluster.raft.messages import Append, EntryKind, InstallSnapshot, Message
from ourodb.errors import ProtocolError

_encoder: Final = msgspec.msgpack.Encoder()
_decoder: Final = msgspec.msgpack.Decoder(Message)
_voters_decoder: Final = msgspec.msgpack.Decoder(tuple[Annotated[int, msgspec.Meta(ge=1, le=1 << 62)], ...])


def is_ordered(message: Message) -> bool:
    """Whether a message should overtake no earlier one of this kind. If it does, the leader resends entries in vain."""
    if isinstance(message, Append):
        return message.attempt is not msgspec.UNSET
    return isinstance(message, InstallSnapshot)


def encode_message(message: Message) -> bytes:
    """Encode a message, in at most ``RAFT_MESSAGE_BYTES_MAX``."""
    encoded = _encoder.encode(message)
    assert len(encoded) <= limits.RAFT_MESSAGE_BYTES_MAX
    return encoded


def decode_message(data: bytes) -> Message:
    """Decode and check untrusted bytes; the inverse of ``encode_message``.

    Raises:
        ProtocolError: the bytes are no message, or one that no machine sends.
    """
    if len(data) > limits.RAFT_MESSAGE_BYTES_MAX:
        raise _malformed(f"it has {len(data)} bytes")
    try:
        message: Message = _decoder.decode(data)
    except (msgspec.MsgspecError, RecursionError) as error:
        raise _malformed(str(error)) from error
    if isinstance(message, Append):
        _check_append(message)
    elif isinstance(message, InstallSnapshot):
        _check_snapshot(message)
    return message


def encode_voters(voters: tuple[NodeId, ...]) -> bytes:
    """Payload of a VOTERS entry."""
    assert _are_voters(voters), voters
    return _encoder.encode(voters)


def decode_voters(payload: bytes) -> tuple[NodeId, ...]:
    """Inverse of ``encode_voters``.

    Raises:
        ProtocolError: the bytes aren't the voters of any group.
    """
    try:
        voters = tuple(map(NodeId, _voters_decoder.decode(payload)))
    except msgspec.MsgspecError as error:
        raise _malformed(f"its voters can't be read: {error}") from error
    if not _are_voters(voters):
        raise _malformed(f"{voters} can't be the voters of a group")
    return voters


def _are_voters(voters: tuple[NodeId, ...]) -> bool:
    return 0 < len(voters) <= limits.RAFT_VOTERS_MAX and len(set(voters)) == len(voters) and min(voters) > 0


def _check_append(message: Append) -> None:
    index, term = message.prev_index, message.prev_term
    for entry in message.entries:
        if entry.index != index + 1:
            raise _malformed("its entries leave gaps")
        if entry.term < term:
            raise _malformed("its entries' terms go back")
        index, term = entry.index, entry.term
        if len(entry.payload) > limits.RAFT_ENTRY_BYTES_MAX:
            raise _malformed(f"entry {entry.index} has {len(entry.payload)} bytes")
        if entry.kind is EntryKind.VOTERS:
            decode_voters(entry.payload)
    if message.term < term:
        raise _malformed("its entries' terms go back")


def _check_snapshot(message: InstallSnapshot) -> None:
    snapshot = message.snapshot
    if not _are_voters(snapshot.voters):
        raise _malformed(f"{snapshot.voters} can't be the voters of a group")
    if snapshot.index == 0 or snapshot.term > message.term:
        raise _malformed("its snapshot is of no entry")
    if len(snapshot.data) > limits.RAFT_SNAPSHOT_BYTES_MAX:
        raise _malformed(f"its snapshot has {len(snapshot.data)} bytes")


def _malformed(why: str) -> ProtocolError:
    return ProtocolError(f"Not a message of consensus: {why}")
