"""Collects the data for the admin page (``server.net.page``): the ring as this node sees it.

An open page polls every second or two, so this module never contacts other nodes, and it caches expensive results:
ownership until the ring changes, keyspace warnings until a node goes up or down, table sizes for half a minute. It
estimates sizes from a few thousand keys, in time slices, and only while a page is open.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from itertools import pairwise
from typing import Any, Final

from ourodb import __version__
from ourodb.base import limits
from ourodb.base.ports import MS_NS, NodeId
from ourodb.base.time_slices import SlicedWork
from ourodb.cluster.gossip.state import NodeState
from ourodb.cluster.topology.placement import Placement
from ourodb.cluster.topology.ranges import Range
from ourodb.cql.schema.cql_text import table_outline
from ourodb.cql.schema.keyspaces import LOCAL
from ourodb.cql.schema.model import Keyspace
from ourodb.cql.schema.names import is_system_keyspace
from ourodb.cql.types.murmur3 import TOKEN_MAX, TOKEN_MIN
from ourodb.errors import InvalidRequest
from ourodb.node.member import Member
from ourodb.postgres.report import postgres_report
from ourodb.replication.ranges.placement.split_point import key_type
from ourodb.server.admin import bodies
from ourodb.server.admin.backups import backups_report
from ourodb.server.admin.change_log import with_log
from ourodb.server.admin.health import problems
from ourodb.server.admin.last_hour import LastHour
from ourodb.server.admin.operations import healing_report, operations_report
from ourodb.server.admin.ranges import bounds_of
from ourodb.server.admin.standby import standby_report
from ourodb.server.admin.status import (
    PRIMARY,
    key_values,
    members_report,
    replicated_keyspace,
    warnings_of_keyspaces,
)
from ourodb.storage.read.estimates import TokenSlice, estimate, estimate_ordered
from ourodb.storage.records.keys import TableKeys
from ourodb.storage.tokens import TOKENS, token_of, tokens_between

SHARE_DIGITS: Final = 6
SPLITS_SHOWN: Final = 5
MOVES_SHOWN: Final = 3
SLOW_SHOWN: Final = 5
SLOW_CHARACTERS_MAX: Final = 500
"""A slow statement's text is cut to this length."""


Item = dict[str, Any]
Size = tuple[int, int]
"""A table's partitions and bytes, not counting replication."""


class Overview:
    """Builds one node's reports for the admin page."""

    def __init__(self, node: Member, reported: Callable[[], list[Item]] = list) -> None:
        """``reported`` returns the problems that the members have told this node."""
        self._node = node
        self._reported = reported
        self._owned: tuple[object, Mapping[NodeId, float]] = None, {}
        """Cache: a ring, and each node's share of it as primary."""
        self._lacking: tuple[object, tuple[list[str], list[str]]] = None, ([], [])
        """Cache: the state that keyspace warnings depend on, and the warnings."""
        self._sizes: dict[int, Size | None] = {}
        """By the incarnation of the table; None where this node has no part of it."""
        self._measured_ns = 0
        self._is_measuring = False
        self._last_hour = LastHour(self._node)

    def report(self, asked: bodies.Extras) -> dict[str, Any]:
        """Return the nodes, the problems that need attention, the moves, and any requested extras.

        Raises:
            InvalidRequest: there is no such keyspace or table, or the key doesn't fit.
        """
        node = self._node
        moves = operations_report(node)
        found: dict[str, Any] = {
            "cluster": node.view.cluster_name,
            "version": __version__,
            "node": node.peers.me,
            "epoch": node.view.epoch,
            "nodes": self._nodes(),
            "attention": self.attention(),
            "moves": {**moves, "ended": moves["ended"][:MOVES_SHOWN]},
            "splits": self._splits(),
            "backups": with_log(node, backups_report(node)),
            "standby": standby_report(node),
            **postgres_report(node),
        }
        if asked.keyspaces:
            found["keyspaces"] = self._keyspaces()
            found["slow"] = distinct_slow(node.processor.journal.slow)
        if asked.last_hour:
            found["last_hour"] = self._last_hour.report()
        name = asked.keyspace
        if name is None:
            return found
        if name == "":
            found["ranges"] = ranges_on_ring(node.view.ring.placement(PRIMARY))
            return found
        keyspace = replicated_keyspace(node, name)
        if asked.table is None:
            found["ranges"] = _ranges(node, keyspace)
        else:
            found["key"] = _key(node, keyspace, asked)
        return found

    def _nodes(self) -> list[Item]:
        node = self._node
        ring, owned = self._owned
        if ring is not node.view.ring:
            ring = node.view.ring
            owned = dict.fromkeys(node.view.members, 0.0) | node.view.ring.placement(PRIMARY).ownership()
            self._owned = ring, owned
        leads = Counter(node.coordinator.range_client.leader_of(one) for one in node.view.ranges.values())
        node.request_rate.measure()
        return [
            {**member, "ranges_led": leads[member["id"]], **self._busy(member["id"])}
            for member in members_report(node, owned)
        ]

    def _busy(self, id: NodeId) -> Item:
        """Return a node's request rate and latency."""
        node = self._node
        rates = node.request_rate if id == node.peers.me else node.gossip.states.get(id, NodeState())
        return {
            "requests_per_s": rates.requests_per_s,
            "answer_ms": rates.answer_us / 1000 if rates.answer_us else None,
        }

    def attention(self) -> list[Item]:
        """Return the current problems, worst first, each with its remedy; commands are in backquotes."""
        node = self._node
        fates = {one["node"]: one["text"] for one in healing_report(node)["nodes"]}
        down = [id for id in node.view.members if not node.peers.up.get(id)]
        of_down = [fates.get(id, f"node {id} at {node.view.members[id].peer[0]} is down") for id in down]
        found = problems(node, *self._lacking_keyspaces(), of_down=of_down)
        return [{"texts": texts, "remedy": remedy} for texts, remedy in found if texts] + self._reported()

    def _lacking_keyspaces(self) -> tuple[list[str], list[str]]:
        """Return the keyspace warnings, cached because finding them visits every range."""
        node = self._node
        state = node.view.epoch, [id for id, is_up in node.peers.up.items() if is_up]
        if self._lacking[0] != state:
            self._lacking = state, warnings_of_keyspaces(node)
        return self._lacking[1]

    def _splits(self) -> list[Item]:
        """Return the most recent range splits, newest first."""
        view = self._node.view
        news = sorted((one for one in view.ranges.values() if one.parent), key=lambda one: -one.id)
        return [
            {"range": one.id, "parent": one.parent, "keyspace": one.keyspace} for one in news[:SPLITS_SHOWN]
        ]

    # Keyspaces, and how large their tables are

    def _keyspaces(self) -> list[Item]:
        node = self._node
        keyspaces = _of_users(node)
        now_ns = node.ports.clock.monotonic_ns()
        tables = [table for keyspace in keyspaces for table in keyspace.tables.values()]
        is_old = now_ns - self._measured_ns > limits.OVERVIEW_SIZES_KEPT_MS * MS_NS
        if not self._is_measuring and (is_old or any(one.incarnation not in self._sizes for one in tables)):
            self._is_measuring = True
            node.slicer.add(self._measure(keyspaces), self._measured)
        return [
            {
                "name": keyspace.name,
                "has_leaders": keyspace.has_leaders,
                "by_key": key_type(keyspace) is not None,
                "replication": dict(keyspace.replication.options),
                "tables": [
                    {
                        "name": table.name,
                        "key": [(column.name, column.type.cql_name) for column in table.partition_key],
                        "definition": table_outline(table),
                        "size": self._sizes.get(table.incarnation),
                    }
                    for table in sorted(keyspace.tables.values(), key=lambda table: table.name)
                ],
            }
            for keyspace in keyspaces
        ]

    def _measure(self, keyspaces: Sequence[Keyspace]) -> SlicedWork[None]:
        node = self._node
        count = sum(len(keyspace.tables) for keyspace in keyspaces)
        keys_max = max(limits.OVERVIEW_KEYS_MAX // max(count, 1), limits.OVERVIEW_KEYS_PER_TABLE_MIN)
        sizes: dict[int, Size | None] = {}
        for keyspace in keyspaces:
            slices, held = held_tokens(node, keyspace)
            for table in keyspace.tables.values():
                if not held:
                    sizes[table.incarnation] = None
                    continue
                keys, store = TableKeys(table), node.ports.store
                if table.is_ordered:
                    work = estimate_ordered(
                        store, keys, [(TOKEN_MIN, TOKEN_MIN)], held, node.runtime.stored_keys, keys_max
                    )
                    part = 1.0
                else:
                    work = estimate(
                        store, keys, slices, int(held * TOKENS), node.runtime.stored_keys, keys_max
                    )
                    part = held
                found = yield from work
                partitions, size = sum(each[0] for each in found), sum(each[0] * each[1] for each in found)
                sizes[table.incarnation] = round(partitions / part), round(size / part)
        self._sizes = sizes
        self._measured()

    def _measured(self, error: Exception | None = None) -> None:
        """After an error the old sizes stay: a table was dropped meanwhile, or the store failed and has logged that."""
        self._measured_ns = self._node.ports.clock.monotonic_ns()
        self._is_measuring = False


def distinct_slow(entries: Sequence[Item]) -> list[Item]:
    """Return the distinct recent slow statements, newest first, with count, longest duration and last time."""
    found: dict[str, Item] = {}
    for entry in reversed(entries):
        text = entry["statement"][:SLOW_CHARACTERS_MAX]
        one = found.setdefault(text, {"text": text, "count": 0, "ms": 0.0, "time_us": entry["time_us"]})
        one["count"] += 1
        one["ms"] = max(one["ms"], entry["ms"])
    return list(found.values())[:SLOW_SHOWN]


def _of_users(node: Member) -> list[Keyspace]:
    """Return the users' keyspaces, sorted by name."""
    return [
        keyspace
        for name, keyspace in sorted(node.view.schema.keyspaces.items())
        if not (keyspace.virtual or keyspace.replication.strategy == LOCAL or is_system_keyspace(name))
    ]


def held_tokens(node: Member, keyspace: Keyspace) -> tuple[list[TokenSlice], float]:
    """Return the merged token slices of a keyspace that this node replicates, and their share of the whole."""
    me = node.peers.me
    placement = node.view.placements(keyspace)[0]
    if not placement.tokens:
        return [], sum(me in replicas.nodes for replicas in placement.sets) / len(placement.sets)
    held = 0
    slices: list[TokenSlice] = []
    ends = [TOKEN_MIN, *placement.tokens]
    if ends[-1] != TOKEN_MAX:
        # What comes after the last token belongs to the first one's range.
        ends.append(TOKEN_MIN)
    for (start, end), replicas in zip(pairwise(ends), placement.sets, strict=False):
        if me not in replicas.nodes or start == end:
            continue
        held += tokens_between(start, end)
        if slices and slices[-1][1] == start:
            slices[-1] = slices[-1][0], end
        else:
            slices.append((start, end))
    return slices, held / TOKENS


# Ranges and their replicas


def _ranges(node: Member, keyspace: Keyspace) -> list[Item]:
    """Lay out a keyspace's ranges on a circle.

    ``at`` is where a range starts, 0 to 1, and ``share`` is its length. Its first node is the primary, or the preferred
    leader. ``leader`` is 0 if no leader is known, and absent in keyspaces without leaders.
    """
    if not keyspace.has_leaders:
        return ranges_on_ring(node.view.placements(keyspace)[0])
    return [
        _led_range(node, keyspace, one, at, share)
        for one, at, share in _around(keyspace, _led(node, keyspace))
    ]


def ranges_on_ring(placement: Placement) -> list[Item]:
    """Lay out the ranges of a keyspace without leaders; see ``_ranges``."""
    return [
        {
            "at": _part(one.start),
            "share": round(one.share, SHARE_DIGITS),
            "nodes": one.replicas.nodes,
        }
        for one in placement.token_ranges()
    ]


def _part(token: int) -> float:
    """Where a token is on the circle."""
    return round((token - TOKEN_MIN) / TOKENS, SHARE_DIGITS)


def _led(node: Member, keyspace: Keyspace) -> list[Range]:
    """Ranges of a keyspace with leaders, in position order."""
    ranges = [one for one in node.view.ranges.values() if one.keyspace == keyspace.name]
    return sorted(ranges, key=lambda one: one.start)


def _around(keyspace: Keyspace, ranges: Sequence[Range]) -> list[tuple[Range, float, float]]:
    """Return each range with its start and share of the circle; ranges sharded by key get equal shares."""
    if key_type(keyspace) is not None:
        return [(one, index / len(ranges), 1 / len(ranges)) for index, one in enumerate(ranges)]
    starts = [(token_of(one.start) - TOKEN_MIN) / TOKENS if one.start else 0.0 for one in ranges]
    return [
        (one, start, end - start) for one, (start, end) in zip(ranges, pairwise([*starts, 1.0]), strict=True)
    ]


def _led_range(node: Member, keyspace: Keyspace, one: Range, at: float, share: float) -> Item:
    begin, end = bounds_of(one, keyspace)
    return {
        "id": one.id,
        "from": begin,
        "before": end,
        "at": round(at, SHARE_DIGITS),
        "share": round(share, SHARE_DIGITS),
        "nodes": one.nodes,
        "leader": node.coordinator.range_client.leader_of(one),
    }


def _key(node: Member, keyspace: Keyspace, asked: bodies.Lookup) -> Item:
    """Return the range that holds a partition, and the partition's place on the circle.

    Raises:
        InvalidRequest: there is no such table, or the key doesn't fit.
    """
    table = keyspace.tables.get(str(asked.table))
    if table is None:
        raise InvalidRequest(f"there is no table {keyspace.name}.{asked.table}")
    position = node.rows.of(table).keys.position(key_values(table, asked.key))
    token = None if table.is_ordered else token_of(position)
    place = {} if token is None else {"token": str(token), "at": _part(token)}
    if not keyspace.has_leaders:
        return {**place, "nodes": node.view.placements(keyspace)[0].replicas_of(position).nodes}
    for one, at, share in _around(keyspace, _led(node, keyspace)):
        if one.has(position):
            return _led_range(node, keyspace, one, at + share / 2, share) | place
    raise InvalidRequest(f"no range of {keyspace.name} has this key")
