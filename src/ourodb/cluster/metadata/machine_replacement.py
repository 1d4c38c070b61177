"""Admits a new machine in the place of a dead one, whatever their names, addresses and numbers of processes.

Each process of the newcomer asks to join by itself, and tells the addresses of all. The member that is asked collects
their requests (``Arrivals``), and then submits one ``ReplaceMachine``. So the log never holds half a replacement.
Newcomers ask all seeds in turn, and several members may do this at once: each derives the next command from its view
alone, and a repeated command has no effect.

The dead machine is the one that ``--replace`` names, or that had one of the newcomer's addresses. It is all members of
that host. If some of them are up, the host name doesn't mark what has failed, and only the named members are replaced.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from msgspec import structs

from ourodb.base import limits
from ourodb.base.ports import Address, NodeId
from ourodb.cluster.metadata.commands import (
    Command,
    ForceRanges,
    NewMember,
    ReplaceMachine,
)
from ourodb.cluster.metadata.departure import cancellation
from ourodb.cluster.metadata.evolution import carry_out
from ourodb.cluster.metadata.messages import Join
from ourodb.cluster.metadata.move_rules import pending_for
from ourodb.cluster.metadata.readmission import Obstacle, address_text, former_self, loss_of, release_of
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.topology.model import Member
from ourodb.errors import InvalidRequest

IsUp = Callable[[NodeId], bool]


class Arrivals:
    """The recent requests of new machines' processes, by their peer addresses."""

    def __init__(self) -> None:
        self._asked: dict[Address, tuple[Join, int]] = {}

    def complete(self, view: ClusterView, join: Join, is_up: IsUp, now_ms: int) -> list[NewMember] | None:
        """Note a request. Return the machine's processes that have asked, or None while one is unaccounted for."""
        self._asked = {
            peer: asked for peer, asked in self._asked.items() if now_ms - asked[1] < limits.JOIN_MS_MAX
        }
        self._asked[join.member.peer] = join, now_ms
        running = {member.peer for node, member in view.members.items() if is_up(node)}
        # An earlier machine at these addresses may have asked, too, and died.
        asked = {peer: one.member for peer, (one, _) in self._asked.items() if one.start == join.start}
        if any(peer not in asked and peer not in running for peer in join.cores):
            return None
        return [asked[peer] for peer in sorted(asked)]


def with_number(view: ClusterView, join: Join, is_up: IsUp) -> Join | Obstacle:
    """The request with the id of a member to replace, or with none if this node's machine has replaced it already.

    Raises:
        InvalidRequest: the name fits no dead machine.
    """
    new, name = join.member, join.replaces_name
    if view.member_of_host(new.host_id) is not None:
        return join
    fitting = [one for one in view.members.values() if _is_named(one, name or str(new.replaces))]
    named = [one for one in fitting if one.tokens]
    has_siblings = any(one.peer in join.cores and is_up(one.id) for one in view.members.values())
    if (not named and has_siblings) or (not join.cores and _went_with_its_machine(view, new)):
        return structs.replace(join, member=structs.replace(new, replaces=0))
    if not named and pending_for(view, [one.id for one in fitting]) and (name or not former_self(view, new)):
        # A newcomer that has died late in its move still becomes a member. Others may have seen that happen already,
        # and admit this machine, so a refusal from here would stop half of its processes.
        return Obstacle(f"node {fitting[0].id}, which this one is to replace, is still joining")
    if not name:
        return join
    if not named:
        raise InvalidRequest(f"there is no node or machine {name} to replace; ouro status shows all")
    if len({one.host for one in named}) > 1:
        raise InvalidRequest(f"several machines are at {name}; give --replace a host name or a node's number")
    # A member that is up gets the request refused.
    chosen = max(named, key=lambda one: (is_up(one.id), one.peer == new.peer))
    return structs.replace(join, member=structs.replace(new, replaces=chosen.id))


def _is_named(member: Member, name: str) -> bool:
    return name in (
        str(member.id),
        member.host,
        member.peer[0],
        address_text(member.peer),
        address_text(member.native),
    )


def _went_with_its_machine(view: ClusterView, new: NewMember) -> bool:
    """Whether another process of this host has replaced the whole machine of the member that this one names.

    An operator who starts a machine's processes by hand gives each its own ``--replace``. The first takes the place of
    all, so the others simply join.
    """
    pending = pending_for(view, [NodeId(new.replaces)])
    groups = [({wish.node for wish in pending}, {wish.replaces for wish in pending})]
    groups += [({*one.nodes} - {*one.replaced}, {*one.replaced}) for one in view.operations if one.is_done]
    return bool(new.replaces) and any(
        new.replaces in gone
        and len(gone) > len(newcomers)
        and any(one.id in newcomers and one.host == new.host for one in view.members.values())
        for newcomers, gone in groups
    )


def is_of_machine(view: ClusterView, join: Join, is_up: IsUp) -> bool:
    """Whether a request may concern other members than the one that it names."""
    new = join.member
    if join.is_one_core or view.member_of_host(new.host_id) is not None:
        return False
    named, former = view.members.get(NodeId(new.replaces)), former_self(view, new)
    if named is not None and former is not None and not former.tokens:
        # An earlier successor has this address. The dead machine behind it is the one to replace.
        return True
    return bool(join.cores) or (named is not None and len(_dead_machine(view, [named], is_up)) > 1)


def _dead_machine(view: ClusterView, named: Sequence[Member], is_up: IsUp) -> list[Member]:
    """The members with tokens that have failed together with the first of these."""
    of_host = [one for one in view.members.values() if one.tokens and one.host == named[0].host]
    return [one for one in of_host if one in named] if any(is_up(one.id) for one in of_host) else of_host


def next_step_of_machine(
    view: ClusterView, processes: Sequence[NewMember], is_up: IsUp, wall_ms: int, *, is_forced: bool
) -> Command | Obstacle | None:
    """The next command for a new machine; None if its processes are members, or have nothing to replace.

    Raises:
        RequestError: the machine can't replace the dead one.
    """
    fresh = [new for new in processes if view.member_of_host(new.host_id) is None]
    admitted = [one.id for new in processes if (one := view.member_of_host(new.host_id)) is not None]
    formers = [one for new in fresh if (one := former_self(view, new)) is not None and one.id not in admitted]
    for former in formers:
        if is_up(former.id):
            return Obstacle(
                f"{address_text(former.peer)} is the address of node {former.id}, which seems to be up"
            )
        if not former.tokens and pending_for(view, [former.id]):
            # An earlier successor at this address has lost what it had copied.
            try:
                return cancellation(view, [former.id], wall_ms)
            except InvalidRequest as error:
                return Obstacle(f"node {former.id}, which had this address, is still joining: {error}")
    begun = pending_for(view, admitted)
    numbers = [
        *(wish.replaces for wish in begun),
        *(new.replaces for new in fresh),
        *(one.id for one in formers),
    ]
    named = [one for node in numbers if (one := view.members.get(NodeId(node))) is not None and one.tokens]
    if not named:
        if fresh and fresh[0].replaces and not admitted and fresh[0].replaces not in view.members:
            raise InvalidRequest(f"there is no node {fresh[0].replaces} to replace; ouro status shows all")
        return next((release_of(one) for one in formers if one.peer[1]), None)
    gone = [
        one for one in _dead_machine(view, named, is_up) if all(wish.replaces != one.id for wish in begun)
    ]
    if not fresh or not gone:
        return None
    if any(wish not in begun for wish in pending_for(view, [one.id for one in gone])):
        # No refusal: this member may lag, while another has seen the move cancelled, and admits the machine.
        return Obstacle(
            f"node {gone[0].id} is being removed or replaced already (ouro cancel {gone[0].id} ends that)"
        )
    if not is_forced and (refusal := loss_of(view, gone)):
        raise InvalidRequest(refusal)
    steps: list[Command] = [release_of(one) for one in dict.fromkeys(formers) if one.peer[1]]
    steps += _restarts_of_ranges(view, gone, is_up)
    steps.append(ReplaceMachine(tuple(fresh), tuple(one.id for one in gone)))
    # No member loses its address, and no range its rows, for a newcomer that is then refused.
    after = view
    for step in steps:
        after, _ = carry_out(after, step)
    return steps[0] if after is not view else None


def _restarts_of_ranges(view: ClusterView, gone: Sequence[Member], is_up: IsUp) -> list[Command]:
    """Ranges with leaders that only the dead machine held start empty on a live member."""
    ids = {one.id for one in gone}
    only = [one for one in view.ranges.values() if ids.issuperset(one.holders)]
    keeper = next((node for node, member in view.members.items() if member.tokens and is_up(node)), None)
    if not only or keeper is None:
        return []
    return [ForceRanges(tuple((one.id, one.generation, keeper) for one in only))]
