"""Healing: the cluster evicts a dead member and restores its replicas, without an operator.

A voter that has seen a member DOWN for ``heal_after`` submits ``Suspect``, and withdraws it when the member is up
again. Once a majority of the voters suspects the member, the leader submits ``Heal``. A move then gives its ranges new
replicas, these stream the rows from the surviving ones, and only then the member is removed. All state is in the log,
so the next leader continues.

A dead node isn't evicted

- while healing is paused, or another move is running or queued;
- if too few nodes or machines would remain for a keyspace's replication factor;
- if its rows can't be streamed from live nodes: it was the only replica, or too many others are down too;
- right after a member went up or down, or the leader changed: nodes that failed together may return one by one;
- if its whole rack, of two hosts or more, or its whole data centre is down: that suggests a network partition.

If it returns while its rows are still being streamed, the move is aborted and it stays. Ranges with leaders that have
no majority don't block the eviction, and lose nothing: the member stays for them, without tokens
(``ranges.lingering``). The new replicas must be alive; if another dead node would become one, both are evicted in one
move, once both are due.

``plan`` decides. It is a pure function of the view and of the nodes that are down, so every node can explain why
nothing happens.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from types import MappingProxyType

import structlog

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.cluster.metadata.commands import Command, Heal, Suspect
from ourodb.cluster.metadata.consensus import Consensus
from ourodb.cluster.metadata.evolution import carry_out
from ourodb.cluster.metadata.member_rules import NO_ROWS
from ourodb.cluster.metadata.move_rules import without_waiting_for
from ourodb.cluster.metadata.ranges import too_few_machines, undecided_ranges
from ourodb.cluster.metadata.submissions import Applied, Submissions
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.topology.moves import HEAL, REMOVE, Move, MovedRange, Stage, ring_after
from ourodb.cql.schema.names import is_system_keyspace
from ourodb.errors import OuroError, RequestError

log = structlog.get_logger()

PAUSED = "healing is paused"
NOT_TOGETHER = "node {} would get some of its ranges, or has the only other copy, and is down, too"


@dataclass(frozen=True, slots=True)
class Plan:
    """What to do about the members that are down.

    Attributes:
        nodes: to evict now, in one move; may be empty.
        obstacles: why each of the others can't be evicted, even if it is due.
    """

    nodes: tuple[NodeId, ...]
    obstacles: Mapping[NodeId, str]


@dataclass(frozen=True, slots=True)
class Prospect:
    """Whether and when a member that is down will be evicted.

    Attributes:
        down_ms: how long this node has seen it down.
        due_ms: time left until the eviction; 0: it is due. None: this node never suspects it.
        obstacle: why it won't be evicted even then; empty: it will.
        is_under_way: its ranges are getting new replicas already.
    """

    node: NodeId
    down_ms: int
    due_ms: int | None
    obstacle: str
    is_under_way: bool


def plan(
    view: ClusterView, down: Collection[NodeId], due: Collection[NodeId], *, is_asked: bool = False
) -> Plan:
    """Choose the members to evict now, and say what blocks the others.

    Args:
        down: members that have tokens and are down.
        due: those of them that a majority of the voters suspects.
        is_asked: an operator asked, so evict even if healing is paused or a whole rack is down.
    """
    obstacles: dict[NodeId, str] = {}
    whole = {} if is_asked else whole_domains(view, down)
    for node in sorted(down):
        obstacle = _obstacle(view, node, whole, is_asked)
        if not is_asked and obstacle in ("", NO_ROWS):
            machine = [other for other in down if view.members[other].host == view.members[node].host]
            obstacle = too_few_machines(view, machine) or obstacle
        if obstacle:
            obstacles[node] = obstacle
    able = [node for node in sorted(due) if node in down and node not in obstacles]
    chosen: tuple[NodeId, ...] = ()
    others = [node for node in sorted(down) if node not in obstacles and node not in able]
    for node in [*able, *others[: limits.HEALING_PLANNED_MAX]]:
        if node in chosen or (node in able and chosen and not is_asked):
            continue
        together, obstacle = _together(view, {node, *chosen} if is_asked else {node}, down, able)
        if obstacle:
            obstacles[node] = obstacle
        elif node in able:
            chosen = together
    return Plan(chosen, obstacles)


def whole_domains(view: ClusterView, down: Collection[NodeId]) -> dict[NodeId, str]:
    """Members whose whole data centre, or whole rack of two hosts or more, is down, each with that reason."""
    found: dict[NodeId, str] = {}
    owners = [member for member in view.members.values() if member.tokens]
    centers = {member.data_center for member in owners}
    for center in sorted(centers):
        local = [member for member in owners if member.data_center == center]
        if len(centers) > 1 and all(member.id in down for member in local):
            found |= {
                member.id: f"all of data centre {center} is down: probably a network partition"
                for member in local
            }
            continue
        for rack in sorted({member.rack for member in local}):
            inside = [member for member in local if member.rack == rack]
            if len({member.host for member in inside}) > 1 and all(member.id in down for member in inside):
                found |= {
                    member.id: f"all of rack {rack} is down: probably a network partition"
                    for member in inside
                }
    return found


def _obstacle(view: ClusterView, node: NodeId, whole: Mapping[NodeId, str], is_asked: bool) -> str:
    """Why this node can't be evicted, regardless of which others are down; empty if it can."""
    if not view.has_user_tables and not view.ranges:
        return NO_ROWS
    if view.is_healing_paused and not is_asked:
        return PAUSED
    if node in whole:
        return whole[node]
    if any(node in (wish.node, wish.replaces) for wish in view.wishes):
        return "it is about to be removed or replaced"
    if not is_asked and (view.move is not None or view.wishes):
        return "other nodes are joining or leaving"
    try:
        carry_out(view, Heal((node,), is_asked=True))
    except RequestError as error:
        return str(error)
    return ""


def _together(
    view: ClusterView, some: Collection[NodeId], down: Collection[NodeId], able: Collection[NodeId]
) -> tuple[tuple[NodeId, ...], str]:
    """(``some`` and the nodes that must be evicted in the same move, why that is impossible)."""
    going = {*some}
    while True:
        concerned, obstacle = _consequences(view, going, down)
        others = [node for node in concerned if node not in going]
        waiting = [node for node in others if node not in able]
        if waiting:
            return (), NOT_TOGETHER.format(waiting[0])
        if not others:
            break
        going |= {*others}
    if obstacle:
        return (), obstacle
    nodes = tuple(sorted(going))
    try:
        carry_out(view, Heal(nodes, is_asked=True))
    except RequestError as error:
        return (), str(error)
    return nodes, ""


def _consequences(
    view: ClusterView, going: set[NodeId], down: Collection[NodeId]
) -> tuple[list[NodeId], str]:
    """(dead members that the move would need, why some ranges can't be streamed)."""
    after = _without(view, going)
    live = [node for node in view.members if node not in down]
    concerned: dict[NodeId, None] = {}
    obstacle = ""
    for keyspace in view.schema.keyspaces.values():
        if all(table.virtual for table in keyspace.tables.values()):
            continue
        for one in after.moved_ranges(keyspace):
            concerned |= dict.fromkeys(node for node in one.gaining if node in down)
            if not is_system_keyspace(keyspace.name):
                obstacle = obstacle or _loss(one, keyspace.name, going, live)
            elif not any(node in live for node in one.before.nodes):
                # For system keyspaces any live replica is enough as a source.
                concerned |= dict.fromkeys(one.before.nodes)
    return sorted(concerned), obstacle


def _without(view: ClusterView, going: Collection[NodeId], kind: str = HEAL) -> ClusterView:
    """The view during a move that evicts these members."""
    tokens: dict[NodeId, tuple[int, ...]] = dict.fromkeys(sorted(going), ())
    move = Move(0, kind, MappingProxyType(tokens), Stage.COPYING, 0)
    return replace(view, move=move, next_ring=ring_after(view.members, move))


def lost_with(view: ClusterView, going: Collection[NodeId]) -> tuple[list[str], list[str]]:
    """(keyspaces that lose rows with these members, keyspaces that may lose their latest writes)."""
    after = _without(view, going)
    staying = [node for node in view.members if node not in going]
    undecided = undecided_ranges(view, going, staying)
    rows, changes = [], []
    for name, keyspace in sorted(view.schema.keyspaces.items()):
        if not (keyspace.tables or keyspace.has_leaders) or is_system_keyspace(name):
            continue
        moved = after.moved_ranges(keyspace)
        led = [one for one in undecided if one.keyspace == name]
        if any(one.is_lost(going) for one in moved) or any({*one.nodes} <= {*going} for one in led):
            rows.append(name)
        elif led or any(one.sources(node, staying, going) is None for one in moved for node in one.gaining):
            changes.append(name)
    return rows, changes


def awaited(view: ClusterView, going: Collection[NodeId], live: Collection[NodeId]) -> list[NodeId]:
    """Other members that are down, and that removing these needs as new replicas or as sources."""
    after = without_waiting_for(
        _without(view, going, REMOVE), [node for node in view.members if node not in live]
    )
    found: set[NodeId] = set()
    for one in after.moved_user_ranges():
        found |= {*one.gaining} - {*one.absent}
        if any(
            node in live and one.sources(node, live, going, makes_do=True) is None
            for node in (*one.gaining, *one.merging)
        ):
            found |= {*one.before.nodes}
    return sorted(found - {*live} - {*going})


def _loss(one: MovedRange, keyspace: str, going: Collection[NodeId], live: Collection[NodeId]) -> str:
    """Why the new replicas of a range can't stream it; empty if they can."""
    if one.is_lost(going):
        return f"no other node has a copy of some of its rows of keyspace {keyspace}"
    if any(node in live and one.sources(node, live, going) is None for node in one.gaining):
        return f"too few other copies of its rows of keyspace {keyspace} are up to copy them from"
    return ""


class Healing:
    """One node's part in healing: it tracks which members are down, suspects as a voter, and evicts as the leader.

    Attributes:
        heal_after_ms: 0: this node suspects no member. Set by the node.
    """

    def __init__(self, consensus: Consensus, submissions: Submissions) -> None:
        self.heal_after_ms = 0
        self._changed_ms = consensus.now_ms
        self._consensus = consensus
        self._submissions = submissions
        self._down_since_ms: dict[NodeId, int] = {}
        self._is_submitting = False
        self._next_ms = 0
        self._planned: tuple[tuple[object, ...], Plan] = ((), Plan((), {}))

    @property
    def is_needed(self) -> bool:
        """Whether there is anything to look at."""
        return bool(self._consensus.me) and (bool(self._down_since_ms) or self._withdrawn() is not None)

    @property
    def due_ms(self) -> int:
        """When to look next."""
        return self._next_ms

    def track_liveness(self, now_ms: int) -> None:
        """Record which members are down. Call it whenever that changes."""
        consensus, since = self._consensus, self._down_since_ms
        if not consensus.me:
            return
        self._down_since_ms = {
            node: since.get(node, now_ms) for node in consensus.view.members if not consensus.is_live(node)
        }
        if self._down_since_ms.keys() != since.keys():
            self._changed_ms = now_ms

    def restart_liveness(self, now_ms: int) -> None:
        """Count the time for which members have been down from now on."""
        self._down_since_ms = {}
        self.track_liveness(now_ms)

    def long_down(self) -> tuple[NodeId, ...]:
        """The members that have been down for so long that moves no longer wait for them."""
        due_ms = self._consensus.now_ms - limits.MOVE_DOWN_MS
        return tuple(node for node, since_ms in self._down_since_ms.items() if since_ms <= due_ms)

    def on_leader(self) -> None:
        """Restart the settling time, so that members can reach the new leader first."""
        self._changed_ms = self._consensus.now_ms

    def tick(self, now_ms: int) -> None:
        """Submit or withdraw a suspicion; as the leader, evict the members that are due."""
        consensus, view = self._consensus, self._consensus.view
        if not consensus.me or self._is_submitting or now_ms < self._next_ms:
            return
        self._next_ms = now_ms + limits.HEALING_CHECK_MS
        self.track_liveness(now_ms)
        command = self._withdrawn() or self._suspicion(now_ms)
        if command is None and consensus.is_leader and not self._unsettled_ms(now_ms):
            down = self._owners_down(view)
            due = [node for node in down if view.is_taken_for_dead(node)]
            if due:
                nodes = self._plan(view, down, due).nodes
                command = Heal(nodes) if nodes else None
        if command is not None:
            self._submit(command)

    def prospects(self, now_ms: int) -> list[Prospect]:
        """The prospect of each member that is down, as this node sees it."""
        view = self._consensus.view
        down = self._owners_down(view)
        if not down:
            return []
        due = [node for node in down if view.is_taken_for_dead(node)]
        obstacles = self._plan(view, down, due).obstacles
        going = {} if view.move is None else view.move.tokens
        found = []
        for node in down:
            down_ms = now_ms - self._down_since_ms[node]
            left_ms: int | None = self._unsettled_ms(now_ms)
            if node not in due:
                left_ms = (
                    max(self._unsettled_ms(now_ms), self.heal_after_ms - down_ms)
                    if self.heal_after_ms
                    else None
                )
            is_wished = any(wish.node == node and wish.kind == HEAL for wish in view.wishes)
            is_under_way = is_wished or (node in going and not going[node])
            obstacle = "" if is_under_way else obstacles.get(node, "")
            found.append(Prospect(node, down_ms, left_ms, obstacle, is_under_way))
        return found

    def _unsettled_ms(self, now_ms: int) -> int:
        """How long to wait still, because a member just went up or down."""
        settle_ms = min(limits.HEALING_SETTLE_MS, self.heal_after_ms or limits.HEALING_SETTLE_MS)
        return max(0, self._changed_ms + settle_ms - now_ms)

    def _plan(self, view: ClusterView, down: Sequence[NodeId], due: Sequence[NodeId]) -> Plan:
        key = (
            view.members, view.schema, view.move, view.wishes, view.voters, view.is_healing_paused,
            tuple(down), tuple(due),
        )  # fmt: skip
        if self._planned[0] != key:
            self._planned = key, plan(view, down, due)
        return self._planned[1]

    def _owners_down(self, view: ClusterView) -> list[NodeId]:
        return [node for node in self._down_since_ms if node in view.members and view.members[node].tokens]

    def _withdrawn(self) -> Command | None:
        """The command that withdraws this node's suspicion of a member that is up again."""
        me = self._consensus.me
        for node, voters in self._consensus.view.suspects.items():
            if me in voters and node not in self._down_since_ms:
                return Suspect(node, me, is_down=False)
        return None

    def _suspicion(self, now_ms: int) -> Command | None:
        view, me = self._consensus.view, self._consensus.me
        if not self.heal_after_ms or me not in view.voters:
            return None
        for node in self._owners_down(view):
            since_ms = self._down_since_ms[node]
            if now_ms - since_ms >= self.heal_after_ms and me not in view.suspects.get(node, ()):
                return Suspect(node, me)
        return None

    def _submit(self, command: Command) -> None:
        self._is_submitting = True

        def done(outcome: Applied | OuroError) -> None:
            self._is_submitting = False
            if isinstance(outcome, OuroError):
                log.info("healing doesn't get on yet", reason=str(outcome))
            elif isinstance(command, Heal):
                log.warning("nodes that are gone for good are given up", nodes=list(command.nodes))

        self._submissions.submit_command(command, done, spreads=False)
