"""Fetches one chunk of a read from as many replicas as the consistency level requires.

The nearest replica sends its records. The others send a digest, or their records if those are too short to be worth
hashing. If all agree, the chunk is done. If not, the coordinator asks for the records behind the digests, merges them
into the chunk, and sends each replica what it lacks *before* the client gets a response. So once a quorum read has
returned a value, no later one returns an older value. A coordinator that is a replica reads a long chunk only after its
requests have left, so that all replicas work at the same time.

If a replica is slow (the table's ``speculative_retry``), the coordinator asks one more for its records and takes the
first reply. A replica that fails or loses its connection is replaced at once. Repairs work alike: what one replica
doesn't acknowledge in time goes to another, so that as many replicas have it as were read. At EACH_QUORUM a substitute
has to be of the same data centre.

A fetch finishes exactly once, whatever the order of replies, failures and timeouts.

Source: Cassandra's ``AbstractReadExecutor``, ``DigestResolver``, ``BlockingReadRepair``.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence

from ourodb.base import limits
from ourodb.base.ports import DATA as DATA_LANE
from ourodb.base.ports import NodeId
from ourodb.base.time_slices import SlicedWork, finish
from ourodb.cluster.peer.messages import FAILED
from ourodb.cql.schema.tombstone_gc import comparable_s
from ourodb.errors import OuroError, Outdated, ReadFailure, ReadTimeout, RequestError
from ourodb.replication.consistency import LOCAL_LEVELS
from ourodb.replication.fetch_context import FetchContext
from ourodb.replication.messages import Reason, client_code, decode_failure, reason_of
from ourodb.replication.peers import RequestClass
from ourodb.replication.read_repair import ReadRepair, stand_in
from ourodb.replication.replica.reads import (
    KeysCommand,
    RangeCommand,
    ReadCommand,
    end_of,
    is_put_off,
    true_digesting,
)
from ourodb.replication.routes import Route
from ourodb.storage.engine.families import DATA
from ourodb.storage.read.bare import with_partitions
from ourodb.storage.read.canonical_form import DIGEST_BYTES, dropped_from, lacking
from ourodb.storage.read.chunk import (
    ELEMENTS_AT_ONCE,
    Chunk,
    cut,
    decode_chunk,
    decoding_chunk,
    merge_partitions,
    shortest,
)
from ourodb.storage.read.row import Wait
from ourodb.storage.records.mutation import Mutation
from ourodb.storage.records.record import CorruptRecord

Answered = bytes | Chunk
"""A replica's reply: a chunk, encoded or decoded, or a digest, which is shorter than any encoded chunk."""


class Fetch:
    """The fetch of one chunk.

    Attributes:
        chunk: the result, once the fetch has succeeded.
        error: why it failed.
        has_moved: it failed because its range has other replicas now.
        is_done: ``chunk`` or ``error`` is set.
        wake: called when it is done; set by the reader that waits.
        held: the read repair that is left to ``send_held``: the arguments ``missing`` and ``torn`` of ``_mend``.
        gives_up_ms: it times out after so long already, if a new fetch could do without the silent replicas; 0: never.
    """

    __slots__ = (
        "_answers",
        "_cleared",
        "_context",
        "_digests",
        "_each",
        "_epoch",
        "_failures",
        "_has_speculated",
        "_holds_always",
        "_holds_if_cut",
        "_is_behind",
        "_level",
        "_message",
        "_nodes",
        "_pending",
        "_reconciling",
        "_repair",
        "_request",
        "_required",
        "_route",
        "_spares",
        "_tries",
        "chunk",
        "command",
        "error",
        "gives_up_ms",
        "has_moved",
        "held",
        "is_done",
        "started_ms",
        "wake",
    )

    def __init__(
        self,
        context: FetchContext,
        command: ReadCommand,
        route: Route,
        level: int,
        nodes: Sequence[NodeId],
        spares: list[NodeId] | None = None,
    ) -> None:
        """
        Args:
            nodes: the replicas to ask; the first sends its records (``Route.read_nodes``).
            spares: their substitutes; None: the other replicas of the route.
        """
        self.chunk: Chunk | None = None
        self.error: RequestError | None = None
        self.has_moved = False
        self.is_done = False
        self.wake: Callable[[], None] | None = None
        self.command = command
        self.started_ms = 0
        self._context = context
        self._route = route
        self._level = level
        self._nodes = nodes
        self._required = len(nodes)
        self._each = route.read_quorums(level)
        """How many of each data centre must answer; None: any ``_required`` will do."""
        self._pending: dict[NodeId, int] = {}
        """The nodes that haven't replied yet, and when each was asked, in monotonic nanoseconds."""
        self._answers: dict[NodeId, Answered] = {}
        self._digests: dict[NodeId, bytes] = {}
        """The digests of large chunks, computed in time slices before the comparison."""
        self._failures: dict[NodeId, int] | None = None
        self._message = ""
        self._spares = spares
        """Live replicas that weren't asked, nearest first; None: not looked up yet."""
        self._reconciling = False
        self._repair: ReadRepair | None = None
        self._request = 0
        self._has_speculated = False
        self._is_behind = False
        """A replica said that the range has moved; the fetch starts over."""
        self._tries = 1
        self._epoch = 0
        """The route's epoch."""
        self._cleared = command.rows.use.cleared
        self._holds_if_cut = self._holds_always = False
        self.gives_up_ms = 0
        self.held: tuple[dict[NodeId, list[Mutation]], list[Mutation]] | None = None

    def start(self) -> Fetch:
        """Send the requests, and read locally if this node is among the replicas."""
        context = self._context
        peers = context.peers
        self._epoch = self._route.epoch
        me = peers.me
        nodes = self._nodes
        now_ns = context.clock.monotonic_ns()
        self._pending = dict.fromkeys(nodes, now_ns)
        first = nodes[0]
        if len(nodes) > 1 or first != me:
            self._request = peers.begin(self.command.kind, self)
            for node in nodes:
                if node != me:
                    self._send(node, digest=node != first)
        if me in self._pending and self._reads_side_by_side():
            # The requests leave at the end of this pass.
            context.writes.slicer.add(self._reading_here(), self._failed_here)
        elif me in self._pending:
            self._read_here()
        if not self.is_done and self.command.rows.table.options.speculative_retry.upper() == "ALWAYS":
            self._speculate()
        return self

    # For a partition of several chunks

    @property
    def route(self) -> Route:
        return self._route

    def answered_by(self) -> list[NodeId]:
        """The replicas that the chunk is of, in the order of their replies."""
        return list(self._answers)

    @property
    def lacks_snapshot(self) -> bool:
        """Whether a replica had dropped the snapshot, or a move has made the fetch ask other replicas."""
        return self._tries > 1 or Reason.NOT_KEPT in (self._failures or {}).values()

    def avoid(self, nodes: Sequence[NodeId]) -> None:
        """Before ``start``: ask substitutes in place of these replicas, as far as there are any."""
        self._nodes = self._without(nodes)

    def replaceable(self) -> list[NodeId]:
        """The replicas that have failed, or else the silent ones; none unless a new fetch could ``avoid`` them all."""
        nodes = list(self._failures or self._pending)
        return nodes if set(nodes).isdisjoint(self._without(nodes)) else []

    def _without(self, nodes: Sequence[NodeId]) -> list[NodeId]:
        live = self._route.live_nodes(local_only=self._level in LOCAL_LEVELS)
        others = [node for node in live if node not in self._nodes and node not in nodes]
        data_centers = None if self._each is None else self._route.data_centers
        return [
            (stand_in(others, [node], data_centers) or node) if node in nodes else node
            for node in self._nodes
        ]

    def hold_repair(self, *, always: bool) -> None:
        """Leave the read repair to ``send_held``: always, or if the chunk ends inside a partition."""
        self._holds_if_cut, self._holds_always = True, always

    def send_held(self, fetches: Sequence[Fetch]) -> bool:
        """Send the held repairs of fetches from the same replicas, one mutation a partition, and be done once more.

        Returns False, and sends nothing, if the rows have begun to move.
        """
        if self._has_moved():
            return False
        missing: dict[NodeId, list[Mutation]] = {}
        torn: list[Mutation] = []
        for fetch in fetches:
            assert fetch.held is not None
            for node, mutations in fetch.held[0].items():
                missing.setdefault(node, []).extend(mutations)
            torn += fetch.held[1]
        assert self.chunk is not None
        self.is_done, self._spares, self._nodes = False, None, self.answered_by()
        self._mend(self.chunk, {node: _joined(each) for node, each in missing.items()}, _joined(torn))
        return True

    # The operation

    def on_reply(self, node: NodeId, flags: int, body: bytes) -> bool:
        pending = self._pending
        asked_ns = pending.get(node)
        if asked_ns is None or self._repair is not None:
            return self.is_done
        if flags & FAILED:
            self._failed(node, *decode_failure(body))
            return self.is_done
        context = self._context
        if self.command.kind == RequestClass.READ:
            context.observe_us(node, (context.clock.monotonic_ns() - asked_ns) // 1000, True)
        if len(body) > limits.PEER_FRAME_BYTES:
            try:
                context.writes.slicer.begin(
                    self._taking(node, body), lambda error: self._failed(node, Reason.UNKNOWN, str(error))
                )
            except OuroError as error:
                self._failed(node, Reason.UNKNOWN, str(error))
            return self.is_done
        del pending[node]
        answers = self._answers
        answers[node] = body
        if len(answers) >= self._required:
            if self.command.is_long:
                context.writes.slicer.add(self._check_in_slice(), self._check_failed)
            elif len(body) == DIGEST_BYTES and self._has_large_row():
                context.writes.slicer.put_off(self._check_in_slice(), self._check_failed)
            else:
                self._check_replies()
        return self.is_done

    def on_expired(self) -> None:
        if self._repair is None:
            self._finish(None, self._timeout())

    def on_lost(self, node: NodeId) -> bool:
        self._failed(node, Reason.NODE_DOWN, "")
        return self.is_done

    def on_tick(self, waited_ms: int) -> bool:
        if waited_ms < self._context.peers.congestion.timeout_ms(limits.SPECULATE_MS_MIN):
            return False
        if not self._has_speculated and not self.is_done and self._repair is None:
            if waited_ms >= self._context.timeout_ms(self.command):
                self._slow()
        elif 0 < self.gives_up_ms <= waited_ms and self.replaceable():
            self.on_expired()
        return True

    # Asking

    def _send(self, node: NodeId, *, digest: bool = False) -> None:
        """Ask for records, or for their digest."""
        peers = self._context.peers
        link = peers.links.get(node)
        body = self.command.body(digest=digest)
        message = peers.message(self.command.verb, body, self._request, epoch=self._epoch)
        if link is None or not link.send(DATA_LANE, message):
            self._give_up(node)

    def _give_up(self, node: NodeId) -> None:
        """Count a node as down after this loop pass, because its link refused the message."""
        request = self._request

        def gone() -> None:
            if self._request == request:
                self._failed(node, Reason.NODE_DOWN, "")

        self._context.peers.later(gone)

    def _reads_side_by_side(self) -> bool:
        """Whether this node reads and hashes its chunk while the other replicas do, since that takes long."""
        return self._required > 1 and self.command.is_long and not self.command.is_sliced

    def _failed_here(self, error: Exception) -> None:
        self._failed(self._context.peers.me, reason_of(error), str(error))

    def _read_here(self) -> None:
        slicer = self._context.writes.slicer
        if is_put_off(self.command, self._context.store, slicer):
            slicer.put_off(self._reading_here(), self._failed_here)
            return
        try:
            if self.command.is_sliced:
                slicer.begin(self._reading_here(), self._failed_here)
                return
            chunk = self.command.run()
        except OuroError as error:
            self._failed_here(error)
            return
        self._have_read_here(chunk)

    def _reading_here(self) -> SlicedWork[None]:
        """Read locally in time slices, since a row may have many elements."""
        me, tries = self._context.peers.me, self._tries
        if not self._is_wanted(me, tries):
            return
        chunk = yield from self.command.running()
        digest = None if isinstance(chunk, Wait) else (yield from self._digesting(chunk))
        if self._is_wanted(me, tries):
            if digest is not None:
                self._digests[me] = digest
            self._have_read_here(chunk)

    def _taking(self, node: NodeId, body: bytes) -> SlicedWork[None]:
        """Decode and hash a large chunk in time slices."""
        tries, request = self._tries, self._request
        chunk = yield from decoding_chunk(body)
        digest = yield from self._digesting(chunk)
        if self._is_wanted(node, tries) and request == self._request:
            if digest is not None:
                self._digests[node] = digest
            del self._pending[node]
            self._answers[node] = chunk
            self._check_replies()

    def _digesting(self, chunk: Chunk) -> SlicedWork[bytes | None]:
        """The digest of a large chunk, if there will be others to compare it with."""
        partitions = chunk.partitions
        if self._required < 2 or self.command.is_of_names:
            return None
        is_large = len(partitions) == 1 and len(partitions[0].writes) > ELEMENTS_AT_ONCE
        if not is_large and not self._reads_side_by_side():
            return None
        return (yield from true_digesting(self.command, chunk))

    def _is_wanted(self, node: NodeId, tries: int) -> bool:
        """Whether the fetch still waits for a reply that took several time slices."""
        return not self.is_done and self._repair is None and node in self._pending and tries == self._tries

    def _have_read_here(self, chunk: Chunk | Wait) -> None:
        me, command, cleared = self._context.peers.me, self.command, self._cleared
        if isinstance(chunk, Wait):
            self._context.store.fetch(DATA, chunk.key, self._fetched)
        elif cleared is not command.rows.use.cleared and cleared.meets(command.position, end_of(command)):
            self._finish(None, Outdated())
        else:
            del self._pending[me]
            self._answers[me] = chunk
            self._check_replies()

    def _fetched(self, value: bytes | None | Exception) -> None:
        me = self._context.peers.me
        if not self._is_wanted(me, self._tries):
            return
        if isinstance(value, Exception):
            self._failed(me, reason_of(value), str(value))
        else:
            self._read_here()

    def _others(self) -> list[NodeId]:
        """Return the replicas that can be substitutes."""
        if self._spares is None:
            live = self._route.live_nodes(local_only=self._level in LOCAL_LEVELS)
            self._spares = [node for node in live if node not in self._nodes]
        return self._spares

    def _ask_for(self, replaced: Sequence[NodeId]) -> bool:
        """Ask a substitute for one of these replicas; return False if there is none."""
        data_centers = None if self._each is None else self._route.data_centers
        node = stand_in(self._others(), replaced, data_centers)
        if node is not None:
            self._ask(node)
        return node is not None

    def _ask(self, node: NodeId) -> None:
        """Ask one more replica for its records."""
        context = self._context
        self._pending[node] = context.clock.monotonic_ns()
        if node == context.peers.me:
            self._read_here()
            return
        if not self._request:
            # So far this node alone was asked.
            self._request = context.peers.begin(self.command.kind, self)
        self._send(node)

    def _slow(self) -> None:
        """Record the delay of the slow replicas, so that they get fewer reads, and ask another."""
        context = self._context
        now_ns = context.clock.monotonic_ns()
        for node, asked_ns in self._pending.items():
            context.observe_us(node, (now_ns - asked_ns) // 1000, False)
        self._speculate()

    def _speculate(self) -> None:
        """Ask one more replica; this happens once per phase."""
        self._has_speculated = True
        if self._ask_for(list(self._pending)):
            self._context.speculations += 1

    def _failed(self, node: NodeId, reason: int, text: str) -> None:
        """Replace a replica that failed, or fail the fetch if too few remain."""
        if self.is_done or self._repair is not None or self._pending.pop(node, None) is None:
            return
        if self._failures is None:
            self._failures = {}
        self._failures[node] = reason
        self._message = self._message or text
        if reason == Reason.COORDINATOR_BEHIND and self._tries < limits.BEHIND_TRIES_MAX:
            if not self._is_behind:
                self._is_behind = True
                self._context.peers.when_caught_up(self._epoch, self._start_over)
            return
        if self._is_behind:
            return
        if not self._ask_for([node]) and not self._suffice([*self._pending, *self._answers]):
            self._finish(None, self._failure())

    def _start_over(self) -> None:
        """Restart with the range's current replicas, now that this node has learnt of the move."""
        command, context = self.command, self._context
        if self.is_done or self._repair is not None:
            return
        if context.is_outdated(command, self._epoch):
            self._finish(None, Outdated())
            return
        if isinstance(command, RangeCommand):
            # What was one range may be several now.
            self.has_moved = True
            self._finish(None, self._timeout())
            return
        try:
            self._route = context.routing.find(command.rows.table.keyspace, command.position)
            self._nodes = self._route.read_nodes(self._level)
        except RequestError as error:
            self._finish(None, error)
            return
        if self._request:
            context.peers.end(self._request)
            self._request = 0
        self._tries += 1
        self._required = len(self._nodes)
        self._each = self._route.read_quorums(self._level)
        self._answers.clear()
        self._digests.clear()
        self._failures = None
        self._spares = None
        self._reconciling = self._has_speculated = self._is_behind = False
        self.start()

    def _failure(self) -> RequestError:
        peers = self._context.peers
        reasons = {
            peers.packed_address(node): client_code(reason)
            for node, reason in (self._failures or {}).items()
            if reason not in (Reason.NODE_DOWN, Reason.COORDINATOR_BEHIND)
        }
        if not reasons:
            return self._timeout()
        table = self.command.rows.table
        text = f"Read on table {table.keyspace}.{table.name} failed: {self._message}"
        received, has_data = len(self._answers), self._has_data()
        return ReadFailure(self._level, received, self._required, reasons, has_data, text)

    def _timeout(self) -> ReadTimeout:
        return ReadTimeout(self._level, len(self._answers), self._required, self._has_data())

    # Answers

    def _has_data(self) -> bool:
        return any(not is_digest(answer) for answer in self._answers.values())

    def _suffice(self, nodes: Collection[NodeId]) -> bool:
        """Whether replies from these nodes would meet the level."""
        if self._each is None:
            return len(nodes) >= self._required
        data_centers = self._route.data_centers
        return all(
            sum(data_centers[node] == name for node in nodes) >= count for name, count in self._each.items()
        )

    def _check_replies(self) -> None:
        """Compare the replies if there are enough."""
        answers = self._answers
        if len(answers) < self._required or self.is_done or self._repair is not None:
            return
        if self._each is not None and not self._suffice(answers):
            return
        if self._is_behind:
            # The fetch starts over with the range's current replicas.
            return
        try:
            self._weigh()
        except OuroError as error:
            # Some record can't be read: this node's are as likely damaged as others'.
            self._message = str(error)
            self._failures = {**(self._failures or {}), self._context.peers.me: reason_of(error)}
            self._finish(None, self._failure())

    def _has_large_row(self) -> bool:
        """Whether comparing the replies will take long."""
        for answer in self._answers.values():
            if isinstance(answer, bytes):
                if len(answer) > limits.LARGE_REQUEST_BYTES:
                    return True
            elif answer.partitions and len(answer.partitions[0].writes[0][1]) > limits.LARGE_REQUEST_BYTES:
                return True
        return False

    def _check_in_slice(self) -> SlicedWork[None]:
        """Run ``_check_replies`` in a time slice, since many replies may arrive in one loop pass."""
        self._check_replies()
        yield from ()

    def _check_failed(self, error: Exception) -> None:
        self._finish(None, self._failure())

    def _weigh(self) -> None:
        """Finish if the replies agree; otherwise reconcile or merge them."""
        if self._reconciling or (self.command.is_of_names and self._required > 1):
            self._merge()
        elif self._required == 1:
            self._finish_with_first()
        elif self._has_data():
            agree = self._agree()
            if agree is not None:
                if agree:
                    self._finish_with_first()
                else:
                    self._reconcile()

    def _agree(self) -> bool | None:
        """Whether all replies have the same digest; None if one couldn't be decoded."""
        answers = self._answers
        if not self._digests and self._are_equal():
            return True
        digests = []
        for node in list(answers):
            answer = answers[node]
            if is_digest(answer):
                digests.append(answer)
                continue
            if node in self._digests:
                digests.append(self._digests[node])
                continue
            chunk = self._chunk_of(node)
            if chunk is None:
                return None
            digests.append(finish(true_digesting(self.command, chunk)))
        return all(found == digests[0] for found in digests)

    def _are_equal(self) -> bool:
        """Whether all answers are the same, byte for byte."""
        for answer in self._answers.values():
            if answer.__class__ is bytes and len(answer) == DIGEST_BYTES:
                return False
        encoded: bytes | None = None
        for answer in self._answers.values():
            found = answer if isinstance(answer, bytes) else answer.encode()
            if encoded is None:
                encoded = found
            elif encoded != found:
                return False
        return True

    def _chunk_of(self, node: NodeId) -> Chunk | None:
        """``_decoded``, in the form that can be hashed and merged."""
        chunk, command = self._decoded(node), self.command
        if chunk is None or chunk.bare is None:
            return chunk
        assert isinstance(command, KeysCommand)
        return with_partitions(command.rows, command.keys, chunk.bare)

    def _decoded(self, node: NodeId) -> Chunk | None:
        """Decode a node's reply. If it is corrupt, count the node as failed and return None."""
        answer = self._answers[node]
        if not isinstance(answer, bytes):
            return answer
        try:
            chunk = self._answers[node] = decode_chunk(answer)
        except CorruptRecord as error:
            del self._answers[node]
            self._pending[node] = 0
            self._failed(node, Reason.UNKNOWN, str(error))
            return None
        return chunk

    def _finish_with_first(self) -> None:
        """Finish with one replica's chunk, since all agree."""
        answers = self._answers
        chosen = None
        for node, answer in answers.items():
            if isinstance(answer, Chunk):
                chosen = node
                break
            if chosen is None and not is_digest(answer):
                chosen = node
        assert chosen is not None
        chunk = self._decoded(chosen)
        if chunk is not None:
            self._finish(chunk, None)

    def _reconcile(self) -> None:
        """Ask the replicas that sent a digest for their records."""
        context = self._context
        peers, answers, pending = context.peers, self._answers, self._pending
        context.mismatches += 1
        self._reconciling = True
        asked = [node for node, answer in answers.items() if is_digest(answer)]
        # Stop waiting for the replicas that haven't replied; they may serve as substitutes.
        late = [node for node in pending if node != peers.me]
        self._others().extend(late)
        for node in late:
            del pending[node]
        # A new request number, so that replies of the first phase are dropped.
        peers.end(self._request)
        self._request = peers.begin(self.command.kind, self)
        self._has_speculated = False
        now_ns = context.clock.monotonic_ns()
        for node in asked:
            del answers[node]
            pending[node] = now_ns
        for node in asked:
            self._send(node)
        self._check_replies()

    def _merge(self) -> None:
        """Merge the replicas' chunks, and send each replica what it lacks."""
        command = self.command
        chunks: dict[NodeId, Chunk] = {}
        for node in list(self._answers):
            chunk = self._chunk_of(node)
            if chunk is None:
                return
            chunks[node] = chunk
        end = shortest(list(chunks.values()), reverse=command.reverse)
        held: dict[bytes, dict[NodeId, Mutation]] = {}
        for node, chunk in chunks.items():
            for partition in cut(chunk, end, reverse=command.reverse):
                held.setdefault(partition.position, {})[node] = partition
        merged = [merge_partitions(list(held[position].values())) for position in sorted(held)]
        whole = Chunk(merged, end)
        table = command.rows.table
        missing: dict[NodeId, list[Mutation]] = {}
        torn: list[Mutation] = []
        if table.options.read_repair != "NONE" and not command.is_of_names:
            gc_grace_s, dropped = comparable_s(table.options), dropped_from(command.rows.keys)
            for partition in merged:
                holders = held[partition.position]
                given: list[Mutation] = []
                for node in chunks:
                    found = lacking(partition, holders.get(node), command.now_s, gc_grace_s, dropped)
                    if found is not None:
                        missing.setdefault(node, []).append(found)
                        given.append(found)
                if given:
                    # None: there is nothing but a deletion past gc grace, which one of these replicas has missed.
                    found = lacking(partition, None, command.now_s, gc_grace_s, dropped)
                    torn.append(merge_partitions(given if found is None else [*given, found]))
                    torn[-1].stamped_at = command.now_s
        if not missing:
            self._finish(whole, None)
        elif self._has_moved():
            self._start_over()
        elif self._holds_always or (self._holds_if_cut and end is not None and end[1] is not None):
            self.held = missing, torn
            self._finish(whole, None)
        else:
            self._mend(whole, missing, torn)

    def _has_moved(self) -> bool:
        """Whether the rows have started to move since this fetch began."""
        routing, command = self._context.routing, self.command
        if isinstance(command, RangeCommand):
            # What was one range may be several now.
            return routing.is_outdated(self._route)
        return routing.has_moved(self._route, command.position)

    def _mend(self, whole: Chunk, missing: dict[NodeId, list[Mutation]], torn: list[Mutation]) -> None:
        """Send the replicas what they lack.

        If the range is moving, too few of its future replicas may have the data. They get it first, because once the
        current replicas agree no read repairs it any more.

        Args:
            torn: the complete merged data of each partition that some replica lacks a part of.
        """
        context, command = self._context, self.command
        context.repairs += len(missing)
        if self._request:
            context.peers.end(self._request)
        try:
            next_ones = self._route.next_without(list(self._answers), self._level)
        except RequestError as error:
            self._finish(None, error)
            return
        asked = [*self._answers, *next_ones]
        others = [node for node in self._others() if node not in asked]

        def mend(is_carried_over: bool) -> None:
            if not is_carried_over:
                self._repaired(whole, False)
                return
            self._repair = ReadRepair(
                context,
                command,
                missing,
                others,
                self._epoch,
                lambda done: self._repaired(whole, done),
                None if self._each is None else self._route.data_centers,
            )
            self._repair.start()

        if not next_ones:
            mend(True)
            return
        carried = {node: list(torn) for node in next_ones}
        self._repair = ReadRepair(context, command, carried, [], self._epoch, mend)
        self._repair.start()

    def _repaired(self, whole: Chunk, is_done: bool) -> None:
        if is_done:
            self._finish(whole, None)
        else:
            # Cassandra's count: one of the required replicas is missing.
            self._finish(None, ReadTimeout(self._level, self._required - 1, self._required, True))

    def _finish(self, chunk: Chunk | None, error: RequestError | None) -> None:
        if self.is_done:
            return
        if error is not None and self._context.is_outdated(self.command, self._epoch):
            # The change of the table may be the cause, and a read is safe to retry.
            error = Outdated()
        self.is_done = True
        self.chunk = chunk
        self.error = error
        if self._request:
            self._context.peers.end(self._request)
        wake, self.wake = self.wake, None
        if wake is not None:
            # The callback refers to this object; clearing it avoids a reference cycle.
            wake()


def _joined(mutations: list[Mutation]) -> list[Mutation]:
    """Merge the mutations of each partition."""
    by_position: dict[bytes, list[Mutation]] = {}
    for mutation in mutations:
        by_position.setdefault(mutation.position, []).append(mutation)
    return [merge_partitions(each) for each in by_position.values()]


def is_digest(answer: Answered) -> bool:
    """Whether a reply is a digest rather than records."""
    return isinstance(answer, bytes) and len(answer) == DIGEST_BYTES
