"""The admin API for the ranges of keyspaces with leaders: report them, change a leader, move a replica, split, merge.

It serves ``ouro ranges``, ``lead``, ``move``, ``split`` and ``merge``, and returns plain data.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any, Final

from ourodb.base.ports import NodeId
from ourodb.base.time_slices import SlicedWork
from ourodb.cluster.gossip.state import UNEQUAL
from ourodb.cluster.metadata.commands import LeadRange, SplitRange
from ourodb.cluster.metadata.ranges import can_hand_on, lingering, move_of_copy
from ourodb.cluster.metadata.submissions import Applied
from ourodb.cluster.topology.ranges import Range
from ourodb.cql.schema.model import KEY, Keyspace
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.cql.types.base import CqlType
from ourodb.cql.types.murmur3 import TOKEN_MAX, TOKEN_MIN
from ourodb.cql.types.text import BLOB, BlobType
from ourodb.errors import InvalidRequest, OuroError
from ourodb.node.member import Member
from ourodb.replication.consistency import quorum
from ourodb.replication.kv.messages.protocol import SPACE_BYTES
from ourodb.replication.ranges.placement.flushed_sizes import flushed_in
from ourodb.replication.ranges.placement.range_merge import Progress
from ourodb.replication.ranges.placement.split_point import key_type, middle
from ourodb.replication.ranges.replica.census import CopyState, States, take_census
from ourodb.server.admin import bodies
from ourodb.server.admin.answers import OnAnswer, carry_out, no_keyspace
from ourodb.server.admin.down_nodes import may_be_cut_off
from ourodb.server.admin.locations import Locations, warnings_of_locations
from ourodb.storage.tokens import bound_of, token_of

TAKES_OVER_MS_MAX: Final = 8_000
"""How long ``lead`` waits for the chosen replica to become the leader."""
WATCH_MS: Final = 50


def ranges_report(node: Member, asked: bodies.Ranges, done: OnAnswer) -> None:
    """Report the ranges of one keyspace with leaders, or of all."""
    view, number = node.view, asked.range
    name = asked.keyspace
    if name is not None:
        keyspace = view.schema.keyspaces.get(name)
        if keyspace is None:
            raise no_keyspace(name, view.schema.keyspaces)
        if not keyspace.has_leaders:
            raise InvalidRequest(f"keyspace {name} lies on the ring and has no leaders; see ouro ring {name}")
    ranges = [
        one for one in view.ranges.values() if name in (None, one.keyspace) and number in (None, one.id)
    ]
    ranges.sort(key=lambda one: (one.keyspace, one.start))
    me = node.peers.me
    others = sorted({holder for one in ranges for holder in one.holders} - {me})
    if not asked.sizes:
        others = sorted(view.members.keys() - {me})
    are_measured = asked.sizes and number is None

    def mine(states: Sequence[CopyState]) -> None:
        def theirs(peers_states: States) -> None:
            done(_report(node, ranges, {**peers_states, me: states}))

        take_census(node.peers, others, theirs, are_measured=are_measured)

    node.range_store.states(mine, are_measured=are_measured)


def _report(node: Member, ranges: Sequence[Range], states: States) -> dict[str, Any]:
    view, up = node.view, node.peers.up
    by_range: dict[int, dict[NodeId, CopyState]] = {one.id: {} for one in ranges}
    for holder, reported in states.items():
        for state in reported or ():
            if state.range in by_range:
                by_range[state.range][holder] = state
    locations = Locations(node)
    return {
        "ranges": [_range(node, one, by_range[one.id], locations) for one in ranges],
        "keyspaces": {
            name: {"by": "key" if _key_type(keyspace) else "hash", "key": _key_type(keyspace) or None}
            for name, keyspace in sorted(view.schema.keyspaces.items())
            if any(one.keyspace == name for one in ranges)
        },
        "nodes": {
            str(id): {
                "cql": f"{member.native[0]}:{member.native[1]}",
                "data_center": member.data_center,
                "up": bool(up.get(id)),
                "has_answered": states.get(id) is not None if id in states else None,
            }
            for id, member in view.members.items()
        },
    }


def _range(
    node: Member, one: Range, states: Mapping[NodeId, CopyState], locations: Locations
) -> dict[str, Any]:
    keyspace = node.view.schema.keyspaces.get(one.keyspace)
    leading = [state for holder, state in states.items() if state.leader == holder and holder in one.holders]
    state = max(leading, key=lambda state: state.term, default=None)
    # Without a leader's report, the fullest replica gives the range's size.
    sized = [state] if state is not None else list(states.values())
    begin, end = bounds_of(one, keyspace)
    unequal = {node for each in states.values() for node in each.unequal}
    return {
        "id": one.id,
        "keyspace": one.keyspace,
        "from": begin,
        "before": end,
        "keys": max((each.keys for each in sized if each.keys is not None), default=None),
        "bytes": max((each.bytes for each in sized if each.bytes is not None), default=None),
        "requests_per_s": None if state is None else state.per_second,
        "leader": None if state is None else state.leader,
        "voters": None if state is None else list(state.voters),
        "should_lead": one.final_replicas[0],
        "location": locations.report(one, None if state is None else state.leader),
        "moves_to": list(one.target_replicas) or None,
        "merges_when_cold": one.is_automatic,
        "is_sealed": bool(one.sealed),
        "why_not_led": None if state is not None else _why_not_led(node, one, states),
        "copies": [
            {
                "node": holder,
                "is_up": bool(node.peers.up.get(holder)),
                "applied": states[holder].applied if holder in states else None,
                "behind": max(state.applied - states[holder].applied, 0)
                if state is not None and holder in states
                else None,
                "has_leader": holder in states and bool(states[holder].leader),
                "differed": holder in unequal,
            }
            for holder in one.holders
        ],
    }


def _why_not_led(node: Member, one: Range, states: Mapping[NodeId, CopyState]) -> str:
    down = _down(node, one)
    if len(one.nodes) - len(down) < quorum(len(one.nodes)):
        return f"{_named(down)} down, and most replicas are needed"
    silent = [holder for holder in one.nodes if holder not in states and holder not in down]
    if silent:
        return f"unknown: {_named(silent)} up, but hasn't answered"
    return "its replicas are electing a leader"


def warnings_of_ranges(node: Member) -> list[str]:
    """Return warnings about ranges without a leader or in the wrong place, from this node's own knowledge."""
    view = node.view
    ranges = Counter(one.keyspace for one in view.ranges.values())
    unled: Counter[tuple[str, tuple[NodeId, ...]]] = Counter()
    for one in view.ranges.values():
        down = _down(node, one)
        # A copy that is still being made hears of its leader when it is whole.
        replica = node.range_store.replicas.get(one.id) if node.peers.me in one.nodes else None
        if len(one.nodes) - len(down) < quorum(len(one.nodes)):
            unled[one.keyspace, down] += 1
        elif replica is not None and not replica.leader:
            unled[one.keyspace, ()] += 1
    found = []
    for (keyspace, down), count in unled.items():
        why = (
            f"{_named(down)} down, and most replicas are needed; nothing can be written there"
            if down
            else "their replicas are electing one"
        )
        if down and not may_be_cut_off(node):
            why += f". If gone for good: ouro remove {' '.join(map(str, down))}"
        found.append(f"keyspace {keyspace}: {count} of {ranges[keyspace]} ranges without a leader: {why}")
    found += [
        f"range {number} takes no requests until the metadata log ends its merge: start most of the log's voters, or"
        " mend the links to them"
        for number in node.range_store.seals.overdue
    ]
    live = [id for id, is_up in node.peers.up.items() if is_up]
    # Ranges that have a majority, like those of a cancelled newcomer, leave a member by themselves.
    given_up = [id for id in lingering(view) if id not in live and not can_hand_on(view, id, live)]
    if given_up and not may_be_cut_off(node):
        found.append(
            f"{_named(tuple(given_up))} given up, but still needed for ranges with leaders: start what has its data, or"
            f" go on with the replicas that are left (ouro remove {' '.join(map(str, given_up))} --force)"
        )
    return found + warnings_of_locations(node)


def warnings_of_unequal_copies(node: Member) -> list[str]:
    """Return warnings about replicas that any node's scrub found to differ in the last day."""
    found: Counter[int] = Counter()
    for id in node.view.members:
        state = node.gossip.states.get(id)
        for word in () if state is None else state.text(UNEQUAL).split():
            holder, _, count = word.partition(":")
            if holder.isdecimal() and count.isdecimal():
                found[int(holder)] += int(count)
    return [
        f"node {holder} had other rows than most replicas of {_count(count)}, and fetches them anew: its disk may be"
        " failing"
        if holder
        else f"the replicas of {_count(count)} have different rows, and no majority has the same (ouro ranges)"
        for holder, count in sorted(found.items())
    ]


def _count(ranges: int) -> str:
    return "1 range" if ranges == 1 else f"{ranges} ranges"


def _down(node: Member, one: Range) -> tuple[NodeId, ...]:
    return tuple(sorted(holder for holder in one.nodes if not node.peers.up.get(holder)))


def _named(nodes: Sequence[NodeId]) -> str:
    """Return "node 1 is" or "nodes 1 and 2 are"."""
    if len(nodes) == 1:
        return f"node {nodes[0]} is"
    return f"nodes {', '.join(map(str, nodes[:-1]))} and {nodes[-1]} are"


def _key_type(keyspace: Keyspace) -> str:
    """Return the type of the column that orders the keyspace's rows; empty if it is sharded by hash."""
    sharding = keyspace.sharding
    return sharding.key if sharding is not None and sharding.by == KEY else ""


def bounds_of(one: Range, keyspace: Keyspace | None) -> tuple[str | None, str | None]:
    """Return a range's inclusive start and exclusive end as CQL tokens or keys; None for an open end."""
    type_ = None if keyspace is None else key_type(keyspace)

    def text(bound: bytes | None) -> str | None:
        if not bound:
            return None
        if one.keyspace == POSTGRES_KEYSPACE:
            return space_text(bound)
        return str(token_of(bound)) if type_ is None else type_.literal(type_.decode_ordered(bound, 0)[0])

    return text(one.start), text(one.end)


def space_text(position: bytes) -> str:
    """Show only the space of a key of PostgreSQL's keyspace: the rest has the values of a row."""
    key = BLOB.decode_ordered(position, 0)[0]
    return f"0x{key[:SPACE_BYTES].hex()}{'...' if len(key) > SPACE_BYTES else ''}"


def lead(node: Member, asked: bodies.Lead, done: OnAnswer) -> None:
    """Make another replica the leader of a range, and wait until it leads."""
    number, successor = asked.range, asked.node
    view = node.view
    if successor not in view.members:
        raise InvalidRequest(f"there is no node {successor}; ouro status shows them")
    if not node.peers.up.get(successor):
        raise InvalidRequest(f"node {successor} is down, and can't lead")

    def watch(_: Applied) -> None:
        _watch(node, number, successor, node.peers.now_ms() + TAKES_OVER_MS_MAX, done)

    carry_out(node, LeadRange(number, successor), done, watch)


def move(node: Member, asked: bodies.Move, done: OnAnswer) -> None:
    """Move a range's replica to another node; ``done`` is called when the move has started."""
    number, giver, receiver = asked.range, asked.source, asked.to
    command = move_of_copy(node.view, number, giver, receiver)
    if not node.peers.up.get(receiver):
        raise InvalidRequest(f"node {receiver} is down, and can't get a replica")
    found = node.view.ranges[number]
    down = _down(node, found)
    if len(found.nodes) - len(down) < quorum(len(found.nodes)):
        raise InvalidRequest(
            f"{_named(down)} down, and most replicas of range {number} have to agree on a move"
        )
    carry_out(node, command, done, lambda _: done({"range": number, "from": giver, "to": receiver}))


def split(node: Member, asked: bodies.Split, done: OnAnswer) -> None:
    """Split a range in two; ``done`` gets the new range's number."""
    number, at = asked.range, asked.at
    found = node.view.ranges.get(number)
    if found is None:
        raise InvalidRequest(f"there is no range {number}; ouro ranges shows them")
    keyspace = node.view.schema.keyspaces[found.keyspace]

    def cut(bound: bytes) -> None:
        def tell(applied: Applied) -> None:
            for one in applied.view.ranges.values():
                if one.start == bound and number in (one.parent, one.id):
                    done({"range": number, "new": one.id, "at": bounds_of(one, keyspace)[0]})
                    return
            done(InvalidRequest(f"range {number} was split, but the new range is merged or dropped already"))

        carry_out(node, SplitRange(number, bound), done, tell)

    def cut_in_the_middle() -> SlicedWork[None]:
        flushed = flushed_in(node.range_store.replicas.get(number))
        bound, _ = yield from middle(node.ports.store, keyspace, found, flushed)
        if bound is None:
            done(InvalidRequest(f"range {number} has too few partitions; --at says where to split it anyway"))
        else:
            cut(bound)

    if at is not None:
        try:
            cut(_bound_of(at, keyspace))
        except (ValueError, InvalidRequest) as error:
            raise InvalidRequest(f"the range can't be split at {at}: {error}") from error
    elif node.peers.me in found.nodes:
        node.replica.slicer.add(cut_in_the_middle(), lambda error: done(InvalidRequest(str(error))))
    else:
        holders = ", ".join(map(str, sorted(found.nodes)))
        raise InvalidRequest(f"only the range's replicas know its middle: ask node {holders}, or say --at")


def merge(node: Member, asked: bodies.Merge, done: OnAnswer) -> None:
    """Merge a range into the one before it. Without "is_merged" it first moves to that one's nodes: ask again then."""
    number = asked.range

    def tell(result: Progress | OuroError) -> None:
        done(result if isinstance(result, OuroError) else {"range": number, **result._asdict()})

    node.range_store.auto_merge.merge(number, tell)


def _bound_of(text: str, keyspace: Keyspace) -> bytes:
    """Raises ValueError or InvalidRequest if the text is no token, or no key of this keyspace."""
    type_ = key_type(keyspace)
    if type_ is None:
        try:
            token = int(text)
        except ValueError:
            raise ValueError("a token is a whole number") from None
        if not TOKEN_MIN <= token <= TOKEN_MAX:
            raise ValueError(f"tokens are from {TOKEN_MIN} to {TOKEN_MAX}")
        bound = bound_of(token - 1)
        if bound is None:
            raise ValueError("nothing comes after it")
        return bound
    return type_.encode_ordered(printed_value(type_, text))


def printed_value(type_: CqlType, text: str) -> bytes:
    """Parse a key's value, bare or as reports print it: in quotes, or with 0x. Raises as ``CqlType.parse``."""
    if isinstance(type_, BlobType) and text[:2].lower() == "0x":
        text = text[2:].removesuffix("...")
    elif re.fullmatch("'(?:[^']|'')*'", text):
        text = text[1:-1].replace("''", "'")
    return type_.parse(text)


def _watch(node: Member, number: int, successor: NodeId, until_ms: int, done: OnAnswer) -> None:
    """Poll until ``successor`` leads the range or the deadline passes, then respond."""

    def on_states(states: Sequence[CopyState]) -> None:
        leads = any(state.range == number and state.leader == successor for state in states)
        if leads or node.peers.now_ms() > until_ms:
            done({"range": number, "node": successor, "leads": leads})
        else:
            node.ports.scheduler.after(WATCH_MS, lambda: _watch(node, number, successor, until_ms, done))

    if successor == node.peers.me:
        node.range_store.states(on_states, are_measured=False)
    else:
        take_census(node.peers, [successor], lambda states: on_states(states[successor] or ()))
