"""Bodies of the requests and replies about the metadata log, msgpack maps to which fields can be added.

==============  ===================================================  ==================================================
verb            asks                                                 answers
==============  ===================================================  ==================================================
PROPOSE         append this proposal                                 when it is applied: ``Settled``; or who leads
PULL            the entries after mine                               ``Pulled``: entries, or a snapshot
AWAIT_EPOCH     tell when you have applied this, for good            ``AwaitEpoch`` again, once it is so
JOIN            make me a member                                     ``Joined``: the log to start from; or why not
==============  ===================================================  ==================================================

RAFT, which wants no reply, is in ``consensus``.
"""

from __future__ import annotations

from typing import Final, TypeVar
from uuid import UUID

import msgspec

from ourodb.base.ports import Address
from ourodb.cluster.metadata.commands import NewMember
from ourodb.cluster.raft.messages import Entry
from ourodb.errors import ProtocolError


class Propose(msgspec.Struct, frozen=True, omit_defaults=True):
    """Asks the leader to append an entry with this payload."""

    payload: bytes


class Settled(msgspec.Struct, frozen=True, omit_defaults=True):
    """The outcome of a proposal.

    Attributes:
        epoch, term: an entry by which the proposal was applied; 0 if it wasn't appended.
        refusal: encoded (``refusals``); empty if the command was carried out.
        leader: the node to ask instead; 0 if the sender doesn't know.
        may_be_in: the sender appended it, and then lost the leadership.
    """

    epoch: int = 0
    term: int = 0
    refusal: bytes = b""
    leader: int = 0
    may_be_in: bool = False


class Pull(msgspec.Struct, frozen=True, omit_defaults=True):
    """Asks for missed entries.

    Attributes:
        after, term: the last entry that the sender has applied.
        cluster_id, recoveries: from the sender's view.
    """

    after: int
    term: int
    cluster_id: UUID
    recoveries: int = 0


class Pulled(msgspec.Struct, frozen=True, omit_defaults=True):
    """The response to ``Pull``.

    Attributes:
        epoch: the sender's.
        leader: as far as the sender knows.
        snapshot: ``entries.encode_snapshot``, in place of entries.
    """

    epoch: int
    leader: int = 0
    entries: tuple[Entry, ...] = ()
    snapshot: bytes = b""


class AwaitEpoch(msgspec.Struct, frozen=True, omit_defaults=True):
    """Names a committed entry to wait for; as a response, the epoch that the sender has durably applied."""

    epoch: int
    term: int = 0


class Join(msgspec.Struct, frozen=True, omit_defaults=True):
    """Asks to become a member.

    Attributes:
        cluster_id: the expected cluster, if the node knows it.
        asks: the security that the node will require of its clients.
        is_forced: replace a dead member even if it was the only replica of some rows.
        cores: the peer addresses of all processes of a new machine that is to replace a dead one, if it has several.
        start: the same in the requests of these processes, and another at the machine's next start.
        is_one_core: the node replaces no more than one member, since the other processes of its machine have data.
        replaces_name: the dead machine's host name or address, or a node's number. ``member.replaces`` is then 0.
    """

    cluster_name: str
    member: NewMember
    cluster_id: UUID | None = None
    asks: str = ""
    is_forced: bool = False
    cores: tuple[Address, ...] = ()
    start: str = ""
    is_one_core: bool = False
    replaces_name: str = ""


class Joined(msgspec.Struct, frozen=True, omit_defaults=True):
    """The response to ``Join``.

    Attributes:
        snapshot: ``entries.encode_snapshot``; its view has the new member.
        refusal: why the node can't join with these settings.
        later: why it can't join at the moment.
        replaces: a dead member that the node could replace; 0: none.
    """

    snapshot: bytes = b""
    refusal: str = ""
    later: str = ""
    replaces: int = 0


Body = TypeVar("Body", Propose, Settled, Pull, Pulled, AwaitEpoch, Join, Joined)

encode_body: Final = msgspec.msgpack.Encoder().encode


def decode_body(kind: type[Body], body: bytes) -> Body:
    """The body of a message of this kind.

    Raises:
        ProtocolError: it isn't one.
    """
    try:
        return msgspec.msgpack.decode(body, type=kind)
    except (msgspec.MsgspecError, RecursionError) as error:
        raise ProtocolError(f"a body that can't be read ({kind.__name__}): {error}") from error
