"""Serves the reads and writes that peers send to this node.

If a request names a table that this node doesn't know, or a partition that it doesn't hold, and its coordinator is
ahead in the metadata log, it is parked until this node has caught up. If the coordinator isn't ahead, an unknown table
has been dropped, and the request is refused. Everything else runs on arrival; a write is acknowledged once it is as
durable as configured.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from itertools import chain
from typing import Protocol

import msgspec
import structlog

from ourodb.base import limits
from ourodb.base.ports import DATA as DATA_LANE
from ourodb.base.ports import MICROS, Clock, Link, NodeId, Store
from ourodb.base.time_slices import SlicedWork, finish
from ourodb.cluster.peer.messages import HEADER_BYTES, Verb
from ourodb.errors import OuroError, Overloaded
from ourodb.replication.messages import CoordinatorBehind, OversizedRow, encode_failure
from ourodb.replication.peers import Peers
from ourodb.replication.replica.fence import Fence
from ourodb.replication.replica.reads import (
    RangeCommand,
    ReadCommand,
    decode_command,
    digesting_of,
    end_of,
    is_put_off,
)
from ourodb.replication.replica.writes import Pieces, Writes
from ourodb.storage.engine.families import DATA
from ourodb.storage.read.chunk import Chunk
from ourodb.storage.read.row import Wait
from ourodb.storage.records.mutation import Mutation, decode_mutation, decoding_mutation, decoding_mutations
from ourodb.storage.records.record import CorruptRecord
from ourodb.storage.rows import Rows
from ourodb.storage.write.apply import UnknownIncarnation
from ourodb.storage.write.range_deletion import Cleared

log = structlog.get_logger()


REPLY_BYTES_MAX = limits.PEER_MESSAGE_BYTES_MAX[DATA_LANE] - HEADER_BYTES - 64
"""Of a chunk. The rest of a message is for its header, and for what a RANGE_READ's answer says besides."""

Handler = Callable[[Link, NodeId, int, int, bytes], None]
"""(link to the sender, sender, request, the sender's epoch, body)."""


class Acknowledgement:
    """Answers a peer's request with its outcome: None for a write that is durable, a reply's body, or an error."""

    __slots__ = ("_lane", "_link", "_peers", "_request", "_verb")

    def __init__(self, peers: Peers, link: Link, verb: int, request: int, lane: int = DATA_LANE) -> None:
        self._peers = peers
        self._link = link
        self._verb = verb
        self._request = request
        self._lane = lane

    def __call__(self, outcome: bytes | Exception | None) -> None:
        if outcome is None:
            self._peers.reply(self._link, self._verb, self._request, b"", self._lane)
        elif isinstance(outcome, bytes):
            self._peers.reply(self._link, self._verb, self._request, outcome, self._lane)
        else:
            self._peers.fail(self._link, self._verb, self._request, encode_failure(outcome), self._lane)


class ReadResults(Protocol):
    """Takes the one result of each read, by a number of the caller's choice."""

    def give(self, number: int, reply: bytes) -> None:
        """The read has this chunk, or digest."""
        ...

    def fail(self, number: int, error: Exception) -> None: ...


class ReadReply:
    """Answers a read of the ring, whose number is that of the request. Implements ``ReadResults``."""

    __slots__ = ("_link", "_peers", "_verb")

    def __init__(self, peers: Peers, link: Link, verb: int) -> None:
        self._peers = peers
        self._link = link
        self._verb = verb

    def give(self, number: int, reply: bytes) -> None:
        self._peers.reply(self._link, self._verb, number, reply)

    def fail(self, number: int, error: Exception) -> None:
        if isinstance(error, CorruptRecord | msgspec.DecodeError):
            log.warning("a read that can't be understood", peer=self._link.address, reason=str(error))
        self._peers.fail(self._link, self._verb, number, encode_failure(error))


class Replica:
    """Handles the requests of peers on this node's rows.

    Attributes:
        fence: refuses coordinators with stale metadata; None on a node outside of a cluster.
        holds: whether this node is a replica of (keyspace, position), as far as it knows.
        slicer: runs large requests in time slices.
    """

    def __init__(
        self,
        rows: Rows,
        store: Store,
        writes: Writes,
        peers: Peers,
        clock: Clock,
        fence: Fence | None,
        holds: Callable[[str, bytes], bool],
    ) -> None:
        self.fence = fence
        self.holds = holds
        self.slicer = writes.slicer
        self._rows = rows
        self._store = store
        self._writes = writes
        self._peers = peers
        self._clock = clock
        self._parked: list[tuple[int, Callable[[], None]]] = []

    def handlers(self) -> dict[int, Handler]:
        """Return the message handlers by verb."""
        return {
            Verb.WRITE: self.on_write,
            Verb.WRITE_ALL: self.on_write_all,
            Verb.REPAIR: self.on_repair,
            Verb.HINT: self.on_hints,
            Verb.READ_ROW: lambda *request: self.on_read(Verb.READ_ROW, *request),
            Verb.READ_KEYS: lambda *request: self.on_read(Verb.READ_KEYS, *request),
            Verb.READ_SLICES: lambda *request: self.on_read(Verb.READ_SLICES, *request),
            Verb.READ_RANGE: lambda *request: self.on_read(Verb.READ_RANGE, *request),
        }

    def epoch_applied(self, epoch: int) -> None:
        """Run the parked requests that waited for this epoch or an earlier one."""
        ready = [again for waited_for, again in self._parked if waited_for <= epoch]
        self._parked = [parked for parked in self._parked if parked[0] > epoch]
        for again in ready:
            again()

    # Verbs

    def on_write(self, link: Link, node: NodeId, request: int, epoch: int, body: bytes) -> None:
        done = Acknowledgement(self._peers, link, Verb.WRITE, request)
        again = lambda: self.on_write(link, node, request, epoch, body)  # noqa: E731
        if len(body) > limits.PEER_FRAME_BYTES:
            self._writes.slicer.add(self._writing(body, epoch, again, done), done)
        else:
            self._write(decode_mutation(body)[0], epoch, again, done)

    def _writing(
        self, body: bytes, epoch: int, again: Callable[[], None], done: Acknowledgement
    ) -> SlicedWork[None]:
        """Decode a large mutation in slices, then write it."""
        mutation, _ = yield from decoding_mutation(body)
        self._write(mutation, epoch, again, done)

    def _write(
        self, mutation: Mutation, epoch: int, again: Callable[[], None], done: Acknowledgement
    ) -> None:
        if self.knows(mutation.incarnation, epoch, again, done, mutation.position):
            self._writes.write(mutation, self._clock.wall_us() // MICROS, done, again)

    def on_write_all(self, link: Link, node: NodeId, request: int, epoch: int, body: bytes) -> None:
        """Apply several mutations atomically."""
        done = Acknowledgement(self._peers, link, Verb.WRITE_ALL, request)
        again = lambda: self.on_write_all(link, node, request, epoch, body)  # noqa: E731
        self._in_turns(self._writing_all(body, epoch, again, done), body, done)

    def _writing_all(
        self, body: bytes, epoch: int, again: Callable[[], None], done: Acknowledgement
    ) -> SlicedWork[None]:
        mutations = yield from decoding_mutations(body)
        if self._knows_all(mutations, epoch, again, done, is_compiled=True):
            self._writes.write_all(mutations, self._clock.wall_us() // MICROS, done, again)

    def _in_turns(self, work: SlicedWork[None], body: bytes, failed: Callable[[Exception], None]) -> None:
        """Run a message's work at once, or in time slices if the message is large."""
        if len(body) > limits.PEER_FRAME_BYTES:
            self._writes.slicer.add(work, failed)
        else:
            finish(work)

    def on_repair(self, link: Link, node: NodeId, request: int, epoch: int, body: bytes) -> None:
        """Apply a read repair. Its tombstones keep their age, or repairs would keep them alive for ever."""
        done = Acknowledgement(self._peers, link, Verb.REPAIR, request)
        self._in_turns(self._repairing(body, epoch, done), body, done)

    def _repairing(self, body: bytes, epoch: int, done: Acknowledgement) -> SlicedWork[None]:
        mutations = yield from decoding_mutations(body)
        now_s = self._clock.wall_us() // MICROS
        for mutation in mutations:
            mutation.stamped_at = now_s
        pieces = self._writes.in_pieces(mutations)
        pieces.is_repair = True
        self._write_pieces(pieces, now_s, epoch, done)

    def _write_pieces(self, pieces: Pieces, now_s: int, epoch: int, done: Acknowledgement) -> None:
        """Write the remaining pieces, unless the sender's metadata has become stale."""
        again = lambda: self._write_pieces(pieces, now_s, epoch, done)  # noqa: E731
        if self._knows_all(chain.from_iterable(pieces.left), epoch, again, done, is_compiled=False):
            self._writes.write_pieces(pieces, now_s, done, again)

    def _knows_all(
        self,
        mutations: Iterable[Mutation],
        epoch: int,
        again: Callable[[], None],
        refuse: Callable[[Exception], None],
        *,
        is_compiled: bool,
    ) -> bool:
        """Whether ``knows`` holds for every mutation."""
        # Between nodes at the same epoch, all mutations of one table fare alike.
        is_level = epoch == self._peers.epoch and (self.fence is None or epoch >= self.fence.epoch)
        known = -1
        for mutation in mutations:
            if not is_level or mutation.incarnation != known:
                known = mutation.incarnation
                if not self.knows(known, epoch, again, refuse, mutation.position, is_compiled=is_compiled):
                    return False
        return True

    def on_hints(self, link: Link, node: NodeId, request: int, epoch: int, body: bytes) -> None:
        """Apply the mutations that this node missed; drop those of tables that are gone."""
        done = Acknowledgement(self._peers, link, Verb.HINT, request)
        again = lambda: self.on_hints(link, node, request, epoch, body)  # noqa: E731
        self._in_turns(self._taking_hints(body, epoch, again, done), body, done)

    def _taking_hints(
        self, body: bytes, epoch: int, again: Callable[[], None], done: Acknowledgement
    ) -> SlicedWork[None]:
        mutations = []
        for mutation in (yield from decoding_mutations(body)):
            try:
                self._rows.known(mutation.incarnation)
            except UnknownIncarnation as error:
                if epoch > self._peers.epoch:
                    self.park(epoch, again, done)
                    return
                missed = self._missed(epoch, error)
                if missed is not error:
                    # The sender may have stored it after a truncation, and resends it once it knows of that.
                    done(missed)
                    return
                continue
            mutations.append(mutation)
        pieces = self._writes.in_pieces(mutations)
        self._write_pieces(pieces, self._clock.wall_us() // MICROS, epoch, done)

    def on_read(self, verb: Verb, link: Link, node: NodeId, request: int, epoch: int, body: bytes) -> None:
        self.read(verb, body, epoch, ReadReply(self._peers, link, verb), request)

    def read(
        self,
        verb: int,
        body: bytes,
        epoch: int,
        results: ReadResults,
        number: int,
        since: Cleared | None = None,
    ) -> None:
        """Carry out a read of a peer that has applied ``epoch``.

        A row with many elements is read in slices, and a long chunk or one that is put off in its turn.

        Args:
            since: of the first attempt, if the read has waited for the disk.
        """
        try:
            command, digest = decode_command(verb, body, self._rows)
            self._check_fence(command, epoch)
            if since is not None:
                _check_kept(command, since)
            waits = is_put_off(command, self._store, self.slicer)
            chunk = None if waits or command.is_long or command.is_sliced else command.run()
        except (OuroError, msgspec.DecodeError) as error:
            self._read_failed(verb, body, epoch, results, number, error)
            return
        if isinstance(chunk, Chunk):
            _give(results, number, finish(digesting_of(command, chunk)) if digest else chunk.encode())
            return
        since = command.rows.use.cleared
        # Partials, since compiled closures that refer to each other would form a reference cycle.
        again = partial(self.read, verb, body, epoch, results, number, since)
        if chunk is not None:
            self._fetch(results, number, chunk, again)
            return
        failed = partial(self._read_failed, verb, body, epoch, results, number)
        reading = self._reading(results, number, command, digest, again, since)
        try:
            if command.is_long:
                self.slicer.add(reading, failed)
            elif waits:
                self.slicer.put_off(reading, failed)
            else:
                self.slicer.begin(reading, failed)
        except OuroError as error:
            failed(error)

    def _reading(
        self,
        results: ReadResults,
        number: int,
        command: ReadCommand,
        digest: bool,
        again: Callable[[], None],
        since: Cleared,
    ) -> SlicedWork[None]:
        chunk = yield from command.running()
        _check_kept(command, since)
        if isinstance(chunk, Wait):
            self._fetch(results, number, chunk, again)
            return
        yield 1
        digest = digest and not command.is_of_names
        reply = yield from digesting_of(command, chunk) if digest else chunk.encoding()
        _give(results, number, reply)

    def _check_fence(self, command: ReadCommand, epoch: int) -> None:
        fence = self.fence
        if fence is None or epoch >= fence.epoch:
            return
        if isinstance(command, RangeCommand):
            # The end of all positions is after all of them.
            end = b"\xff" * 9 if command.end is None else command.end
            fence.check(epoch, command.rows.table.keyspace, command.start, end)
        else:
            fence.check(epoch, command.rows.table.keyspace, command.position)

    def _read_failed(
        self, verb: int, body: bytes, epoch: int, results: ReadResults, number: int, error: Exception
    ) -> None:
        if not isinstance(error, UnknownIncarnation):
            results.fail(number, error)
        elif epoch > self._peers.epoch:
            self.park(
                epoch, partial(self.read, verb, body, epoch, results, number), partial(results.fail, number)
            )
        else:
            results.fail(number, self._missed(epoch, error))

    def _fetch(self, results: ReadResults, number: int, wait: Wait, again: Callable[[], None]) -> None:
        """Read again once the key is in memory."""

        def fetched(value: bytes | None | Exception) -> None:
            if isinstance(value, Exception):
                results.fail(number, value)
            else:
                again()

        self._store.fetch(DATA, wait.key, fetched)

    # Requests that are ahead of this node's metadata

    def knows(
        self,
        incarnation: int,
        epoch: int,
        again: Callable[[], None],
        refuse: Callable[[Exception], None],
        position: bytes,
        *,
        is_compiled: bool = True,
    ) -> bool:
        """Whether a request can run: its table is known, and its sender knows the partition's replicas.

        If not, this parks or refuses the request.

        Args:
            epoch: the sender's.
            again: runs the request once this node has caught up.
            position: of its partition.
            is_compiled: see ``Fence.check``.
        """
        try:
            rows = self._rows.known(incarnation)
            fence = self.fence
            if fence is not None and epoch < fence.epoch:
                fence.check(epoch, rows.table.keyspace, position, is_compiled=is_compiled)
            elif epoch > self._peers.epoch and not self.holds(rows.table.keyspace, position):
                # This node is about to gain the range, and has to empty it first.
                self.park(epoch, again, refuse)
                return False
        except CoordinatorBehind as error:
            refuse(error)
            return False
        except UnknownIncarnation as error:
            if epoch > self._peers.epoch:
                self.park(epoch, again, refuse)
            else:
                refuse(self._missed(epoch, error))
            return False
        return True

    def _missed(self, epoch: int, error: UnknownIncarnation) -> OuroError:
        """Return the error for a request whose table or index is gone."""
        if self.fence is not None and epoch < self.fence.epoch:
            return CoordinatorBehind("the coordinator has missed a change of the schema")
        return error

    def park(self, epoch: int, again: Callable[[], None], refuse: Callable[[Exception], None]) -> None:
        """Run a request again once this node has applied an epoch; refuse it when too many wait."""
        if len(self._parked) >= limits.PARKED_REQUESTS_MAX:
            refuse(Overloaded("too many requests wait for the metadata log"))
            return
        self._parked.append((epoch, again))


def _check_kept(command: ReadCommand, since: Cleared) -> None:
    if since.meets(command.position, end_of(command)):
        raise CoordinatorBehind("the replica has deleted these rows while the read waited")


def _give(results: ReadResults, number: int, reply: bytes) -> None:
    if len(reply) > REPLY_BYTES_MAX:
        results.fail(number, OversizedRow(f"a row has more than {REPLY_BYTES_MAX >> 20} MiB"))
    else:
        results.give(number, reply)


def encode_mutations(mutations: Sequence[Mutation]) -> bytes:
    """Encode mutations back to back."""
    return b"".join([mutation.encode() for mutation in mutations])
