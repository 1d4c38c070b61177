"""``BEGIN TRANSACTION ... COMMIT TRANSACTION`` at the gateway: what is refused beforehand, and the answer."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from ourodb.cql.schema.model import ColumnKind
from ourodb.cql.wire.primitives import Value
from ourodb.errors import InvalidRequest, RequestError
from ourodb.query.analysis.modifications import ModificationKind
from ourodb.query.coordinator.cas import Bound
from ourodb.query.plan.options import ExecuteOptions
from ourodb.query.plan.point_transaction import NamedRow, PointTransaction
from ourodb.query.plan.transaction import TransactionPlan
from ourodb.query.session.answer import Answer
from ourodb.query.session.evaluation import Evaluator, TransactionJob
from ourodb.query.session.plans import check_current
from ourodb.query.session.tracing import note_parts
from ourodb.query.session.waiting_writes import WaitingStatement, partitions_of
from ourodb.replication.ranges.transactions.gateway import Gateway
from ourodb.replication.ranges.write_messages import Outcome
from ourodb.storage.records.keys import ALL_ROWS, Slice

TWICE = "Transaction contains multiple updates to the same key and fields"


class TransactionStatements:
    """Those of one node."""

    def __init__(self, evaluator: Evaluator, gateway: Gateway) -> None:
        self._evaluator = evaluator
        self._gateway = gateway

    def run(
        self, plan: TransactionPlan, values: Sequence[Value], options: ExecuteOptions, answer: Answer
    ) -> None:
        """Have the leaders carry it out, and answer.

        Raises:
            RequestError: nothing was begun.
        """
        evaluator = self._evaluator

        def done(outcome: Outcome | RequestError) -> None:
            if isinstance(outcome, RequestError):
                answer.error(outcome)
                return
            if answer.trace is not None:
                note_parts(
                    answer.trace, outcome.parts, [evaluator.rows.of(each).keys for each in plan.tables]
                )
            answer.warn(outcome.warnings)
            metadata = plan.metadata(options.version)
            if metadata is None:
                answer(None)
            else:
                answer.rows(metadata, outcome.rows)

        check_current((plan,), options, evaluator.coordinator.cluster)
        job = TransactionJob(evaluator, plan, values, options)
        if plan.point_plan is None or _shares_partitions(plan.point_plan, job.named):
            check_reads(plan, values, options)
        if plan.point_plan is None:
            partitions = partitions_of([Bound(update, values) for update in plan.updates], options)
        else:
            rows = [job.named[number] for number, _ in plan.point_plan.updates]
            partitions = [(row.keys.table.keyspace, row.keys.table.name, row.position) for row in rows]
        if not partitions:
            answer.end_turn()
        elif not answer.take_turn(partitions, is_shared=True):
            resume = partial(self.run, plan, values, options, answer)
            WaitingStatement(evaluator.coordinator, answer, resume).start_when_due()
            return
        answer.will_come()
        self._gateway.run(job, options.consistency, done, is_transaction=True, only_reads=not plan.updates)


def _shares_partitions(point_plan: PointTransaction, named: Sequence[NamedRow]) -> bool:
    """Whether two updates are about one partition of one table."""
    partitions = {(named[number].keys, named[number].position) for number, _ in point_plan.updates}
    return len(partitions) < len(point_plan.updates)


class _Changed:
    """What the updates so far change of one partition.

    Attributes:
        slices: that are deleted.
        names: of changed columns, by row; "" stands for all of a row, None as a row for the static columns.
    """

    __slots__ = ("names", "slices")

    def __init__(self) -> None:
        self.slices: list[Slice] = []
        self.names: dict[bytes | None, set[str]] = {}

    def has(self, row: bytes | None, name: str) -> bool:
        if not self.names.get(row, set()).isdisjoint((name, "")):
            return True
        return row is not None and any(start <= row < end for start, end in self.slices)


def check_reads(plan: TransactionPlan, values: Sequence[Value], options: ExecuteOptions) -> None:
    """
    Raises:
        InvalidRequest: an update has to read what an earlier one makes of a column (``v += 1``, ``l[0] = 1``). All that
            a transaction reads is from before its changes.
    """
    if not any(plan.read_by[1:]):
        return
    changed: dict[tuple[int, bytes], _Changed] = {}
    for update, read in zip(plan.updates, plan.read_by, strict=True):
        rows = update.rows(values, options)
        keys = [None if row is None else update.keys.clustering(row) for row in rows or ()]
        modification, columns = update.modification, update.table.columns
        for position in update.positions(values, options):
            before = changed.setdefault((update.table.incarnation, position), _Changed())
            for name in read:
                of = (None,) if columns[name].kind is ColumnKind.STATIC else keys
                if any(before.has(key, name) for key in of):
                    raise InvalidRequest(TWICE)
            if rows is None:
                assert modification.restrictions is not None
                slices = modification.restrictions.slices(values, options)
                before.slices += ALL_ROWS if slices is None else slices
                if slices is None:
                    before.names[None] = {""}
            elif modification.kind is ModificationKind.DELETE and not modification.operations:
                for key in keys:
                    before.names[key] = {""}
            for operation in modification.operations:
                name = operation.column.name
                for key in (None,) if operation.column.kind is ColumnKind.STATIC else keys:
                    before.names.setdefault(key, set()).add(name)
