"""Admits a machine that lost its disk and comes back at its old address.

For the cluster it is a new node, which gets a new id. But the dead member that the machine was still owns the rows and
the address. ``next_step`` returns the commands that have to precede the newcomer's ``AddMember``:

- the dead member releases its address (``UpdateMember`` with port 0); it keeps its tokens until the newcomer has
  streamed their rows;
- a member that owns nothing yet, because it died while it joined or replaced another, is removed;
- ranges with leaders whose only replica was the dead member restart empty (``ForceRanges``).

The newcomer has to name the member that it replaces, because an empty folder may also be the wrong folder, or an
unmounted disk; the refusal gives it the id. If the dead member was the only replica of some rows, ``loss`` says so, and
the operator needs ``--force``. A member that stays only for its ranges (``ranges.lingering``) has no tokens to take
over, and only releases its address.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

import msgspec

from ourodb.base.ports import Address, NodeId
from ourodb.cluster.metadata.commands import (
    AbortMove,
    AddMember,
    Command,
    ForceRanges,
    NewMember,
    RemoveMember,
    UpdateMember,
)
from ourodb.cluster.metadata.departure import cancellation
from ourodb.cluster.metadata.evolution import carry_out
from ourodb.cluster.metadata.healing import lost_with
from ourodb.cluster.metadata.ranges import holds_ranges, lingering
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.topology.model import Member
from ourodb.cluster.topology.moves import Stage


@dataclass(frozen=True, slots=True)
class Obstacle:
    """Why a newcomer can't be added as it asks.

    Attributes:
        replaces: the dead member that it could replace; 0: it has to wait.
    """

    text: str
    replaces: int = 0


def next_step(
    view: ClusterView, new: NewMember, is_up: Callable[[NodeId], bool], wall_ms: int
) -> Command | Obstacle:
    """The next command to submit for a joining node; the last one is its ``AddMember``.

    Args:
        new: has accepted the ``loss``, if there is one.
        is_up: the failure detector's verdict on a member.
        wall_ms: since 1970, for the history.
    Raises:
        RequestError: the node can't be a member.
    """
    step = _step_of_members(view, new, is_up, wall_ms)
    if not isinstance(step, AddMember):
        return step
    gone = NodeId(step.member.replaces)
    only = [one for one in view.ranges.values() if one.holders == (gone,)]
    # No range is forced for a newcomer that would be refused, or is a member already.
    if not only or is_up(gone) or carry_out(view, step)[0] is view:
        return step
    keeper = next((node for node, member in view.members.items() if member.tokens and is_up(node)), None)
    return step if keeper is None else ForceRanges(tuple((one.id, one.generation, keeper) for one in only))


def _step_of_members(
    view: ClusterView, new: NewMember, is_up: Callable[[NodeId], bool], wall_ms: int
) -> Command | Obstacle:
    given_up = lingering(view)
    command = AddMember(msgspec.structs.replace(new, replaces=0) if new.replaces in given_up else new)
    former = former_self(view, new)
    if former is None or is_up(former.id) or view.member_of_host(new.host_id) is not None:
        return command
    named = f"{address_text(new.peer)} is the address of node {former.id}, which is"
    move = view.move
    if not former.tokens and former.id not in given_up:
        if move is None or former.id not in move.tokens:
            if not holds_ranges(view, former.id):
                return RemoveMember(former.host_id)
            return cancellation(view, [former.id], wall_ms)
        if move.stage is Stage.COPYING:
            reason = f"node {former.id} has lost what it had copied"
            return AbortMove(move.id, reason, wall_ms, blamed=former.id)
    if (move is not None and former.id in move.tokens) or any(
        former.id in (wish.node, wish.replaces) for wish in view.wishes
    ):
        return Obstacle(f"{named} joining, leaving or being replaced at the moment")
    if new.replaces != former.id:
        return Obstacle(
            f"{named} down. If this is its machine, and its data are lost, let it take the place of node"
            f" {former.id}, and it gets its rows back from the others",
            former.id,
        )
    if new.peer != former.peer and new.native != former.native:
        return command
    moved = release_of(former)
    after, _ = carry_out(view, moved)
    # The member must not lose its address to a newcomer that is then refused.
    carry_out(after, command)
    return moved


def release_of(member: Member) -> UpdateMember:
    """The command by which a dead member gives up its addresses."""
    return UpdateMember(member.host_id, _without_port(member.peer), _without_port(member.native))


def loss(view: ClusterView, new: NewMember, is_up: Callable[[NodeId], bool]) -> str:
    """A refusal that names the rows lost if a newcomer replaces a dead member; empty if none are.

    Args:
        is_up: the failure detector's verdict on a member.
    """
    gone = view.members.get(NodeId(new.replaces)) or former_self(view, new)
    if gone is None or is_up(gone.id) or view.member_of_host(new.host_id) is not None:
        return ""
    if not gone.tokens and gone.id not in lingering(view):
        return ""
    return loss_of(view, [gone])


def loss_of(view: ClusterView, gone: Sequence[Member]) -> str:
    """A refusal that names the rows which only these dead members of one machine have; empty if there are none."""
    rows, first = lost_with(view, [one.id for one in gone])[0], gone[0]
    if not rows:
        return ""
    who = f"node {first.id}" if len(gone) == 1 else f"machine {first.host}"
    return (
        f"{who} ({address_text(first.peer)}) is down, and has the only copies of some rows of keyspace"
        f" {', '.join(rows)}: start it with its data, whose disk may only not be mounted; or give these rows up"
        f" for good, and let this node take its place: --replace {first.id} --force (for a ring of ouro up: ouro up"
        " --force)"
    )


def former_self(view: ClusterView, new: NewMember) -> Member | None:
    """The member that has a newcomer's address, or has released it to be replaced; None if there is none."""
    others = [member for member in view.members.values() if member.host_id != new.host_id]
    for member in others:
        if new.peer == member.peer or (new.native == member.native and new.native[1]):
            return member
    busy = {node for wish in view.wishes for node in (wish.node, wish.replaces)}
    busy |= set() if view.move is None else view.move.tokens.keys()
    left = [one for one in others if one.peer == _without_port(new.peer) and one.id not in busy]
    return next((member for member in left if member.id == new.replaces), left[0] if left else None)


def _without_port(address: Address) -> Address:
    return address[0], 0


def address_text(address: Address) -> str:
    return f"{address[0]}:{address[1]}"
