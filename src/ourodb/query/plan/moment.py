"""``SELECT ... AS OF moment``: any timestamp, or a duration before now, such as ``'-30s'`` or ``-10m``."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from ourodb.cql.schema.model import Table
from ourodb.cql.syntax import ast
from ourodb.cql.types import DURATION, TIMESTAMP
from ourodb.cql.wire.primitives import UnsetType, Value
from ourodb.errors import InvalidRequest
from ourodb.query.analysis.bound import BoundTerm, ColumnSpec, Context
from ourodb.query.analysis.terms import prepare
from ourodb.query.plan.options import ExecuteOptions

NAME: Final = "[as of]"
DAY_US: Final = 86_400_000_000


class Moment:
    """The term behind AS OF."""

    __slots__ = ("_ago_us", "_term")

    def __init__(self, term: ast.Term, table: Table, context: Context) -> None:
        """Check the term. Raises InvalidRequest if it isn't a time, or the keyspace keeps no old row versions."""
        keyspace = context.schema.keyspaces.get(table.keyspace)
        if keyspace is None or not keyspace.has_leaders:
            raise InvalidRequest(
                f"AS OF needs leaders, which keyspace '{table.keyspace}' doesn't have: only keyspaces that were made"
                " WITH consistency = 'global' keep old versions of their rows"
            )
        self._ago_us: int | None = None
        self._term: BoundTerm | None = None
        if isinstance(term, ast.Constant) and _is_duration(term):
            months, days, nanoseconds = DURATION.decode(DURATION.parse(term.text))  # type: ignore[misc]
            self._ago_us = -(nanoseconds // 1_000 + days * DAY_US)
            if months or self._ago_us < 0:
                raise InvalidRequest(
                    f"AS OF {term}: a duration is before now, in days at most, such as '-30s' or '-2h'"
                )
        else:
            receiver = ColumnSpec(table.keyspace, table.name, NAME, TIMESTAMP)
            self._term = prepare(term, receiver, context)

    def at_us(self, values: Sequence[Value], options: ExecuteOptions) -> int:
        """Return the time in microseconds since the epoch. Raises as ``SelectPlan.at_us``."""
        now_us = options.clock.wall_us()
        if self._term is None:
            assert self._ago_us is not None
            return now_us - self._ago_us
        value = self._term.evaluate(values, options)
        if value is None or isinstance(value, UnsetType) or not value:
            raise InvalidRequest("Invalid null value of AS OF")
        # The whole millisecond is over.
        at_us = int.from_bytes(value, "big", signed=True) * 1_000 + 999
        if at_us - 999 > now_us:
            raise InvalidRequest(f"AS OF {TIMESTAMP.literal(value)}: that is still to come")
        return max(min(at_us, now_us), 1)


def _is_duration(term: ast.Constant) -> bool:
    """Whether the constant is a duration, quoted or not."""
    if term.kind is ast.ConstantKind.DURATION:
        return True
    if term.kind is not ast.ConstantKind.STRING or not term.text.startswith("-"):
        return False
    try:
        DURATION.parse(term.text)
    except InvalidRequest:
        return False
    return True
