"""The admin API behind ``ouro status``, ``ouro ring``, ``ouro gossip`` and ``ouro metadata``.

Each report is plain data, built from what this node knows at the moment.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ourodb.base.ports import NodeId
from ourodb.cluster.gossip.state import BYTES_LEFT, COMPARED, COPYING, HINTS, LOAD_BYTES
from ourodb.cluster.metadata.move_driver import awaited_for
from ourodb.cluster.metadata.ranges import lingering
from ourodb.cluster.topology import model
from ourodb.cluster.topology.moves import HEAL, JOIN, REPLACE
from ourodb.cluster.topology.placement import Placement, TokenRange
from ourodb.cql.schema.keyspaces import LOCAL, SIMPLE
from ourodb.cql.schema.model import Keyspace, Replication, Table
from ourodb.cql.schema.names import POSTGRES_KEYSPACE, is_system_keyspace
from ourodb.cql.types.base import CqlType
from ourodb.errors import InvalidRequest, OuroError
from ourodb.node.member import Member
from ourodb.postgres.report import postgres_report
from ourodb.replication.consistency import quorum, replicas
from ourodb.replication.ring.streaming.receiver import Progress
from ourodb.server.admin import bodies
from ourodb.server.admin.answers import no_keyspace, no_table
from ourodb.server.admin.backups import backups_report
from ourodb.server.admin.change_log import with_log
from ourodb.server.admin.health import problems
from ourodb.server.admin.locations import locations_report
from ourodb.server.admin.ranges import printed_value, space_text
from ourodb.server.admin.standby import standby_report
from ourodb.server.admin.upgrade import warnings_of_upgrade
from ourodb.server.admin.vitals import vitals_of
from ourodb.storage.tokens import token_of

PRIMARY = Replication(SIMPLE, {"replication_factor": "1"})

ENTRIES_SHOWN = 20
"""How many metadata log entries a report lists."""


def status_report(node: Member, name: str | None = None) -> dict[str, Any]:
    """Return every member as this node sees it, and the warnings.

    Args:
        name: of a keyspace; ``owns`` is then the share of its rows that a member replicates, instead of the
            share of the ring for which the member is the primary.
    Raises:
        InvalidRequest: there is no such keyspace.
    """
    view = node.view
    placement = _placement(node, name)
    owned = dict.fromkeys(view.members, 0.0) | placement.ownership()
    found = problems(node, *warnings_of_keyspaces(node), of_upgrade=warnings_of_upgrade(node))
    return {
        "cluster_name": view.cluster_name,
        "cluster_id": str(view.cluster_id),
        "epoch": view.epoch,
        "host_id": str(node.identity.host_id),
        "address": f"{node.native[0]}:{node.native[1]}",
        "schema_version": str(view.schema.version),
        "leader": node.metadata.leader,
        "keyspace": name,
        "move": moves_report(node)["move"],
        "transactions": transactions_report(node),
        "building": node.processor.index_builds.report(view.schema),
        "backups": with_log(node, backups_report(node)),
        "standby": standby_report(node),
        **postgres_report(node),
        "locations": locations_report(node),
        "feeds": node.feeds.report(),
        "members": members_report(node, owned),
        "warnings": [text for texts, _ in found for text in texts],
    }


def members_report(node: Member, owned: Mapping[NodeId, float]) -> list[dict[str, Any]]:
    """Return every member as this node sees it.

    Args:
        owned: each member's share, 0 to 1, to report as ``owns``.
    """
    view, gossip = node.view, node.gossip
    members = []
    given_up = lingering(view)
    for id, member in view.members.items():
        state = gossip.states.get(id)
        skew = node.foundation.skews.offset(id)
        load_bytes = epoch = compared_s = hints_kept = None
        if id == node.peers.me:
            load_bytes, epoch = node.runtime.load_bytes(), view.epoch
            compared_s, hints_kept = node.repairs.compared_s, node.hints.total
        elif state is not None:
            load_bytes, epoch = state.number(LOAD_BYTES), state.epoch
            compared_s, hints_kept = state.number(COMPARED), state.number(HINTS)
        members.append(
            {
                **_named(member),
                "id": id,
                "host_id": str(member.host_id),
                "state": "UP" if node.peers.up.get(id) else "DOWN",
                "movement": HEAL if id in given_up else _movement(node, id),
                "lingers": id in given_up,
                "is_this_node": id == node.peers.me,
                "tokens": len(member.tokens),
                "owns": owned[id],
                "load_bytes": load_bytes,
                **vitals_of(state),
                "is_read_only": bool(node.ports.store.read_only)
                if id == node.peers.me
                else id in node.peers.full_disks,
                "epoch": epoch,
                "skew_ms": None if skew is None else skew.ahead_us / 1000,
                "compared_s": compared_s or None,
                "hints_waiting": node.hints.waiting(id),
                "hints_kept": hints_kept,
                "is_voter": id in view.voters,
                "is_leader": id == node.metadata.leader,
            }
        )
    return members


def transactions_report(node: Member) -> dict[str, Any]:
    """Return counts of the transactions that this node coordinates, and the contended partitions it leads."""
    counts = node.transactions.counts
    return {
        "under_way": node.transactions.under_way,
        "done": counts.done,
        "refused": counts.refused,
        "unknown": counts.unknown,
        "over_ranges": counts.over_ranges,
        "settled_later": node.recovery.settled,
        "waits": node.range_store.contention.waits,
        "waited_for": [
            {"keyspace": keyspace, "partition": _partition_text(node, keyspace, position), "waits": waits}
            for (keyspace, position), waits in node.range_store.contention.worst()
        ],
    }


def _partition_text(node: Member, name: str, position: bytes) -> str:
    """Format a partition key by the first table of the keyspace that can decode it; otherwise as hex."""
    if name == POSTGRES_KEYSPACE:
        return space_text(position)
    keyspace = node.view.schema.keyspaces.get(name)
    for table in () if keyspace is None else keyspace.tables.values():
        try:
            return node.rows.of(table).keys.partition_text(position)
        except ValueError, IndexError, OuroError:
            continue
    return position.hex()


def moves_report(node: Member) -> dict[str, Any]:
    """Return the running move, each receiving node's progress in it, and the waiting moves."""
    view = node.view
    move = view.move
    wishes = [
        {"node": wish.node, "kind": wish.kind, **({"keyspace": wish.keyspace} if wish.keyspace else {})}
        for wish in view.wishes
    ]
    live = [id for id, is_up in node.peers.up.items() if is_up]
    wishes += [
        {
            "node": wish.node,
            "kind": wish.kind,
            "keyspace": wish.keyspace,
            "waits_for": awaited_for(view, wish, live) or None,
        }
        for wish in view.put_off
    ]
    if move is None:
        return {"move": None, "wishes": wishes, "epoch": view.epoch}
    copying = {}
    for id in view.copying:
        state = node.gossip.states.get(id)
        progress = node.stream_receiver.progress
        if id != node.peers.me:
            found = None if state is None else Progress.of_text(state.text(COPYING))
            progress = found or Progress()
        is_over = id in move.copied
        copying[str(id)] = {
            "is_over": is_over,
            "ranges": progress.ranges,
            "ranges_done": progress.ranges if is_over else progress.ranges_done,
            "rows": progress.rows,
            "bytes": progress.bytes,
            "bytes_left": 0 if is_over else node.gossip.state_of(id).number(BYTES_LEFT) or None,
            "waits": progress.waits,
        }
    return {
        "move": {
            "id": move.id,
            "kind": move.kind,
            "stage": move.stage.name.lower(),
            "nodes": sorted(move.tokens),
            **({"replaced": sorted(move.departing)} if move.kind == REPLACE else {}),
            "keyspace": move.keyspace or None,
            "copying": copying,
            "led_ranges_left": sum(
                any(not tokens and id in one.holders for id, tokens in move.tokens.items())
                for one in view.ranges.values()
            ),
        },
        "wishes": wishes,
        "epoch": view.epoch,
    }


def _movement(node: Member, id: NodeId) -> str | None:
    """Whether a member is about to come or to go: "join", "leave", "remove" or "replace"."""
    move = node.view.move
    if move is not None and id in move.tokens:
        return JOIN if move.tokens[id] and move.kind == REPLACE else move.kind
    wish = next((wish for wish in node.view.wishes if id in (wish.node, wish.replaces)), None)
    if wish is None:
        return None
    return JOIN if wish.replaces and wish.node == id else wish.kind


def warnings_of_keyspaces(node: Member) -> tuple[list[str], list[str]]:
    """Return two lists: keyspaces with too few live replicas, worst first, and with too few nodes at all."""
    view, up = node.view, node.peers.up
    without_copy, without_quorum, found = [], [], []
    for keyspace in view.schema.keyspaces.values():
        if is_system_keyspace(keyspace.name) or not _is_replicated(keyspace):
            continue
        if keyspace.has_leaders:
            # Levels say nothing of them: see ``ranges``.
            continue
        factor = replicas(keyspace)
        copies = hosts = factor
        below_quorum = lost = 0.0
        for one in view.placements(keyspace)[0].token_ranges():
            nodes = one.replicas.nodes
            live = sum(bool(up.get(id)) for id in nodes)
            copies = min(copies, len(nodes))
            hosts = min(hosts, len({view.members[id].host for id in nodes}))
            below_quorum += one.share if live < quorum(factor) else 0.0
            lost += one.share if not live else 0.0
        name = f"keyspace {keyspace.name}"
        if copies < factor:
            found.append(f"{name} asks for {factor} replicas, but the ring has nodes for {copies} only")
        elif hosts < copies:
            found.append(f"{name} has replicas of a row on one machine: {copies} replicas on {hosts}")
        if below_quorum:
            without_quorum.append(
                f"{name}: QUORUM can't be had for {below_quorum:.0%} of its rows, too few replicas are up"
            )
        if lost:
            without_copy.append(f"{name}: no replica of {lost:.0%} of its rows is up")
    found += [
        f"keyspace {wish['keyspace']} gets another replication once node {wish['waits_for']}, which is down, is up or"
        " removed"
        for wish in moves_report(node)["wishes"]
        if wish.get("waits_for")
    ]
    return without_copy + without_quorum, found


def replicated_keyspace(node: Member, name: str) -> Keyspace:
    """A replicated keyspace by its name.

    Raises:
        InvalidRequest: there is none.
    """
    keyspace = node.view.schema.keyspaces.get(name)
    if keyspace is None:
        raise no_keyspace(name, node.view.schema.keyspaces)
    if not _is_replicated(keyspace):
        raise InvalidRequest(f"keyspace {name} isn't replicated: every node has its own")
    return keyspace


def _placement(node: Member, name: str | None) -> Placement:
    """Return a keyspace's placement; without a name, that of the ring's primaries."""
    return (
        node.view.ring.placement(PRIMARY)
        if name is None
        else node.view.placements(replicated_keyspace(node, name))[0]
    )


def _is_replicated(keyspace: Keyspace) -> bool:
    return not keyspace.virtual and keyspace.replication.strategy != LOCAL


def ring_report(node: Member, asked: bodies.Lookup) -> dict[str, Any]:
    """The ranges of the ring, or where one key is and why.

    Raises:
        InvalidRequest: there is no such keyspace or table, or the key doesn't fit.
    """
    view = node.view
    name = asked.keyspace
    replication = PRIMARY if name is None else replicated_keyspace(node, name).replication
    placement = _placement(node, name)
    if not placement.tokens:
        raise InvalidRequest(
            f"keyspace {name} is sharded by key, so that its rows lie in no ranges of tokens; ouro ranges {name}"
            " shows its own"
        )
    report: dict[str, Any] = {
        "keyspace": name,
        "replication": {"class": replication.strategy, **replication.options},
        "nodes": _nodes(node),
    }
    if asked.table is None:
        report["ranges"] = [_range(node, one) for one in placement.token_ranges()]
        return report
    table = view.schema.table(str(name), asked.table)
    if table is None:
        raise no_table(name, asked.table, view.schema.keyspaces[str(name)].tables)
    position = node.rows.of(table).keys.position(key_values(table, asked.key))
    token = token_of(position)
    found = placement.token_range_of(token)
    assert found is not None
    report["key"] = {
        "columns": {column.name: column.type.cql_name for column in table.partition_key},
        "partition_key": position[10:].hex(),
        "token": str(token),
        **_range(node, found),
    }
    return report


def key_values(table: Table, key: Any) -> list[bytes]:
    texts = key if isinstance(key, list) else [key]
    columns = table.partition_key
    if len(texts) != len(columns) or any(text is None for text in texts):
        names = ", ".join(column.name for column in columns)
        raise InvalidRequest(
            f"the partition key of {table.keyspace}.{table.name} is ({names}): give a value for each"
        )
    values = []
    for column, text in zip(columns, texts, strict=True):
        try:
            values.append(_key_value(column.type, str(text)))
        except (ValueError, NotImplementedError) as error:
            raise InvalidRequest(f"{text!r} is no {column.type.cql_name}: {error}") from error
    return values


def _key_value(type_: CqlType, text: str) -> bytes:
    """A key of text is taken as it is, since it may have quotes of its own."""
    try:
        return type_.parse(text)
    except ValueError, InvalidRequest:
        return printed_value(type_, text)


def _range(node: Member, one: TokenRange) -> dict[str, Any]:
    up = node.peers.up
    acting = next((id for id in one.replicas.nodes if up.get(id)), None)
    return {
        "start": str(one.start),
        "end": str(one.end),
        "share": one.share,
        "primary": one.replicas.primary,
        "acting_primary": acting,
        "secondaries": list(one.replicas.secondaries),
    }


def gossip_report(node: Member) -> dict[str, Any]:
    """What this node's gossip knows of each member."""
    gossip = node.gossip
    now_ms = node.peers.now_ms()
    return {
        "rounds": gossip.rounds,
        "messages_sent": gossip.messages_sent,
        "messages_received": gossip.messages_received,
        "bytes_sent": gossip.bytes_sent,
        "refusals": {reason: count for reason, count in gossip.refusals.items() if count},
        "nodes": [
            {
                "id": id,
                "address": _named(node.view.members[id])["address"],
                "up": gossip.is_up(id),
                "generation": state.generation,
                "heartbeat": state.beat,
                "phi": round(gossip.phi(id, now_ms), 2),
                "epoch": state.epoch,
            }
            for id, state in gossip.states.items()
            if id in node.view.members
        ],
    }


def metadata_report(node: Member) -> dict[str, Any]:
    """Return the metadata log's leader, voters and last entries."""
    metadata = node.metadata
    view = node.view
    return {
        "epoch": view.epoch,
        "leader": metadata.leader,
        "term": metadata.term,
        "voters": list(view.voters),
        "recoveries": view.recoveries,
        "fault": None if metadata.fault is None else str(metadata.fault),
        "entries": [
            {"index": entry.index, "term": entry.term, "text": entry.text, "is_applied": entry.is_applied}
            for entry in metadata.last_entries(ENTRIES_SHOWN)
        ],
        "nodes": _nodes(node),
    }


def _nodes(node: Member) -> dict[str, dict[str, Any]]:
    """The members by id, as JSON has it."""
    return {
        str(id): {**_named(member), "up": bool(node.peers.up.get(id))}
        for id, member in node.view.members.items()
    }


def _named(member: model.Member) -> dict[str, str]:
    return {
        "address": f"{member.peer[0]}:{member.peer[1]}",
        "cql": f"{member.native[0]}:{member.native[1]}",
        "dc": member.data_center,
        "rack": member.rack,
        "host": member.host,
    }
