"""Lets unprepared statements that differ only in their literals share one plan.

The *shape* of a text is that text with a ``?`` for each literal. A shape that comes a second time is compiled. Later
texts run its plan, with their literals as the bound values. That must change nothing for the client, so:

- A pattern only guesses where the literals are. Each guess stands between separators, each ``?`` has to be a marker for
  the parser, and each literal one token for the lexer. The text then has the tokens of its shape.
- Each marker is the whole value of a column, of TTL or of TIMESTAMP. Inside of a term, a literal takes part in the
  choice of types and functions.
- The plan must never use its text. Commands for leaders carry it, warnings about tombstones quote it, and paging states
  hold its hash. That leaves plain writes, and reads of one row.
- A shape reports no error. A text with a wrong literal is compiled on its own.
"""

from __future__ import annotations

import re
from typing import Any, Final

from ourodb import limits
from ourodb.cql.analysis.fitting import test_constant
from ourodb.cql.analysis.functions.core import Assignment
from ourodb.cql.analysis.terms import parse_constant
from ourodb.cql.plan.modification import ModificationPlan
from ourodb.cql.plan.select import SelectPlan
from ourodb.cql.syntax import ast
from ourodb.cql.syntax.parser import tokens_of
from ourodb.cql.syntax.parser.terms import constant
from ourodb.cql.types.base import CqlType
from ourodb.cql.types.native import NATIVE_TYPES
from ourodb.cql.wire.codes import LOCAL_SERIAL, SERIAL
from ourodb.cql.wire.primitives import Value
from ourodb.cql.wire.requests import QueryParameters
from ourodb.errors import RequestError
from ourodb.session.compiler import Compiler
from ourodb.session.plans import SchemaMismatch
from ourodb.session.statements import StatementCache
from ourodb.storage.resolve import may_have_elements

# A LIMIT stays in the shape, since a read of one row needs to know it.
_split: Final = re.compile(
    r"([ \t\r\n(,=])"
    r"((?:'[^']*+')+|(?<!(?i:LIMIT) )-?[0-9][\w.+-]*+|[0-9A-Fa-f]{8}-[\w-]*+|(?i:true|false))"
    r"(?![^ \t\r\n),;])",
    re.ASCII,
).split


class Shape:
    """The plan of a shape; None if its texts can't share one."""

    def __init__(self, plan: SelectPlan | ModificationPlan | None) -> None:
        self.plan = plan
        self._markers = [] if plan is None else [(each.type, _kinds(each.type)) for each in plan.variables]

    def bind(self, literals: list[str], parameters: QueryParameters) -> bool:
        """Make the literals the values of the request. Returns False if the text needs a plan of its own."""
        plan = self.plan
        if plan is None or len(literals) != len(self._markers):
            return False
        if isinstance(plan, SelectPlan) and (
            parameters.page_size == 1
            or parameters.paging_state
            or parameters.consistency in (SERIAL, LOCAL_SERIAL)
        ):
            # These are read as pages (``Reads.run``).
            return False
        values: list[Value] = []
        try:
            tokens = tokens_of(" ".join(literals))
            if tokens.texts != literals:
                return False
            for type_, kinds in self._markers:
                literal = constant(tokens)
                if literal is None or literal.kind not in kinds:
                    return False
                value = parse_constant(literal, type_)
                if type_.validator is not None:
                    type_.validator(value)
                values.append(value)
        except RequestError:
            return False
        # The compiler refuses an empty key, and that error is counted elsewhere than those of a running plan.
        if b"" in values and any(values[index] == b"" for index in plan.partition_key_indexes):
            return False
        parameters.values = values
        return True


class Shapes:
    """Finds the plans of the unprepared statements of one node."""

    def __init__(self, compiler: Compiler, texts: StatementCache[Any]) -> None:
        """Args:
        texts: keeps the plans that are for one text alone.
        """
        self._compiler = compiler
        self._texts = texts
        self._shapes: StatementCache[Shape] = StatementCache()

    def plan_of(self, text: str, keyspace: str | None, parameters: QueryParameters) -> Any:
        """The plan of a QUERY. If it is a shape's, ``parameters`` get its values. Raises as ``Compiler.compile``."""
        epoch = self._compiler.epoch
        plan = self._texts.get(text, keyspace, epoch)
        if plan is not None:
            return plan
        new = ""
        if (
            len(text) <= limits.CACHED_STATEMENT_BYTES_MAX
            and not parameters.values
            and parameters.names is None
        ):
            parts = _split(text)
            if literals := parts[2::3]:
                parts[2::3] = "?" * len(literals)
                marked = "".join(parts)
                shape = self._shapes.get(marked, keyspace, epoch)
                if shape is None:
                    new = marked
                elif shape.bind(literals, parameters):
                    return shape.plan
        plan = self._compiler.compile(text, keyspace)
        self._texts.offer(text, keyspace, epoch, plan)
        if new and _ignores_text(plan) and self._shapes.wants(new, epoch):
            self._shapes.keep(new, keyspace, Shape(self._compile(new, keyspace)))
        return plan

    def _compile(self, marked: str, keyspace: str | None) -> Any:
        """The plan of a shape, or None if it might not mean what its texts mean."""
        try:
            statement = self._compiler.parse(marked)
            if _count_whole_values(statement) != marked.count("?"):
                return None
            plan = self._compiler.plan(statement, marked, keyspace)
        except (RequestError, SchemaMismatch):
            return None
        is_native = all(each.type.cql_name in NATIVE_TYPES for each in plan.variables)
        return plan if is_native and _ignores_text(plan) else None


def _kinds(type_: CqlType) -> list[ast.ConstantKind]:
    """The kinds of literals that a native type takes."""
    return [
        kind
        for kind in ast.ConstantKind
        if test_constant(ast.Constant(kind, "0"), type_) is not Assignment.NOT
    ]


def _ignores_text(plan: object) -> bool:
    if isinstance(plan, SelectPlan):
        return plan.point is not None and not (plan.table.virtual or may_have_elements(plan.table))
    return isinstance(plan, ModificationPlan) and not (
        plan.is_conditional
        or plan.is_counter
        or plan.reads
        or plan.called
        or plan.modification.is_of_short_row
    )


def _count_whole_values(statement: object) -> int:
    """How many markers are whole values; 0 if there are other or named ones, or WHERE holds another term."""
    if not isinstance(statement, ast.Insert | ast.Update | ast.Delete | ast.Select):
        return 0
    where = () if isinstance(statement, ast.Insert) else statement.where
    terms: list[object] = [each.value if isinstance(each, ast.Relation) else None for each in where]
    if not all(isinstance(term, ast.Marker) for term in terms) or any(statement.markers):
        return 0
    if isinstance(statement, ast.Insert):
        terms += [*statement.values, statement.ttl, statement.timestamp]
    elif isinstance(statement, ast.Update):
        terms += [each.value for each in statement.assignments if isinstance(each, ast.SetColumn)]
        terms += [statement.ttl, statement.timestamp]
    elif isinstance(statement, ast.Delete):
        terms.append(statement.timestamp)
    count = sum(isinstance(term, ast.Marker) for term in terms)
    return count if count == len(statement.markers) else 0
