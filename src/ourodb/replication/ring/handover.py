"""Hands the data that only a leaving node may have to a member, which writes it to the current replicas.

The leaving node doesn't route anything itself, since its metadata is stale or soon will be. It sends mutations to any
member (``Giver``), and that member coordinates them (``Taker``): it drops mutations of dropped tables and data older
than tombstones are kept, and stores hints for replicas that are down. It acknowledges a row once a quorum has it. It
acknowledges a hint, or a part of a logged batch, once every replica has it or has a hint on the member's disk; such a
hint keeps the age of the original.

A member that doesn't know of the removal yet would count former replicas, so it refuses.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from uuid import UUID

import msgspec

from ourodb.base import limits
from ourodb.base.ports import BULK, MICROS, Link, NodeId
from ourodb.base.time_slices import SlicedWork
from ourodb.cluster.metadata.commands import Command, HandedOver
from ourodb.cluster.metadata.submissions import Applied
from ourodb.cluster.peer.messages import Verb
from ourodb.cql.wire.codes import Consistency
from ourodb.errors import OuroError, Overloaded, RequestError
from ourodb.replication.peers import Peers, RequestClass
from ourodb.replication.replica.replica import Acknowledgement, Handler
from ourodb.replication.replica.writes import OnWritten, attempt
from ourodb.replication.ring.hints import Hints
from ourodb.replication.ring.streaming.salvage import present_table, salvaged
from ourodb.replication.ring.writer import Writer, writing_each
from ourodb.replication.single_request import PeerReply, Silence, ask
from ourodb.storage.records.mutation import Mutation, decode_mutation
from ourodb.storage.records.timestamp_filter import fresh
from ourodb.storage.rows import Rows

Part = tuple[bytes, int, bytes]
"""(table id, time of the write in us, mutation); the time is 0 for rows, where it is unknown."""


class Given(msgspec.Struct, array_like=True, frozen=True):
    """The body of HAND_OVER.

    Attributes:
        host_id: of the node that leaves, or was removed.
        is_removed: the node was removed; a receiver that still sees it as a member is behind.
        former: the node's former number, once it has handed over everything; else 0.
    """

    host_id: bytes
    is_removed: bool
    parts: Sequence[Part]
    former: int = 0


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(Given).decode

_SILENCES = {
    Silence.LOST: " can't be reached",
    Silence.EXPIRED: " doesn't answer",
}


class Giver:
    """The leaving node's side. It sends the mutations of one loop pass in one message.

    Attributes:
        clock_us: the clock of the member that replied last; 0 if none has.
    """

    def __init__(
        self,
        peers: Peers,
        rows: Rows,
        host_id: UUID,
        takers: Callable[[], Sequence[NodeId]],
        *,
        is_removed: bool,
    ) -> None:
        """
        Args:
            host_id, is_removed: see ``Given``.
            takers: returns the members that can take mutations now.
        """
        self.clock_us = 0
        self._peers = peers
        self._rows = rows
        self._host_id = host_id.bytes
        self._is_removed = is_removed
        self._takers = takers
        self._turn = 0
        self._parts: list[Part] = []
        self._waiting: list[OnWritten] = []

    def give(self, mutation: Mutation, written_at_us: int, done: OnWritten) -> None:
        """Send a mutation to a member. ``done`` is called later; if it gets an error, the caller retries.

        Args:
            written_at_us: the write time of a hint or a part of a batch; 0 for rows.
        Raises:
            UnknownIncarnation: its table is gone.
        """
        table = self._rows.known(mutation.incarnation).table
        if not self._parts:
            self._peers.later(self._send)
        self._parts.append((table.id.bytes, written_at_us, mutation.encode()))
        self._waiting.append(done)

    def hand_on(self, mutation: Mutation, written_at_us: int, over: Callable[[bool], None]) -> None:
        """Call ``give``, with the signature of ``hints.HandOn``."""
        self.give(mutation, written_at_us, lambda error: over(error is None))

    def finish(self, former: NodeId, done: OnWritten) -> None:
        """Record in the metadata log, through a member, that everything was handed over."""
        self._ask(Given(self._host_id, True, (), former), done)

    def _send(self) -> None:
        parts, self._parts = self._parts, []
        waiting, self._waiting = self._waiting, []

        def answered(error: RequestError | None) -> None:
            for done in waiting:
                done(error)

        self._ask(Given(self._host_id, self._is_removed, parts), answered)

    def _ask(self, given: Given, done: OnWritten) -> None:
        peers, takers = self._peers, self._takers()
        if not takers:
            peers.later(partial(done, Overloaded("no member of the cluster can be reached")))
            return
        node = takers[self._turn % len(takers)]
        host, port = peers.links[node].address

        def heard(reply: PeerReply) -> None:
            if isinstance(reply, bytes):
                self.clock_us = peers.clock_us
                done(None)
                return
            # The next member gets the retry.
            self._turn += 1
            why = f": {reply}" if isinstance(reply, str) else _SILENCES[reply]
            done(Overloaded(f"{host}:{port}{why}"))

        if not ask(peers, RequestClass.STREAM, node, Verb.HAND_OVER, _encode(given), heard):
            peers.later(partial(heard, Silence.LOST))


def give_hints_away(hints: Hints, coordinator: Writer, rows: Rows, host_id: UUID) -> None:
    """Make a leaving member hand its hints for down nodes to other members, as it will be gone when they return."""
    peers = coordinator.peers
    if hints.is_leaving:
        return

    def takers() -> list[NodeId]:
        move = coordinator.cluster.move
        going = {} if move is None else move.tokens
        return [node for node in peers.links if peers.up.get(node) and going.get(node) != ()]

    hints.hand_on = Giver(peers, rows, host_id, takers, is_removed=False).hand_on
    hints.is_leaving = True


class Taker:
    """The member's side: it coordinates the writes that a leaving node no longer can."""

    def __init__(
        self, coordinator: Writer, submit: Callable[[Command, Callable[[Applied | OuroError], None]], None]
    ) -> None:
        """
        Args:
            submit: proposes a command to the metadata log.
        """
        self._coordinator = coordinator
        self._writes = coordinator.writing.writes
        self._peers = coordinator.peers
        self._clock = coordinator.writing.clock
        self._submit = submit

    def handlers(self) -> dict[int, Handler]:
        """Return the message handlers by verb."""
        return {Verb.HAND_OVER: self.on_given}

    def on_given(self, link: Link, node: NodeId, request: int, epoch: int, body: bytes) -> None:
        """Handle HAND_OVER from a node that is leaving, or that was removed and so has no node number any more."""
        given = _decode(body)
        view, host_id = self._coordinator.cluster, UUID(bytes=given.host_id)
        done = Acknowledgement(self._peers, link, Verb.HAND_OVER, request, BULK)
        is_known = host_id in view.removed if given.is_removed else view.member_of_host(host_id) is not None
        if epoch > self._peers.epoch or not is_known:
            done(Overloaded("it is behind in the metadata log"))
        elif not given.former:
            self._writes.slicer.add(self._taking(given.parts, done), done)
        else:
            command = HandedOver(given.former)
            self._submit(command, lambda outcome: done(outcome if isinstance(outcome, OuroError) else None))

    def _taking(self, parts: Sequence[Part], done: OnWritten) -> SlicedWork[None]:
        def written(failure: RequestError | None) -> None:
            if failure is not None:
                done(failure)
            else:
                # Hints are on disk before those that they were made from are deleted.
                self._writes.run(lambda: None, done, sync=any(written_at_us for _, written_at_us, _ in parts))

        return writing_each(
            parts, lambda part, over: attempt(partial(self._write, part, over), over), written
        )

    def _write(self, part: Part, done: OnWritten) -> None:
        """Write one mutation, unless it is obsolete.

        Raises:
            OuroError: it can't be written now.
        """
        id_bytes, written_at_us, encoded = part
        table_id, mutation = UUID(bytes=id_bytes), decode_mutation(encoded)[0]
        now_us = self._clock.wall_us()
        known = self._writes.rows
        if mutation.incarnation in known.reserved:
            raise Overloaded("this node hasn't heard of the end of a restore yet")
        table = known.known(mutation.incarnation).table if known.has(mutation.incarnation) else None
        # After a majority of the metadata log was given up another table may have the number.
        if table is None or table.id != table_id:
            table = present_table(self._coordinator.cluster.schema, table_id)
            later = None if table is None else salvaged(mutation, table, now_us + limits.CLOCK_AHEAD_MAX_US)
            if table is None or later is None:
                done(None)
                return
            mutation = later
        oldest_us = now_us - known.known(table.incarnation).use.carried_s * MICROS
        if not written_at_us:
            young = fresh(mutation, oldest_us)
            if young is None:
                done(None)
            else:
                self._coordinator.write(table.keyspace, young, Consistency.QUORUM, now_us // MICROS, done)
        elif written_at_us <= min(oldest_us, now_us - limits.BATCH_LOG_GRACE_MS * 1000):
            done(None)
        else:
            unwritten = Overloaded("a replica has neither taken a write nor got a hint")
            self._coordinator.hand_on(
                mutation, written_at_us, lambda is_over: done(None if is_over else unwritten)
            )
