"""One node's side of a restore from a backup: takes the pieces of its rows, and tells the metadata log.

``cluster.metadata.restore_rules`` has the rules of the log, and ``replication.replica.loaded`` the notes of what is
loaded. A *loader* asks a node for its ``work``, reads the backup, and sends it pieces (``backup.load.pieces``). A
piece replaces keys, so it is written only while its table is reserved and its span isn't noted; both are tested in each
loop pass that writes. Once the node misses nothing, it syncs its notes and says so in the log. Its progress spreads by
gossip.

The leader of the log ends the restore, whether the operator's command still runs or not. It waits for every live node,
for a while for the others, and until its clock has passed the restored moment.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from ourodb.backup.load.messages import Missing, NodeState, Running, State, Work, settings_of
from ourodb.backup.load.pieces import Piece, writing
from ourodb.base import limits
from ourodb.base.alarm import Alarm
from ourodb.base.ports import NodeId
from ourodb.base.time_slices import SlicedWork
from ourodb.cluster.gossip.state import LOADING
from ourodb.cluster.metadata.commands import CancelRestore, Command, FinishRestore, NodeLoaded
from ourodb.cluster.metadata.restore_rules import (
    CANCEL,
    Holdings,
    digest_of,
    holdings,
    is_moving,
    lacking,
    needed,
)
from ourodb.cluster.metadata.restore_state import Restore
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cql.schema.model import recast
from ourodb.errors import InvalidRequest, OuroError, Overloaded
from ourodb.node.member import Member
from ourodb.storage.spans import width

LOOKS_PER_COUNT: Final = 10
"""A node counts what it misses at every so many looks, and at the next one after its loader has asked for work."""


class Restorer:
    """Follows the restores of the cluster on one node, which must be a member.

    Attributes:
        admin: HOST:PORT of the node's admin port, for the operator's command.
        error: why the node's loader failed last; empty once it gets on.
        on_work: called at each look with the restore, if the node misses rows of it; else with None.
    """

    def __init__(self, node: Member, admin: str, on_work: Callable[[Restore | None], None]) -> None:
        self.admin = admin
        self.error = ""
        self.on_work = on_work
        self._node = node
        self._alarm = Alarm(node.ports.scheduler, limits.RESTORE_LOOK_MS, self._look)
        self._is_stopped = False
        self._is_submitting = False
        self._looks_to_count = 0
        self._share: float | None = None
        """How much this node had loaded at the last count; None: all."""
        self._counted: tuple[ClusterView, dict[NodeId, Holdings], list[NodeId]] | None = None
        """A view, what each node holds by it, and the nodes that lack some of that."""
        self._down_since_ms: dict[NodeId, int] = {}
        node.metadata.listen(lambda view, events: self._count_soon())
        self._count_soon()

    def stop(self) -> None:
        self._is_stopped = True
        self._alarm.cancel()

    # Loading

    def work(self) -> Work:
        """What this node has yet to load."""
        run = self._node.view.restores.run
        if run is None:
            return Work()
        self._looks_to_count = 0
        return Work(run.id, run.target, tuple(self._missing(run)))

    def _missing(self, run: Restore) -> list[Missing]:
        mine, found = self._mine(run), []
        for incarnation, (source, name) in run.tables():
            if spans := self._node.loaded.missing(incarnation, mine.get(source.keyspace, ())):
                where = source.backup, source.at_us, source.source, source.tables[name]
                found.append(Missing(*where, incarnation, tuple(spans), source.timeline))
        return found

    def take(
        self, piece: Piece, done: Callable[[bool | OuroError], None], ingest: Callable[[], bool] = bool
    ) -> None:
        """Write a piece (``pieces.writing``).

        Args:
            done: gets True once it is on disk; False if some of its spans are loaded already, or its file is refused.
        """

        def failed(error: Exception) -> None:
            done(error if isinstance(error, OuroError) else OuroError(f"a piece can't be written: {error!r}"))

        def synced(error: Exception | None) -> None:
            try:
                if error is not None:
                    raise error
                # Only now, since a crash may keep a later write and lose an earlier one.
                if is_wanted := self._is_wanted(piece):
                    self._node.loaded.complete(piece.incarnation, piece.completes)
            except Exception as failure:
                failed(failure)
                return
            self.error = ""
            done(is_wanted)

        def taking() -> SlicedWork[None]:
            if self._is_wanted(piece):
                self._node.loaded.begin(piece.incarnation, piece.spans)
                is_wanted = partial(self._is_wanted, piece)
                if (yield from writing(self._node.ports, piece, is_wanted, self._served, ingest)):
                    self._node.ports.store.sync(synced)
                    return
            done(False)

        self._node.slicer.add(taking(), failed)

    def _served(self) -> int:
        """A number that grows with each request of a client or of another node."""
        return self._node.foundation.requests_in + self._node.processor.tallies.total_ns

    def _is_wanted(self, piece: Piece) -> bool:
        """Whether none of a piece's spans is loaded.

        Raises:
            Overloaded, InvalidRequest: its table isn't reserved yet, or any more.
        """
        view = self._node.view
        if self._is_stopped or piece.incarnation >= view.schema.next_incarnation:
            raise Overloaded("this node is stopping, or hasn't heard of the restore yet")
        if piece.incarnation not in view.restores.reserved:
            raise InvalidRequest("the restore is over")
        return self._node.loaded.is_missing(piece.incarnation, piece.spans)

    # Telling the others

    def _count_soon(self) -> None:
        """Count soon, since the view has changed."""
        self._looks_to_count = 0
        if self._node.view.restores.run is not None:
            self._arm()

    def _arm(self) -> None:
        if not self._is_stopped:
            self._alarm.arm()

    def _look(self) -> None:
        run = self._node.view.restores.run
        if run is None:
            self.error, self._counted, self._down_since_ms = "", None, {}
            self._gossip("")
            self.on_work(None)
            return
        self._arm()
        self._looks_to_count -= 1
        if self._looks_to_count < 0:
            self._looks_to_count = LOOKS_PER_COUNT
            try:
                self._count(run)
            except OuroError as error:
                self.error = str(error)
        self._gossip(
            f"{run.id} {round(1000 * (1 if self._share is None else self._share))} {self.admin} {self.error}"
        )
        self.on_work(None if self._share is None else run)
        if self._node.metadata.leads and self._may_finish(run) and (at_us := self._end_us(run)):
            self._submit(FinishRestore(run.id, at_us))

    def _end_us(self, run: Restore) -> int:
        """Return a time for the restore's end whose timestamp follows its moment; 0: there will be one soon."""
        node = self._node
        now_us = node.ports.clock.wall_us()
        # The clock watch moves the timestamps past the moment.
        return now_us if node.view.timeline.timestamp_at(now_us) > run.at_us else 0

    def _count(self, run: Restore) -> None:
        """Find how much is loaded here, and have the log say whether all is."""
        node, mine, missing = self._node, self._mine(run), self._missing(run)
        whole = sum(width(mine.get(source.keyspace, ())) * len(source.tables) for source in run.keyspaces)
        left = sum(width(spans) * count for spans, count in Counter(table.spans for table in missing).items())
        self._share = 1 - left / (whole or 1) if missing else None
        is_said = (node.peers.me, digest_of(mine)) in run.loaded
        if missing and is_said:
            # The store was put back from a snapshot.
            self._submit(NodeLoaded(run.id, node.peers.me))
        elif mine and not missing and not is_said:
            said = NodeLoaded(run.id, node.peers.me, digest_of(mine))
            node.ports.store.sync(lambda error: None if error else self._submit(said))

    def _gossip(self, text: str) -> None:
        self._node.gossip.update(**{LOADING: text[: limits.GOSSIP_TEXT_LENGTH_MAX]})

    def _submit(self, command: Command) -> None:
        """Submit a command unless one is under way. If it fails, a later look submits it again."""

        def done(outcome: object) -> None:
            self._is_submitting = False

        if not self._is_submitting and not self._is_stopped:
            self._is_submitting = True
            self._node.metadata.submit_member(command, done)

    def _may_finish(self, run: Restore) -> bool:
        node, now_ms = self._node, self._node.peers.now_ms()
        late = self._count_all(run)[1]
        self._down_since_ms = {
            other: self._down_since_ms.get(other, now_ms) for other in late if not node.peers.up.get(other)
        }
        return (
            all(now_ms - self._down_since_ms.get(other, now_ms) >= limits.RESTORE_DOWN_MS for other in late)
            and not is_moving(node.view, run)
            and not needed(node.view, run, late)
        )

    def _mine(self, run: Restore) -> Holdings:
        return self._count_all(run)[0].get(self._node.peers.me, {})

    def _count_all(self, run: Restore) -> tuple[dict[NodeId, Holdings], list[NodeId]]:
        """What each node holds, and the nodes that haven't said that they have loaded it."""
        view, counted = self._node.view, self._counted
        if counted is None or counted[0] is not view:
            is_same = counted is not None and _places_alike(counted[0], view)
            held = counted[1] if counted is not None and is_same else holdings(view, run)
            counted = self._counted = view, held, lacking(view, run, held)
        return counted[1], counted[2]

    # For the operator

    def state(self) -> State:
        """The restore of the whole cluster, as far as this node knows."""
        view = self._node.view
        run = view.restores.run
        if run is None:
            return State(last=view.restores.last, settings=settings_of(view))
        held, late = self._count_all(run)
        nodes = tuple(self._state_of(run, node, is_done=node not in late) for node in held)
        return State(recast(run, Running), view.restores.last, nodes, self._waits_for(run, late))

    def _state_of(self, run: Restore, node: NodeId, *, is_done: bool) -> NodeState:
        gossiped = self._node.gossip.state_of(node).text(LOADING).split(" ", 3)
        _, share, admin, error = (
            gossiped if len(gossiped) == 4 and gossiped[0] == str(run.id) else ("", "0", "", "")
        )
        is_up = bool(self._node.peers.up.get(node))
        return NodeState(node, admin, is_up, is_done, 1.0 if is_done else int(share) / 1000, error)

    def _waits_for(self, run: Restore, late: Sequence[NodeId]) -> str:
        view = self._node.view
        down = needed(view, run, [node for node in late if not self._node.peers.up.get(node)])
        if down:
            named = ", ".join(f"{node} ({':'.join(map(str, view.members[node].peer))})" for node in down)
            return (
                f"the restore waits for node {named}, which is down and has to hold restored rows. Start it, or let a"
                f" new node take its place (ouro serve --replace {down[0]}), or remove it (ouro remove {down[0]}). Or"
                f" else {CANCEL}, and ouro restore --merge needs only a quorum"
            )
        if is_moving(view, run):
            return "the restore ends after the change of the ring that is under way; ouro status shows it"
        return ""

    def cancel(self, number: int, reason: str, done: Callable[[int | OuroError], None]) -> None:
        """Cancel a restore; with 0, the one that is under way. ``done`` gets its id."""
        run = self._node.view.restores.run
        if run is None:
            done(InvalidRequest("no restore is under way"))
            return
        command = CancelRestore(
            number or run.id, self._node.ports.clock.wall_us(), reason or "an operator cancelled it"
        )
        self._node.metadata.submit_member(
            command, lambda outcome: done(outcome if isinstance(outcome, OuroError) else command.restore)
        )


def _places_alike(one: ClusterView, other: ClusterView) -> bool:
    """Whether two views surely have the same restore, and place its rows alike."""
    same = (
        one.schema is other.schema,
        one.ring is other.ring,
        one.move is other.move,
        one.ranges is other.ranges,
    )
    return all(same)
