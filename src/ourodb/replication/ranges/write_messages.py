"""RANGE_WRITE: what a node asks the leader of a range to change, and the leader's answers.

A message has all that one pass of the loop brought for one range. Each *item* in it has an outcome of its own, so the
leader answers whenever some items have ended, until all have. A leader that fails the whole message has begun no item.

=============  =========================================================================================================
``bytes``      A plain write: encoded mutations, all or none. Without any, the range's log is to name the present epoch.
``Restore``    The same, but the mutations keep their timestamps.
``Bundle``     Plain writes of one mutation each, all or none. The leader aborts it if one of them would have to wait.
``Command``    A change that depends on rows, or is in several ranges (``replication.ranges.transactions``).
``Lock``       Lock and read the partitions of a parallel transaction.
``Prepare``    Write its intents under that lock; in its first range, commit.
``Resolve``    A transaction has ended: apply its intents, or remove them.
``Status``     Has a transaction committed? If it hasn't, it never will, unless the answer says ``has_intent``.
``RowRequest`` A step of an open transaction (``kv.messages.steps``).
=============  =========================================================================================================
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NewType, Protocol

import msgspec

from ourodb.cql.schema.model import Schema
from ourodb.replication.ranges.replica.commit_marks import SentMark
from ourodb.replication.ranges.replica.transaction_records import Place
from ourodb.storage.read.chunk import Chunk
from ourodb.storage.read.row import Wait
from ourodb.storage.records.keys import Slice
from ourodb.storage.records.mutation import Mutation


class Restore(msgspec.Struct, array_like=True, tag=0):
    """Encoded mutations from a backup. Newer changes win over them, even those that are in the log already."""

    mutations: bytes


class Read(msgspec.Struct, array_like=True, gc=False):
    """Rows of one partition of one table that a command depends on.

    Attributes:
        row: the clustering key of the one row; None: the rows are those of ``slices``.
        rows_max: only this many of the first live rows are wanted, and the chunk may end early; 0: all are needed.
    """

    place: Place
    incarnation: int
    row: bytes | None = None
    slices: Sequence[Slice] = ()
    rows_max: int = 0


class Command(msgspec.Struct, array_like=True, gc=False, tag=1):
    """A condition, a counter, a list index, a transaction, or a logged batch over several ranges.

    Attributes:
        partitions: all that it reads or changes, ascending.
        reads: what it reads, by partition. A command of one partition may have none: it reads the store.
        program: what the last leader makes a ``Job`` of; empty where the changes are known beforehand.
        writes: the changes that are known beforehand, encoded, of the partitions that no leader holds yet.
        epoch: the metadata epoch as of which the gateway compiled it.
        level: the client's consistency level, which errors name.
        transaction: the id that the first leader drew; empty on the way to that leader.
        held: how many of the partitions the leaders before this one hold.
        seen: the encoded chunk of each read in these partitions.
        wants_decision: the sender has intents to write, so it wants the decision before the outcome.
    """

    partitions: Sequence[Place]
    reads: Sequence[Read] = ()
    program: bytes = b""
    writes: dict[Place, bytes] = {}
    epoch: int = 0
    level: int = 0
    transaction: bytes = b""
    held: int = 0
    seen: Sequence[bytes] = ()
    wants_decision: bool = False

    def is_redefined(self, schema: Schema) -> bool:
        """Whether one of its keyspaces is gone or has changed, so that the command may mean something else now."""
        checked = ""
        for name, _ in self.partitions:
            if name != checked:
                checked, keyspace = name, schema.keyspaces.get(name)
                if keyspace is None or keyspace.redefined_at > self.epoch:
                    return True
        return False

    def is_outdated(self, schema: Schema, job: Job | None) -> bool:
        """Whether one of the command's keyspaces has changed, or its job is outdated."""
        return self.is_redefined(schema) or (job is not None and job.is_outdated())


class Resolve(msgspec.Struct, array_like=True, gc=False, tag=2):
    """Ends a transaction in some partitions of the range. A second one changes nothing; that of a commit fails.

    Attributes:
        at_us: when the transaction committed; 0: it never will.
    """

    transaction: bytes
    positions: Sequence[bytes]
    at_us: int


class Status(msgspec.Struct, array_like=True, tag=3):
    """Asks for a transaction's record, and for its intents in some partitions of the range."""

    transaction: bytes
    positions: Sequence[bytes]


class Bundle(msgspec.Struct, array_like=True, tag=4):
    """The encoded mutations of a client's bundle. Each is a write of its own, and gets a timestamp of its own."""

    mutations: bytes


class Lock(msgspec.Struct, array_like=True, gc=False, tag=5):
    """Locks and reads partitions. The outcome has the ``Grant`` and the chunks. A repeat gives up the first lock.

    Attributes:
        command: the transaction's id and epoch, and its partitions and reads in this range.
        began_us: when the client asked; the earlier transaction wins a conflict.
    """

    command: Command
    range: int
    coordinator: int
    began_us: int


class Grant(msgspec.Struct, array_like=True, gc=False):
    """A lock: the node that has it, its number, and that node's time after the reads."""

    leader: int
    number: int
    now_s: int


class Prepare(msgspec.Struct, array_like=True, gc=False, tag=6):
    """The decision of a parallel transaction, for the range that gave it the ``grant``.

    Attributes:
        command: the transaction's id and epoch, its writes in this range, and the partitions that the entry names.
        has_changes: there are changes in any range. If not, the leader only confirms that the lock has lasted.
        first, first_leader: the range that commits, and the node that gets the votes.
        voters: the ranges whose votes the first range waits for.
    """

    command: Command
    range: int
    grant: int
    has_changes: bool
    first: int
    first_leader: int
    voters: Sequence[int]


StepKind = NewType("StepKind", int)
"""What a ``RowRequest`` asks for. ``kv.messages.steps`` has the kinds."""


class RowRequest(msgspec.Struct, array_like=True, gc=False, tag=7):
    """A step of an open transaction, for ascending keys of one range.

    Some kinds of step put other arguments into ``grants``, ``values``, ``anchor`` and ``mode``, and four share
    ``xid_or_number``. ``kv.messages.step_requests`` builds each kind, and reads these arguments by their names.

    Attributes:
        request_number: rises with each request of the transaction.
        grants: for each key, the name of the grant under which the transaction holds it; empty: it doesn't.
        anchor: the position of the transaction's record.
        at_us: the earliest time of the entry.
        since, term: for a lock or a load, the ``Range.since`` and the term of the only leader that may take it.
        era: the era in which a majority must confirm that leader, or 0. For the head's commit, the era of its locks.
        invalidation: set for a commit of the catalog's head, which takes its time without a timestamp request.
        next_entry: one more than the catalog's head, or 0 if that is unknown. With ``era``, it is as of ``at_us`` for a
            commit or a resolution, and the last that the gateway has heard for a lock.
        voter: for a count, the follower whose term the gateway compares, in the range of this ``since``.
    """

    step: StepKind
    transaction: bytes
    request_number: int
    keys: Sequence[bytes]
    grants: Sequence[bytes] = ()
    values: Sequence[bytes | int | None] = ()
    anchor: bytes = b""
    at_us: int = 0
    mode: int = 0
    flags: int = 0
    xid_or_number: int = 0
    since: int = 0
    term: int = 0
    era: int = 0
    invalidation: bytes = b""
    next_entry: int = 0
    voter: int = 0


class RangeWrite(msgspec.Struct, array_like=True, gc=False):
    """The body of RANGE_WRITE."""

    range: int
    items: Sequence[bytes | Restore | Bundle | Command | Resolve | Status | Lock | Prepare | RowRequest]


class RangeOutcome(msgspec.Struct, array_like=True, gc=False):
    """What a command did in one range.

    Attributes:
        index, term: identify an entry of the range's log; the command left nothing after it.
        waited_for: the partition that another request held, if the command had to wait.
        waited_ms: how long it waited until its turn came.
        mark: the commit mark of the rows that it has read.
    """

    range: int
    index: int
    term: int
    has_changes: bool
    waited_for: Place | None
    waited_ms: int
    mark: SentMark | None = None


class Outcome(msgspec.Struct, array_like=True, gc=False):
    """How an item has ended.

    Attributes:
        rows: the encoded rows of a command's result.
        invalid: the body of the ERROR that the command's evaluation gave; nothing was changed.
        has_changes: the command changes something, so each range but the first writes intents.
        writes: the encoded changes of the partitions that earlier leaders hold.
        is_final: False: this is only the decision, and the outcome follows.
        at_us: for a command, the time of its latest intent; for a status, that of the commit, or 0.
        parts: one for each range from this one on.
        has_intent: for a status: an intent is left in the partitions, or the transaction is still under way.
        failure: the leader didn't carry the item out (``encode_failure``).
        error: such a failure, as the body of the ERROR that the client gets.
        warnings: the evaluation's warnings, for the client.
        grant: the lock that a ``Lock`` has taken.
    """

    rows: Sequence[bytes] = ()
    invalid: bytes = b""
    has_changes: bool = False
    writes: dict[Place, bytes] = {}
    is_final: bool = True
    at_us: int = 0
    parts: Sequence[RangeOutcome] = ()
    has_intent: bool = False
    failure: bytes = b""
    error: bytes = b""
    warnings: Sequence[str] = ()
    grant: Grant | None = None


class WriteAnswer(msgspec.Struct, array_like=True, gc=False):
    """The items that have ended since the last answer, by their number in the message.

    Attributes:
        index, term: identify the last entry that the leader has applied; 0: it doesn't say.
        written: the plain writes, restores, bundles and resolves that took place.
    """

    index: int
    term: int
    written: Sequence[int] = ()
    outcomes: Sequence[tuple[int, Outcome]] = ()


class Evaluation(msgspec.Struct):
    """What a command changes, the encoded rows of its result, and warnings for the client."""

    changes: dict[Place, list[Mutation]]
    rows: Sequence[bytes]
    warnings: Sequence[str] = ()


class Job(Protocol):
    """The statements of a command, compiled and bound. ``query.session.evaluation`` implements it."""

    def command(self) -> Command:
        """Return the job's partitions, reads and program.

        Raises:
            InvalidRequest: a value is missing or wrong.
        """
        ...

    def is_outdated(self) -> bool:
        """Whether a table or a function has changed since the statements were compiled."""
        ...

    def evaluate(self, reads: Sequence[Read], chunks: Sequence[Chunk], now_s: int) -> Evaluation | Wait:
        """Decide on the chunk of each read; without reads, on this node's store.

        Args:
            now_s: the leader's time, by which rows expire.
        Raises:
            RequestError: what the client is told.
        """
        ...


encode = msgspec.msgpack.Encoder().encode
decode_write = msgspec.msgpack.Decoder(RangeWrite).decode
decode_answer = msgspec.msgpack.Decoder(WriteAnswer).decode
