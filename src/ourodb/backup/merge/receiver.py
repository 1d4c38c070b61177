"""The node's side of a merge: writes the rows of a snapshot or a backup into a running cluster of any shape.

The sender first restores each keyspace (``bring_keyspace``). That is an ordinary schema change, checked like CREATE
KEYSPACE, and the response gives the incarnations of its tables here. It then sends the rows (``write_rows``), in
batches of mutations addressed to these incarnations. This node coordinates each mutation through the ordinary write
path at the requested consistency level, so hints, timeouts and refusals work as for any write. It rejects beforehand
what couldn't be read back (``backup.merge.arrival``).

A keyspace with leaders needs new ranges, so the node recreates it from CQL statements. In the same way it adds what is
missing to an existing keyspace that is to receive another one's rows (``backup.merge.schema_match``). The response then
carries the keyspace's definition, and the sender converts the rows to its tables.

Rows keep their timestamps, so a batch may arrive twice or late without harm. An error says whether a retry makes sense.
The node bounds the mutations in flight and the bytes per loop pass, so that it keeps serving clients and peers.

Request bodies are msgpack for a keyspace (``BringKeyspace``), and for rows
``u8 format = 1 | u8 consistency level | u32 CRC-32 of what follows | mutations``. Format 2 is for counters: the
mutations follow the ``u32`` incarnation of their source, and the node names their shards
(``node.migrations.local_shards``).
"""

from __future__ import annotations

import base64
import struct
import zlib
from collections import deque
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any, Final

import msgspec

from ourodb.backup.merge.arrival import arriving
from ourodb.backup.merge.schema_match import check_fits, dropped_columns, missing_from
from ourodb.backup.plan.locations import change_of, placed_here
from ourodb.base import limits
from ourodb.base.ports import MICROS
from ourodb.cluster.metadata.commands import PROPOSAL_ID_BYTES, ChangeSchema, Proposal, encode_proposal
from ourodb.cluster.metadata.evolution import check_change
from ourodb.cluster.metadata.submissions import Applied
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cql.schema.changes import Change, RestoreKeyspace, encode_change
from ourodb.cql.schema.definitions import check_same, definition_of, keyspace_of
from ourodb.cql.schema.model import Keyspace
from ourodb.cql.schema.names import check_open, is_system_keyspace
from ourodb.cql.wire.codes import Consistency
from ourodb.errors import (
    AlreadyExists,
    InvalidRequest,
    OuroError,
    Outdated,
    Overloaded,
    ReadFailure,
    ReadTimeout,
    RequestError,
    StoreDamaged,
    Unavailable,
    WriteFailure,
)
from ourodb.node.migrations.key_migration import RestoredKeys
from ourodb.node.migrations.local_shards import CounterMerge
from ourodb.replication.ranges.routes import RangeRoute, RangeRoutes
from ourodb.replication.routes import KeyspaceRoutes
from ourodb.storage.records.mutation import Mutation, decode_mutation, latest_of
from ourodb.storage.records.record import CorruptRecord
from ourodb.storage.rows import TableRows
from ourodb.storage.write.apply import UnknownIncarnation

if TYPE_CHECKING:
    # ``ouro restore`` imports this module for the bodies of its requests, and needs no node.
    from ourodb.node.member import Member

AHEAD_S_MAX: Final = 3_600
"""How far ahead of this node's clock a row restored through a leader may be: later writes to its range get still later
timestamps.
"""

ROWS_FORMAT: Final = 1
COUNTERS_FORMAT: Final = 2
_HEAD = struct.Struct(">BBI")
_SOURCE = struct.Struct(">I")
_MUTATIONS_AT: Final = {ROWS_FORMAT: _HEAD.size, COUNTERS_FORMAT: _HEAD.size + _SOURCE.size}

Outcome = dict[str, Any] | OuroError
OnRestored = Callable[[Outcome], None]
"""Called exactly once, with the response or an error."""


class BringKeyspace(msgspec.Struct, frozen=True):
    """The request to restore a keyspace.

    Attributes:
        definition: see ``cql.schema.definitions``.
        consistency: name of the level at which its rows will be written.
        replication: replaces the snapshot's replication; includes ``class``.
        add: an earlier restore created the keyspace; add rows to it.
        check_only: only check whether it could be created.
        by_names: the keyspace may have been created by hand; match its tables by name.
    """

    definition: bytes
    consistency: str
    replication: dict[str, str] | None = None
    add: bool = False
    check_only: bool = False
    by_names: bool = False


_decode_keyspace = msgspec.msgpack.Decoder(BringKeyspace).decode
encode_keyspace = msgspec.msgpack.Encoder().encode


def encode_rows(level: int, mutations: Iterable[bytes], counted_in: int | None = None) -> bytes:
    """Encode the request body for a batch of rows.

    Args:
        level: the consistency level's wire code.
        mutations: already encoded.
        counted_in: for format 2, the incarnation of the counters' source, or ``SAME_TABLE``.
    """
    content, body_format = b"".join(mutations), ROWS_FORMAT
    if counted_in is not None:
        content, body_format = _SOURCE.pack(counted_in) + content, COUNTERS_FORMAT
    return _HEAD.pack(body_format, level, zlib.crc32(content)) + content


def level_of(name: str) -> int:
    """The wire code of a consistency level.

    Raises:
        InvalidRequest: there is none of that name.
    """
    try:
        return Consistency[name.upper()]
    except KeyError:
        raise InvalidRequest(f"'{name}' is no consistency level") from None


class MergeReceiver:
    """Handles the restore requests that reach one node."""

    def __init__(self, node: Member) -> None:
        """The node must be a member."""
        self._old_keys = RestoredKeys()
        self._metadata = node.metadata
        self._rows = node.rows
        self._coordinator = node.coordinator
        self._peers = node.peers
        self.ports = node.ports
        self._waiting: list[OnRestored] = []
        self._stopped = False

    def stop(self) -> None:
        """Fail all pending requests with Overloaded, so that their senders retry on another node."""
        self._stopped = True
        for done in list(self._waiting):
            done(Overloaded("this node is stopping"))

    # Keyspaces

    def bring_keyspace(self, body: bytes, done: OnRestored) -> None:
        """Create a keyspace with its types and tables, or find the existing one.

        ``done`` gets ``created`` and ``exists`` (it was there before), ``incarnations`` by table, and ``warnings``. If
        tables are matched by name, it also gets the keyspace's ``definition`` here (base64), the ``tables_there``
        before, and ``latest_us``, the highest timestamp that a row may have (None: no limit).
        """
        done = self._awaited(done)
        try:
            self._bring(_decode_keyspace(body), done)
        except (msgspec.DecodeError, StoreDamaged) as error:
            done(InvalidRequest(f"the keyspace can't be read: {error}"))
        except OuroError as error:
            done(error)

    def _bring(self, asked: BringKeyspace, done: OnRestored) -> None:
        """Make the keyspace as it was, in one change; or by names, its missing parts with ordinary CQL statements.

        Raises:
            RequestError: that is impossible, or the existing tables don't fit the rows; nothing was created.
        """
        view = self._metadata.view
        restored, warnings = _as_here(keyspace_of(asked.definition), asked, view)
        name = restored.name
        present = view.schema.keyspaces.get(name)
        by_names = restored.has_leaders or (present is not None and (present.has_leaders or asked.by_names))
        if by_names:
            changes: deque[Change] = deque()
            for text in missing_from(present, restored):
                changes.append(change_of(text, view, self.ports))
                view, _ = check_change(view, changes[-1])
            planned = view.schema.keyspaces[name]
            check_fits(planned, restored)
        elif present is None:
            self._check_made(restored)
            planned, changes = restored, deque([RestoreKeyspace(name, definition_of(restored))])
        else:
            check_same(present, restored)
            planned, changes = present, deque()
        warnings += dropped_columns(planned, restored, by_names=by_names)
        self._check_writable(view, planned, level_of(asked.consistency))

        def tell(made: Keyspace) -> None:
            answer: dict[str, Any] = {
                "created": present is None and not asked.check_only,
                "exists": present is not None,
                "incarnations": {table.name: table.incarnation for table in made.tables.values()},
                "warnings": warnings,
            }
            if by_names:
                answer["tables_there"] = [] if present is None else list(present.tables)
                answer["definition"] = base64.b64encode(definition_of(made)).decode()
                answer["latest_us"] = self.ports.clock.wall_us() if made.has_leaders else None
            done(answer)

        def submitted(outcome: Applied | OuroError) -> None:
            if isinstance(outcome, OuroError):
                done(outcome)
            elif changes:
                self._metadata.submit(changes.popleft(), submitted)
            elif (made := outcome.view.schema.keyspaces.get(name)) is None:
                done(InvalidRequest(f"keyspace {name} was dropped as soon as it was made"))
            else:
                warnings.extend(outcome.warnings)
                tell(made)

        if asked.check_only or not changes:
            tell(planned)
        else:
            self._metadata.submit(changes.popleft(), submitted)

    def _check_writable(self, view: ClusterView, keyspace: Keyspace, level: int) -> None:
        """Raises what a restored write of any of the keyspace's partitions would now."""
        peers, here = self._peers, view.members[self._peers.me].data_center
        try:
            if keyspace.has_leaders:
                for led in RangeRoutes(keyspace, view, peers, here, lambda node: 0.0).all():
                    led.check_write(level)
            else:
                placement, after = self._metadata.view.placements(keyspace)
                for route in KeyspaceRoutes(keyspace, placement, peers, here, lambda node: 0.0, after).all():
                    route.write_need(level)
        except Unavailable as error:
            options = "--replication" if keyspace.has_leaders else "--consistency or --replication"
            raise InvalidRequest(
                f"keyspace {keyspace.name}: {error.message}, {error.alive} of {error.required} replicas are up; start"
                f" the others, or restore with another {options}"
            ) from error

    def _check_made(self, keyspace: Keyspace) -> None:
        """Raises what making the keyspace would, so that a restore which can't end doesn't begin."""
        view = self._metadata.view
        change = RestoreKeyspace(keyspace.name, definition_of(keyspace))
        check_change(view, change)
        proposal = Proposal(bytes(PROPOSAL_ID_BYTES), view.epoch, ChangeSchema(encode_change(change)))
        size = len(encode_proposal(proposal))
        if size > limits.RAFT_ENTRY_BYTES_MAX:
            raise InvalidRequest(f"keyspace {keyspace.name}: a definition of {size} bytes is too large")

    # Rows

    def write_rows(self, body: bytes, done: OnRestored) -> None:
        """Write a batch of mutations, and call ``done`` with their count once all are acknowledged."""
        done = self._awaited(done)
        if not body or body[0] not in _MUTATIONS_AT or len(body) < _MUTATIONS_AT[body[0]]:
            done(InvalidRequest("the body isn't a batch of rows that this version of OuroDB reads"))
            return
        _, level, checksum = _HEAD.unpack_from(body)
        if zlib.crc32(memoryview(body)[_HEAD.size :]) != checksum:
            done(InvalidRequest("the batch was damaged on its way"))
            return
        _BatchWriter(self, body, level, done).step()

    def rows_of(self, mutation: Mutation) -> TableRows:
        """The rows of the table that a mutation is for.

        Raises:
            Overloaded: this node doesn't know its table yet.
            InvalidRequest: the table is gone, or belongs to the system.
        """
        try:
            rows = self._rows.known(mutation.incarnation)
        except UnknownIncarnation:
            if self._metadata.view.is_to_come(mutation.incarnation):
                raise Overloaded("this node hasn't heard of the table yet") from None
            raise InvalidRequest(
                "a table was dropped or truncated while its rows were being restored"
            ) from None
        check_open(rows.table.keyspace)
        if is_system_keyspace(rows.table.keyspace):
            raise InvalidRequest(f"keyspace {rows.table.keyspace} belongs to the system")
        return rows

    def write(
        self,
        mutation: Mutation,
        level: int,
        done: Callable[[RequestError | None], None],
        counted_in: int | None = None,
    ) -> None:
        """Coordinate one mutation; raises as ``Coordinator.write``, ``rows_of`` and ``arriving``."""

        def written(error: RequestError | None) -> None:
            # A replica that has too much to do may refuse what others took, or the table has just been altered; rows of
            # a snapshot may be sent again.
            is_passing = isinstance(error, WriteFailure | ReadFailure | ReadTimeout | Outdated)
            done(Overloaded(error.message) if error is not None and is_passing else error)

        def named(outcome: Mutation | RequestError) -> None:
            if isinstance(outcome, RequestError):
                written(outcome)
                return
            try:
                self._coordinate(self.rows_of(outcome), outcome, level, now_s, written)
            except RequestError as error:
                written(error)

        rows, now_s = self.rows_of(mutation), self.ports.clock.wall_us() // MICROS
        arrived = arriving(self._old_keys.respelled(mutation, rows.table), rows, now_s)
        if counted_in is None:
            self._coordinate(rows, arrived, level, now_s, written)
        else:
            CounterMerge(self._coordinator, arrived, counted_in, level, named).start(rows, now_s)

    def _coordinate(
        self,
        rows: TableRows,
        arrived: Mutation,
        level: int,
        now_s: int,
        written: Callable[[RequestError | None], None],
    ) -> None:
        route = self._coordinator.route_of(rows.table.keyspace, arrived.position)
        if not isinstance(route, RangeRoute):
            self._coordinator.write(rows.table.keyspace, arrived, level, now_s, written)
            return
        if latest_of(arrived) > (now_s + AHEAD_S_MAX) * MICROS:
            raise InvalidRequest(
                f"a row of {rows.table.keyspace}.{rows.table.name} is from the future, by this node's clock; set the"
                " clocks of all machines right"
            )
        try:
            self._coordinator.range_writes.restore(route, arrived, level, written)
        except InvalidRequest as error:
            shown = f"{rows.table.keyspace}.{rows.table.name}, {rows.keys.partition_text(arrived.position)}"
            raise InvalidRequest(f"{shown}: {error.message}") from error

    def _awaited(self, done: OnRestored) -> OnRestored:
        """Wrap ``done`` so that it is called exactly once, by ``stop`` at the latest.

        Raises:
            Overloaded: the node is stopping.
        """
        if self._stopped:
            raise Overloaded("this node is stopping")

        def once(outcome: Outcome) -> None:
            if once in self._waiting:
                self._waiting.remove(once)
                done(outcome)

        self._waiting.append(once)
        return once


class _BatchWriter:
    """Writes the mutations of one request."""

    def __init__(self, receiver: MergeReceiver, body: bytes, level: int, done: OnRestored) -> None:
        self._receiver = receiver
        self._body = body
        self._level = level
        self._done = done
        self._offset = _MUTATIONS_AT[body[0]]
        self._counted_in = _SOURCE.unpack_from(body, _HEAD.size)[0] if body[0] == COUNTERS_FORMAT else None
        self._count = 0
        self._in_flight = 0
        self._failure: RequestError | None = None
        self._is_due = False

    def step(self) -> None:
        """Send as much as one pass of the loop may."""
        self._is_due = False
        end = self._offset + limits.RESTORE_PASS_BYTES
        while self._may_send and self._offset < end:
            self._in_flight += 1
            try:
                mutation, self._offset = decode_mutation(self._body, self._offset)
                self._receiver.write(mutation, self._level, self._written, self._counted_in)
            except RequestError as error:
                self._written(error)
            except CorruptRecord as error:
                self._written(InvalidRequest(f"the batch can't be read: {error}"))
        self._resume()

    @property
    def _may_send(self) -> bool:
        return (
            self._failure is None
            and self._offset < len(self._body)
            and self._in_flight < limits.RESTORE_WRITES_IN_FLIGHT_MAX
        )

    def _written(self, error: RequestError | None) -> None:
        self._in_flight -= 1
        if error is None:
            self._count += 1
        elif self._failure is None:
            self._failure = error
        self._resume()

    def _resume(self) -> None:
        if self._may_send:
            if not self._is_due:
                self._is_due = True
                self._receiver.ports.scheduler.soon(self.step)
        elif not self._in_flight and not self._is_due:
            # Nothing that is under way is left behind: a sender that gets a failure may start over.
            self._done(self._failure if self._failure is not None else {"mutations": self._count})


def _as_here(keyspace: Keyspace, asked: BringKeyspace, view: ClusterView) -> tuple[Keyspace, list[str]]:
    """Return the snapshot's keyspace, if it is new here with the replication that it gets, and warnings.

    Raises:
        RequestError: it can't be restored here.
    """
    name = keyspace.name
    check_open(name)
    if is_system_keyspace(name):
        raise InvalidRequest(f"keyspace {name} belongs to the system")
    if name not in view.schema.keyspaces:
        return placed_here(keyspace, asked.replication, view)
    if not (asked.add or asked.by_names):
        raise AlreadyExists(
            name,
            message=f"the cluster has a keyspace {name}; drop it, or restore under another name with --keyspace"
            f" {name}=NEW, or, if an earlier restore made it, add to it with --merge",
        )
    if asked.replication is None:
        return keyspace, []
    return keyspace, [f"keyspace {name} exists; its replication stays as it is"]
