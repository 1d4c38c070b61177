"""The metadata leader starts moves, advances their stages, and aborts those that are stuck.

All state is in the log, so the next leader continues where the last one stopped.

A stage ends when its work is done *and* the cluster follows it: all live members have applied its entry, they include a
quorum of the old and of the new replicas of each moving range, and MOVE_DRAIN_MS has passed since, in which earlier
requests have ended. (Replicas fence off a node that was down when it returns.) The leader doesn't wait for members that
are being evicted.

A move starts only after the live members have handed over what they lost in the last one: a node that gained such rows
back would refuse writes to them meanwhile. Evicting a dead member doesn't wait.

A member that would only gain ranges, and has been down for MOVE_DOWN_MS, holds no move up. A move begins without it
(``Move.absent``), or is aborted and begins again. If it gains only system keyspaces, the leader reports it as done.

A postponed replication change starts once it needs no node that is down (``awaited_for``).
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence

import structlog

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.cluster.metadata.commands import AbortMove, AdvanceMove, BeginMove, Command, NodeCopied
from ourodb.cluster.metadata.consensus import Consensus
from ourodb.cluster.metadata.healing import whole_domains
from ourodb.cluster.metadata.move_rules import without_waiting_for
from ourodb.cluster.metadata.peers import Reports
from ourodb.cluster.metadata.ranges import can_hand_on, holds_ranges
from ourodb.cluster.metadata.submissions import Applied, Submissions
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.topology.moves import (
    HEAL,
    LEAVE,
    REMOVE,
    REPLACE,
    Move,
    Stage,
    Wish,
    gone_for_good,
    moved_ranges,
    sources_in,
)
from ourodb.cluster.topology.placement import NOBODY, ReplicaSet
from ourodb.cql.schema.names import is_system_keyspace
from ourodb.errors import OuroError

log = structlog.get_logger()


class MoveDriver:
    """Drives moves while this node leads the metadata log.

    Attributes:
        voters_are_at_rest: whether no change of the voters is pending.
    """

    def __init__(
        self,
        consensus: Consensus,
        submissions: Submissions,
        reports: Callable[[], Reports],
        voters_are_at_rest: Callable[[], bool],
        long_down: Callable[[], tuple[NodeId, ...]],
    ) -> None:
        self._long_down = long_down
        self._reports = reports
        self.voters_are_at_rest = voters_are_at_rest
        self._consensus = consensus
        self._is_live = consensus.is_live
        self._submissions = submissions
        self._is_submitting = False
        self._wishes: object = ()
        self._wishes_since_ms = 0
        self._known_since_ms: tuple[int, int] | None = None
        """(the entry that began the stage, since when the cluster follows it)."""
        self._down_since_ms: dict[NodeId, int] = {}
        self._missing_since_ms: int | None = None
        self._move = 0
        """The move that the times above belong to."""
        self._looked_at: tuple[object, ...] = ()
        self._able = ""
        """A keyspace whose postponed wish can start, as of ``_looked_at``; empty: none."""
        self._able_since_ms = 0

    @property
    def is_needed(self) -> bool:
        """Whether this node leads, and there is something to do."""
        view = self._consensus.view
        return self._consensus.is_leader and bool(view.move is not None or view.wishes or view.put_off)

    def on_leader(self) -> None:
        """Restart all timeouts: a new leader doesn't know how long members have been down."""
        self._down_since_ms.clear()
        self._missing_since_ms = None
        self._known_since_ms = None

    def tick(self, now_ms: int) -> None:
        """Start, advance or abort a move, if that is due."""
        view = self._consensus.view
        if not self.is_needed or self._is_submitting:
            return
        if view.move is None:
            if not view.wishes:
                self._check_postponed(view, now_ms)
            elif view.wishes != self._wishes:
                self._wishes, self._wishes_since_ms = view.wishes, now_ms
            elif now_ms - self._wishes_since_ms >= limits.MOVE_GATHER_MS and not self._awaits_handover(view):
                self._submit(BeginMove(self._consensus.wall_ms, down=self._long_down()))
            return
        self._supervise(view, view.move, now_ms)

    def _awaits_handover(self, view: ClusterView) -> bool:
        return not any(wish.kind in (HEAL, REMOVE, REPLACE) for wish in view.wishes) and any(
            self._reports().hands_over(node) and self._is_live(node) for node in view.members
        )

    def _check_postponed(self, view: ClusterView, now_ms: int) -> None:
        live = tuple(node for node in view.members if self._is_live(node))
        looked_at = view.members, view.schema, view.put_off, live
        if looked_at != self._looked_at:
            self._looked_at, self._able_since_ms = looked_at, now_ms
            self._able = next(
                (wish.keyspace for wish in view.put_off if not awaited_for(view, wish, live)), ""
            )
        elif self._able and now_ms - self._able_since_ms >= limits.MOVE_GATHER_MS:
            self._submit(BeginMove(self._consensus.wall_ms, self._able))

    def _supervise(self, view: ClusterView, move: Move, now_ms: int) -> None:
        if move.id != self._move:
            self._move = move.id
            self._down_since_ms.clear()
            self._missing_since_ms = None
        spared = self._spared(view, move)
        if unreported := [node for node in spared if node not in move.copied]:
            self._submit(NodeCopied(move.id, unreported[0]))
            return
        copying = [node for node in view.copying if node not in spared]
        gone = self._gone(view, move, copying, now_ms)
        if gone is not None:
            blamed, reason = gone
            again = self._can_do_without(view, move, blamed)
            self._submit(AbortMove(move.id, reason, self._consensus.wall_ms, blamed, again))
            return
        if move.stage is Stage.COPYING and any(
            node not in move.copied or not self._is_live(node) for node in copying
        ):
            # Reads must not switch to a replica that is incomplete or down.
            self._known_since_ms = None
            return
        if self._awaits_ranges(view, move):
            self._known_since_ms = None
            return
        if not self._is_known(view, move):
            self._known_since_ms = None
        elif self._known_since_ms is None or self._known_since_ms[0] != move.since:
            self._known_since_ms = move.since, now_ms
        elif now_ms - self._known_since_ms[1] >= self._drain_ms(move) and (
            self.voters_are_at_rest()
            or move.kind != LEAVE
            or now_ms - self._known_since_ms[1] >= limits.MOVE_VOTERS_MS
        ):
            self._submit(AdvanceMove(move.id, int(move.stage), self._consensus.wall_ms))

    def _spared(self, view: ClusterView, move: Move) -> list[NodeId]:
        """The members that have been down for long, and would stream only system keyspaces, which can do without."""
        down = [node for node in self._long_down() if node not in move.tokens]
        if not down or move.stage is not Stage.COPYING:
            return []
        needed = {node for one in view.moved_user_ranges() for node in (*one.gaining, *one.merging)}
        return [node for node in view.copying if node in down and node not in needed]

    def _can_do_without(self, view: ClusterView, move: Move, blamed: NodeId) -> bool:
        """Whether the departure that this member holds up would succeed in another move, from which it is absent."""
        if move.kind not in (LEAVE, REMOVE) or blamed not in view.copying:
            return False
        down = [node for node in view.members if not self._is_live(node)]
        return blamed not in without_waiting_for(view, down).copying

    def _awaits_ranges(self, view: ClusterView, move: Move) -> bool:
        """Whether a departing member still has ranges with leaders to hand on. The move doesn't wait for a dead
        member's ranges that have no majority: the member stays for them, without tokens.
        """
        dead = gone_for_good(move)
        if dead:
            live = {node for node in view.members if self._is_live(node)}
            return any(can_hand_on(view, node, live) for node in dead)
        return any(holds_ranges(view, node) for node in move.departing)

    def _drain_ms(self, move: Move) -> int:
        """How long the cluster has to follow a stage before it ends; longer if a leaving node has hints."""
        if (
            move.kind == LEAVE
            and move.stage is Stage.SWITCHED
            and any(map(self._reports().hints, move.tokens))
        ):
            return limits.MOVE_HINTS_MS
        # Two members may be twice as far from each other as from the leader.
        write_ms = self._consensus.round_trips.timeout_ms(
            limits.WRITE_TIMEOUT_MS, 2 * limits.REQUEST_ROUND_TRIPS
        )
        return limits.MOVE_DRAIN_MS + min(write_ms, limits.WRITE_TIMEOUT_MS_MAX) - limits.WRITE_TIMEOUT_MS

    def _gone(
        self, view: ClusterView, move: Move, copying: Sequence[NodeId], now_ms: int
    ) -> tuple[NodeId, str] | None:
        """(the node to blame, the reason) if the move has to be aborted."""
        if move.stage is not Stage.COPYING:
            return None
        back = [node for node in gone_for_good(move) if move.kind == HEAL and self._is_live(node)]
        if back:
            return back[0], f"node {back[0]} is back"
        down = [node for node in copying if not self._is_live(node)]
        self._down_since_ms = {node: self._down_since_ms.get(node, now_ms) for node in down}
        overdue = [node for node in down if now_ms - self._down_since_ms[node] >= limits.MOVE_DOWN_MS]
        if overdue:
            # A dead newcomer goes first: if another node got the blame, it would queue again, and fail again.
            node = next((node for node in overdue if not view.members[node].tokens), overdue[0])
            return node, f"node {node} has been down for {limits.MOVE_DOWN_MS // 1000} seconds"
        source = self._missing(view, move)
        missing = source or self._needed_by_ranges(view, move)
        if missing is None:
            self._missing_since_ms = None
        elif self._missing_since_ms is None:
            self._missing_since_ms = now_ms
        elif now_ms - self._missing_since_ms >= limits.MOVE_DOWN_MS:
            lack = "have what is to be copied" if source else "can take the ranges of the node that leaves"
            return missing, (
                f"node {missing} is down, and too few others {lack}: start it, or remove it, too, if it is gone for"
                f" good (ouro remove {missing})"
            )
        return None

    def _missing(self, view: ClusterView, move: Move) -> NodeId | None:
        """A member that is down, and without which some range can't be copied."""
        live = [node for node in view.members if self._is_live(node)]
        if len(live) == len(view.members):
            return None
        for keyspace in view.schema.keyspaces.values():
            if not keyspace.tables or is_system_keyspace(keyspace.name):
                continue
            for one in view.moved_ranges(keyspace):
                copying = [
                    node for node in (*one.gaining, *one.merging) if node not in (*move.copied, *move.absent)
                ]
                if any(sources_in(move, one, node, live) is None for node in copying):
                    down = [node for node in one.before.nodes if node not in live]
                    return next((node for node in down if node not in move.tokens), down[0])
        return None

    def _needed_by_ranges(self, view: ClusterView, move: Move) -> NodeId | None:
        """A member that has been down for long, while a leaving node's ranges with leaders find no place.

        The decommission must give up then, or it would hold up the very move that replaces this member.
        """
        if move.kind != LEAVE or not self._awaits_ranges(view, move):
            return None
        live = {node for node in view.members if self._is_live(node)}
        if any(
            one.target_replicas and 2 * len(live.intersection(one.nodes)) > len(one.nodes)
            for one in view.ranges.values()
        ):
            return None
        return next((node for node in self._long_down() if node not in move.tokens), None)

    def _is_known(self, view: ClusterView, move: Move) -> bool:
        """Whether all live members, and a quorum of each moving range's replicas, have applied the stage.

        Once reads go to the new replicas, the move doesn't wait for one of them that is down.
        """
        known = [
            node
            for node in view.members
            if self._is_live(node)
            and (node == self._consensus.me or self._reports().applied_epoch(node) >= move.since)
        ]
        if any(self._is_live(node) and node not in known for node in view.members):
            return False
        gone = self._given_up(view, move)
        return all(
            _has_quorum(replicas, known, gone)
            for keyspace in view.schema.keyspaces.values()
            if keyspace.tables and not is_system_keyspace(keyspace.name)
            for one in view.moved_ranges(keyspace)
            for replicas in ((one.before, one.after) if move.stage is Stage.COPYING else (one.before,))
        )

    def _given_up(self, view: ClusterView, move: Move) -> list[NodeId]:
        """The dead members that this move or a queued one evicts.

        The move must not wait for them: it would never end, and the move that evicts them would never start.
        """
        next_to_go = [wish.node for wish in view.wishes if wish.kind in (REMOVE, HEAL)]
        replaced = [wish.replaces for wish in view.wishes if wish.kind == REPLACE]
        down = [node for node in view.members if not self._is_live(node)]
        cut_off = whole_domains(view, down)
        suspected = [node for node in view.suspects if view.is_taken_for_dead(node) and node not in cut_off]
        given_up = {*gone_for_good(move), *next_to_go, *replaced, *suspected}
        return [node for node in down if node in given_up]

    def _submit(self, command: Command) -> None:
        self._is_submitting = True

        def done(outcome: Applied | OuroError) -> None:
            self._is_submitting = False
            if isinstance(outcome, OuroError):
                log.info("a move doesn't get on yet", reason=str(outcome))

        self._submissions.submit_command(command, done, spreads=False)


def _has_quorum(replicas: ReplicaSet, known: Sequence[NodeId], gone: Sequence[NodeId]) -> bool:
    """Whether ``known`` has a quorum in each data centre; where too few remain for one, all that aren't gone."""
    return all(
        sum(node in known for node in nodes)
        >= min(len(nodes) // 2 + 1, sum(node not in gone for node in nodes))
        for nodes in replicas.by_dc.values()
    )


def awaited_for(view: ClusterView, wish: Wish, live: Collection[NodeId]) -> NodeId:
    """A member that is down, and that a keyspace's replication change needs; 0: none."""
    keyspace = view.schema.keyspaces[wish.keyspace]
    assert wish.replication is not None
    if keyspace.has_leaders or len(live) == len(view.members):
        return NOBODY
    before, after = (view.ring.placement(one) for one in (keyspace.replication, wish.replication))
    for one in moved_ranges(before, after):
        for node in (*one.gaining, *one.merging):
            if node not in live:
                return node
            if one.sources(node, live) is None:
                return next(other for other in one.before.nodes if other not in live)
    return NOBODY
