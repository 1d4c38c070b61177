"""Takes a *cut*: copies of a few nodes' stores that together have all rows of the cluster.

The node that the runner asks coordinates it, in attempts:

1. It chooses the moment as for a query over all ranges, and not before its clock, the last schema change or the
   start of the change log's timeline. So every change that was acknowledged earlier is at or before the moment.
2. It calls PREPARE on all live members (``copies``) until all their replicas count, or for a short while.
3. It chooses nodes (``replica_selection``), and calls COPY on them. It goes on calling PREPARE on the others: a range
   that splits meanwhile needs its leader to reach the moment again.
4. It catches up with the newest view of the copies. Its view then is the cut's.

Each copy was made under a view between that of step 1 and that of step 4. The attempt fails if something happened
between these that the copies can't agree on (``upheaval``). Other schema changes, splits and moves of ranges don't
matter: rows are read as of the moment, by the schema's history. A failed attempt releases all its copies.

Keyspaces of the ring have every write that was acknowledged at QUORUM or LOCAL_QUORUM before the run began. Hints,
batch logs and the state of Paxos are left out, so a write or a commit at a lower level may be missing.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from functools import partial
from types import MappingProxyType

import msgspec
import structlog

from ourodb.backup.log.timelines import timeline_of, timeline_since_us
from ourodb.backup.manifest import Copy, Cut
from ourodb.backup.taking.copies import COPY, PREPARE, RELEASE, Answer, Attempt, Copied, Offer, Order
from ourodb.backup.taking.replica_selection import Uncovered, choose, is_switched, read_placement
from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.cluster.metadata.history import known_since_us
from ourodb.cluster.metadata.snapshot import encode_view
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.topology.placement import Placement
from ourodb.cql.schema.model import Keyspace
from ourodb.cql.schema.names import POSTGRES_KEYSPACE, is_system_keyspace
from ourodb.cql.wire.codes import Consistency
from ourodb.errors import InvalidRequest, OuroError, RequestError
from ourodb.node.member import Member
from ourodb.replication.calls import Calls
from ourodb.replication.peers import RequestClass
from ourodb.replication.ranges.client.read_requests import ask_last_change
from ourodb.replication.ranges.routes import RangeRoute

log = structlog.get_logger()

OnCut = Callable[[Cut | OuroError], None]


class CutRequest(msgspec.Struct, frozen=True):
    """What a runner asks for.

    Attributes:
        without: keyspaces to leave out.
        preferred: the nodes of the last backup's copies, in their order.
        since_us: the last backup's moment.
        avoid: nodes that have failed in this run.
    """

    run: int
    without: tuple[str, ...] = ()
    preferred: tuple[int, ...] = ()
    since_us: int = 0
    avoid: tuple[int, ...] = ()


class Cuts:
    """The cuts that one node coordinates."""

    def __init__(self, node: Member, calls: Calls) -> None:
        self._node = node
        self._calls = calls
        self._waiting: dict[int, list[OnCut]] = {}

    def take(self, request: CutRequest, done: OnCut) -> None:
        """Take a cut for a run, in place of the run's earlier one. A second request joins one that is under way."""
        waiting = self._waiting.setdefault(request.run, [])
        waiting.append(done)
        if len(waiting) == 1:
            self._try(request, limits.CUT_ATTEMPTS_MAX)

    def _try(self, request: CutRequest, left: int) -> None:
        if _is_over(self._node.view, request.run):
            self._tell(request, InvalidRequest("this backup has ended, or a newer one has taken its place"))
        else:
            _Taking(self._node, self._calls, request, partial(self._tried, request, left - 1)).start()

    def _tried(self, request: CutRequest, left: int, outcome: Cut | str, failed: Sequence[int]) -> None:
        if isinstance(outcome, Cut):
            self._tell(request, outcome)
        elif left:
            log.info("the cut of a backup is taken anew", reason=outcome)
            request = msgspec.structs.replace(request, avoid=(*request.avoid, *failed))
            self._node.ports.scheduler.after(limits.CUT_PAUSE_MS, partial(self._try, request, left))
        else:
            self._tell(request, InvalidRequest(f"the nodes' stores can't be copied: {outcome}"))

    def _tell(self, request: CutRequest, outcome: Cut | OuroError) -> None:
        for done in self._waiting.pop(request.run):
            done(outcome)


class _Taking:
    """One attempt. ``done`` gets the cut or the reason why there is none, and the nodes that failed."""

    def __init__(
        self,
        node: Member,
        calls: Calls,
        request: CutRequest,
        done: Callable[[Cut | str, Sequence[int]], None],
    ) -> None:
        self._node = node
        self._calls = calls
        self._request = request
        self._done = done
        self._view = view = node.view
        self._keyspaces = [
            keyspace
            for name, keyspace in view.schema.keyspaces.items()
            if not is_system_keyspace(name) and name not in request.without
        ]
        self._moment_us = max(
            [
                node.range_store.timestamp_us(),
                timeline_since_us(view),
                *(one.changed_us for one in view.histories.values()),
            ]
        )
        self._unknown: dict[RangeRoute, None] = {}
        """The ranges whose leaders have yet to say their last change."""
        self._attempt: Attempt | None = None
        self._since_ms = 0
        """When the present step began."""
        self._called: dict[NodeId, bool] = {}
        """The nodes that were called, and whether an answer is due."""
        self._offers: dict[NodeId, Offer] = {}
        self._refusals: dict[NodeId, str] = {}
        self._orders: dict[NodeId, Order] | None = None
        self._copied: dict[NodeId, Copied] = {}
        self._is_over = False

    def start(self) -> None:
        """Ask the leaders of all ranges for their last changes."""
        coordinator = self._node.coordinator
        led = [keyspace.name for keyspace in self._keyspaces if keyspace.has_leaders]
        routes = [
            one for name in led for one in coordinator.routes(name).all() if isinstance(one, RangeRoute)
        ]
        self._unknown = dict.fromkeys(routes)
        for route in routes:
            on_reply = partial(self._on_last_change, route)
            client = coordinator.range_writes.client
            ask_last_change(client, {route: [(b"", None)]}, Consistency.QUORUM, RequestClass.READ, on_reply)
        if not routes:
            self._prepare()

    def _on_last_change(self, route: RangeRoute, last_us: int | RequestError) -> None:
        if self._is_over:
            return
        if isinstance(last_us, RequestError):
            assert route.range is not None
            self._fail(
                f"range {route.range.id} of keyspace {route.range.keyspace} has no leader, or has a transaction that"
                f" waits for a range without one ('ouro ranges' shows them); {_advice(route.range.keyspace)}"
            )
            return
        self._moment_us = max(self._moment_us, last_us)
        del self._unknown[route]
        if not self._unknown:
            self._prepare()

    def _prepare(self) -> None:
        node = self._node
        led = tuple(keyspace.name for keyspace in self._keyspaces if keyspace.has_leaders)
        number = node.peers.timestamps.next_us()
        self._attempt = Attempt(self._request.run, number, self._moment_us, self._view.epoch, led)
        self._since_ms = node.peers.now_ms()
        self._poll()

    def _poll(self) -> None:
        """Go on to the next step if the answers allow it, and call the nodes again."""
        if self._is_over:
            return
        node = self._node
        waited_ms = node.peers.now_ms() - self._since_ms
        if _is_over(node.view, self._request.run):
            self._fail("the run is over")
        elif reason := upheaval(self._view, node.view, self._keyspaces, self._moment_us):
            self._fail(reason)
        elif self._orders is None:
            self._choose(waited_ms)
        elif len(self._copied) == len(self._orders) and all(
            copied.epoch <= node.view.epoch for copied in self._copied.values()
        ):
            self._finish(self._orders)
        elif waited_ms > limits.COPY_MS_MAX:
            late = [one for one in self._orders if one not in self._copied]
            self._fail(f"node {(late or [node.peers.me])[0]} takes too long", late)
        if not self._is_over:
            self._call_all()
            node.ports.scheduler.after(limits.CUT_POLL_MS, self._poll)

    @property
    def _live(self) -> list[NodeId]:
        return [member for member in self._node.view.members if self._node.peers.up.get(member)]

    def _call_all(self) -> None:
        orders = self._orders or {}
        for member in dict.fromkeys([*orders, *self._live]):
            if not self._called.get(member):
                self._called[member] = True
                name, request = (COPY, orders[member]) if member in orders else (PREPARE, self._attempt)
                self._calls.ask(member, name, request, Answer, partial(self._heard, member, name))

    def _heard(self, member: NodeId, name: str, answer: Answer | OuroError) -> None:
        self._called[member] = False
        if self._is_over:
            return
        if not isinstance(answer, OuroError):
            self._refusals.pop(member, None)
            if answer.offer is not None:
                self._offers[member] = answer.offer
            if answer.copied is not None:
                self._copied[member] = answer.copied
        elif name == COPY:
            self._fail(f"node {member} made no copy: {answer}", [member])
        else:
            self._offers.pop(member, None)
            self._refusals[member] = str(answer)

    def _choose(self, waited_ms: int) -> None:
        """Choose once all have answered for good, or the others are enough and have waited."""
        live, request = self._live, self._request
        offers = {member: offer for member, offer in self._offers.items() if member in live}
        if any(offer.is_resolving for offer in offers.values()):
            self._since_ms = self._node.peers.now_ms()
            return
        are_final = all(one in self._refusals or (one in offers and offers[one].is_complete) for one in live)
        if not are_final and waited_ms < limits.CUT_TIMEOUT_MS:
            return
        try:
            chosen = choose(
                self._view,
                _remaining(self._keyspaces, self._node.view),
                {member: offer.spans for member, offer in offers.items()},
                moment_us=self._moment_us,
                since_us=request.since_us,
                preferred=request.preferred,
                avoided=[*request.avoid, *(member for member in offers if offers[member].is_restored)],
            )
        except Uncovered as lack:
            if are_final or waited_ms > limits.CUT_PREPARE_MS_MAX:
                reasons = "; ".join(f"node {one}: {self._state_of(one)}" for one in lack.nodes)
                self._fail(f"{lack} ({reasons}); {_advice(lack.keyspace)}")
            return
        assert self._attempt is not None
        self._since_ms = self._node.peers.now_ms()
        self._orders = {
            member: Order(self._attempt, offers[member].ticket, tuple(spans))
            for member, spans in chosen.items()
        }

    def _state_of(self, member: NodeId) -> str:
        if not self._node.peers.up.get(member):
            return "it is down"
        return self._refusals.get(member, "it lags" if member in self._offers else "it doesn't answer")

    def _finish(self, orders: Collection[NodeId]) -> None:
        node = self._node
        view = node.view
        names = frozenset(keyspace.name for keyspace in _remaining(self._keyspaces, view))
        copies = []
        for member in orders:
            spans = tuple(span for span in self._copied[member].spans if span.keyspace in names)
            if spans:
                copies.append(Copy(member, spans, self._copied[member].admin))
        self._end(keeping=[copy.node for copy in copies])
        without, forced = self._request.without, _forced_lately(view, names)
        encoded: list[bytes] = []

        # A restore must refuse the times that are in doubt now, even if no later backup tells what became of them.
        timeline = node.range_store.timeline_for_names(self._moment_us)

        def encode() -> None:
            encoded.append(encode_view(replace(_only(view, {*names, *without}), timeline=timeline)))

        def tell() -> None:
            admins = tuple(offer.admin for offer in self._offers.values())
            has_pieces = POSTGRES_KEYSPACE in view.schema.keyspaces
            cut = Cut(
                view.cluster_id,
                self._moment_us,
                encoded[0],
                tuple(copies),
                without,
                forced,
                admins,
                has_pieces,
            )
            self._done(cut, ())

        node.ports.in_thread(encode, tell)

    def _fail(self, reason: str, failed: Sequence[int] = ()) -> None:
        self._end(keeping=())
        self._done(reason, failed)

    def _end(self, keeping: Collection[int]) -> None:
        self._is_over = True
        for member in self._called:
            if member not in keeping:
                self._calls.ask(member, RELEASE, self._attempt, type(None), lambda outcome: None)


def upheaval(before: ClusterView, after: ClusterView, keyspaces: Sequence[Keyspace], moment_us: int) -> str:
    """Say why copies that were made between two views don't belong together; empty if they do."""
    if before is after:
        return ""
    if before.restores.last != after.restores.last:
        return "a restore has ended meanwhile"
    if timeline_of(before) != timeline_of(after):
        return "a timeline of the change log has begun or ended meanwhile"
    lives = _lives(before), _lives(after)
    # Moves only add up, so none can have come and gone.
    has_moved = (before.moved, is_switched(before)) != (after.moved, is_switched(after))
    for keyspace in _remaining(keyspaces, after):
        name = keyspace.name
        if lives[0].get(name) != lives[1].get(name):
            return f"keyspace {name} was made anew, or one of its ranges was forced"
        present = after.schema.keyspaces[name]
        if keyspace.has_leaders:
            known_us = known_since_us(after, name)
            if present is not keyspace and (known_us is None or known_us > moment_us):
                return f"the schema of keyspace {name} has changed, and its history doesn't reach the moment"
        elif has_moved or not _is_alike(read_placement(before, keyspace), read_placement(after, present)):
            return f"rows of keyspace {name} have moved to other nodes meanwhile"
    return ""


def _is_alike(one: Placement, other: Placement) -> bool:
    return one is other or (
        one.bounds == other.bounds
        and [each.nodes for each in one.sets] == [each.nodes for each in other.sets]
    )


def _lives(view: ClusterView) -> dict[str, tuple[int, int]]:
    """For each keyspace with leaders, its first range and the epoch of its last forcing."""
    lives: dict[str, tuple[int, int]] = {}
    for range_ in view.ranges.values():
        first, forced = lives.get(range_.keyspace, (range_.id, 0))
        lives[range_.keyspace] = first, max(forced, range_.last_forced)
    return lives


def _forced_lately(view: ClusterView, names: Collection[str]) -> tuple[str, ...]:
    """Those of the keyspaces with a range that was forced since the last backup began."""
    last = 0 if view.backups.last is None else view.backups.last.id
    return tuple(name for name, (_, forced) in _lives(view).items() if forced > last and name in names)


def _only(view: ClusterView, names: Collection[str]) -> ClusterView:
    """The view without the keyspaces that were created during the cut: no copy was chosen for them."""
    keyspaces = {
        name: one for name, one in view.schema.keyspaces.items() if name in names or is_system_keyspace(name)
    }
    ranges = {number: one for number, one in view.ranges.items() if one.keyspace in names}
    schema = replace(view.schema, keyspaces=MappingProxyType(keyspaces))
    histories = {name: one for name, one in view.histories.items() if name in names}
    return replace(
        view, schema=schema, ranges=MappingProxyType(ranges), histories=MappingProxyType(histories)
    )


def _remaining(keyspaces: Sequence[Keyspace], view: ClusterView) -> list[Keyspace]:
    """Those that weren't dropped."""
    return [keyspace for keyspace in keyspaces if keyspace.name in view.schema.keyspaces]


def _is_over(view: ClusterView, run: int) -> bool:
    return view.backups.run is None or view.backups.run.id != run


def _advice(keyspace: str) -> str:
    return f"try again when its nodes are well, or leave it out with --without {keyspace}"
