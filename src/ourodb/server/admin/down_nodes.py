"""Advises an operator on members that are down, with commands that the cluster would accept.

A node can't tell dead peers from its own broken network. While it reaches no majority of the voters it may be the one
that is cut off, and then advises no removal: the others may be serving clients.
"""

from __future__ import annotations

from collections.abc import Sequence

from ourodb.base.ports import NodeId
from ourodb.cluster.metadata.departure import departures
from ourodb.cluster.metadata.move_rules import pending_for
from ourodb.cluster.metadata.ranges import too_few_machines
from ourodb.errors import InvalidRequest
from ourodb.node.member import Member
from ourodb.replication.consistency import quorum


def may_be_cut_off(node: Member) -> bool:
    """Whether this node reaches no majority of the voters."""
    voters = node.view.voters
    return sum(bool(node.peers.up.get(voter)) for voter in voters) < quorum(len(voters))


def remedy_for_down(node: Member, down: Sequence[NodeId]) -> str:
    """Say what to do about these members; commands are in backquotes."""
    if may_be_cut_off(node):
        return (
            "This node may be the one that is cut off: run `ouro status` on another machine, and check this one's"
            " network. Start the nodes that are really down."
        )
    view, sentences = node.view, []
    busy = [id for id in down if pending_for(view, [id])]
    if others := [id for id in down if id not in busy]:
        it, it_is = ("it", "it is") if len(others) == 1 else ("them", "they are")
        sentences.append(
            f"Start {it} again: `ouro up` for a ring on one machine, else `ouro serve` as before. If {it_is} gone for"
            f" good{_way_out(node, others)}."
        )
    if busy:
        sentences.append(
            f"`ouro operations` shows how far the move is, and `ouro cancel {' '.join(map(str, busy))}` ends it."
        )
    return " ".join(sentences)


def _way_out(node: Member, dead: Sequence[NodeId]) -> str:
    """Advise a removal, or a replacement if the cluster can't spare these members."""
    view = node.view
    owners = [id for id in dead if view.members[id].tokens]
    try:
        departures(
            view, dead, [id for id, is_up in node.peers.up.items() if is_up], is_dead=True, is_forced=True
        )
        can_spare = not too_few_machines(view, owners)
    except InvalidRequest:
        can_spare = False
    if can_spare or not owners:
        return f": `ouro remove {' '.join(map(str, dead))}`"
    # Any node's number stands for its machine, even where machines share a host name.
    numbers = {view.members[id].host: id for id in reversed(owners)}.values()
    options = ", another with ".join(f"`--replace {id}`" for id in sorted(numbers))
    return f", start an empty machine in the same rack with {options}"
