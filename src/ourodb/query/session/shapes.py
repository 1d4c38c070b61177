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

A text that comes with bound values is its own shape. If a shape's plan has a recipe, its QUERYs join bundles as the
EXECUTEs of a prepared statement do (``Queries``).
"""

from __future__ import annotations

import struct
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from ourodb.cql.syntax import ast
from ourodb.cql.syntax.parser import tokens_of
from ourodb.cql.syntax.parser.terms import constant
from ourodb.cql.types.base import CqlType
from ourodb.cql.types.native import NATIVE_TYPES
from ourodb.cql.wire.codes import LOCAL_SERIAL, QUERY_VALUES, SERIAL
from ourodb.cql.wire.requests import QueryParameters
from ourodb.errors import RequestError
from ourodb.query.analysis.assignability import test_constant
from ourodb.query.analysis.functions.core import Assignment
from ourodb.query.analysis.terms import parse_constant
from ourodb.query.plan.literals import lift, values_of
from ourodb.query.plan.modification import ModificationPlan
from ourodb.query.plan.recipe import Recipe
from ourodb.query.plan.select import SelectPlan
from ourodb.query.session.compiler import Compiler, is_long
from ourodb.query.session.plans import SchemaMismatch
from ourodb.query.session.statements import PreparedStatement, StatementCache
from ourodb.storage.read.resolve import may_have_elements

if TYPE_CHECKING:
    from ourodb.query.plan.literals import Conversion

_pack_short: Final = struct.Struct(">H").pack
_pack_int: Final = struct.Struct(">i").pack
_pack_flags_count: Final = struct.Struct(">BH").pack


class Shape:
    """A shape that was compiled.

    Attributes:
        statement: has its plan, and no id; None if there is no plan to share.
        recipe: of the plan, if bundles may use it.
        conversions: for each marker; None if texts with literals can't share the plan.
    """

    def __init__(self, statement: PreparedStatement[Any] | None, takes_literals: bool) -> None:
        self.statement = statement
        self.recipe: Recipe | None = None
        self.conversions: tuple[Conversion, ...] | None = None
        if statement is None:
            return
        plan = statement.plan
        self.recipe = plan.recipe
        if takes_literals:
            self.conversions = tuple([conversion_of(each.type) for each in plan.variables])

    def bind(self, literals: list[bytes], parameters: QueryParameters) -> Any:
        """Make the literals the values of the request, and return the plan; None if the text needs its own."""
        if self.statement is None or self.conversions is None:
            return None
        plan = self.statement.plan
        if isinstance(plan, SelectPlan) and (
            parameters.page_size == 1
            or parameters.paging_state
            or parameters.consistency in (SERIAL, LOCAL_SERIAL)
        ):
            # These are read as pages (``Reads.run``).
            return None
        values = values_of(literals, self.conversions)
        # The compiler refuses an empty key, and that error is counted elsewhere than those of a running plan.
        if values is None or any(values[index] == b"" for index in plan.partition_key_indexes):
            return None
        parameters.values = [*values]
        return plan


class Shapes:
    """Finds the plans of the unprepared statements of one node."""

    def __init__(self, compiler: Compiler, texts: StatementCache[Any]) -> None:
        """Args:
        texts: keeps the plans that are for one text alone.
        """
        self._compiler = compiler
        self._texts = texts
        self._shapes: StatementCache[Shape] = StatementCache()

    def find(self, marked: str, keyspace: str | None) -> Shape | None:
        """The shape with this text, if it was compiled for the present schema."""
        return self._shapes.get(marked, keyspace, self._compiler.epoch)

    def plan_of(self, text: str, keyspace: str | None, parameters: QueryParameters) -> Any:
        """The plan of a QUERY. If it is a shape's, ``parameters`` get its values. Raises as ``Compiler.compile``."""
        epoch, marked = self._compiler.epoch, text
        literals: list[bytes] = []
        if not (parameters.values or parameters.names is not None or is_long(text)):
            lifted, literals = lift(text.encode())
            marked = lifted.decode()
        shape = self.find(marked, keyspace)
        plan = shape.bind(literals, parameters) if shape is not None and literals else None
        if plan is not None:
            return plan
        plan = self._texts.get(text, keyspace, epoch)
        if plan is None:
            plan = self._compiler.compile(text, keyspace)
            self._texts.offer(text, keyspace, epoch, plan)
        if shape is None:
            is_useful = _ignores_text(plan) if literals else getattr(plan, "recipe", None) is not None
            if is_useful and self._shapes.wants(marked, epoch):
                self._shapes.keep(marked, keyspace, self._compile(marked, keyspace, bool(literals)))
        return plan

    def _compile(self, marked: str, keyspace: str | None, is_lifted: bool) -> Shape:
        try:
            statement = self._compiler.parse(marked)
            is_whole = _count_whole_values(statement) == marked.count("?")
            if is_lifted and not is_whole:
                return Shape(None, False)
            plan = self._compiler.plan(statement, marked, keyspace)
        except RequestError, SchemaMismatch:
            return Shape(None, False)
        is_native = all(each.type.cql_name in NATIVE_TYPES for each in plan.variables)
        takes_literals = is_whole and is_native and _ignores_text(plan)
        return Shape(PreparedStatement(b"", marked, keyspace, plan, self._compiler.epoch), takes_literals)


class Queries:
    """Presents some QUERYs of one session to ``recipe.bind`` as EXECUTEs, whose ids are the texts of their shapes."""

    def __init__(self, shapes: Shapes, version: int, keyspace: str | None) -> None:
        self._shapes = shapes
        self._version = version
        self._keyspace = keyspace
        self._found: dict[bytes, Shape] = {}

    def as_execute(self, body: bytes) -> bytes | None:
        """The body of the EXECUTE that means the same as a QUERY's; None if there is none with a recipe."""
        text_end = 4 + int.from_bytes(body[:4], "big")
        # The level comes first, and the flag for values is in the last byte of the flags.
        flags_at = text_end + (5 if self._version >= 5 else 2)
        if flags_at >= len(body):
            return None
        id, flags = body[4:text_end], body[flags_at]
        literals: list[bytes] | None = None
        if not flags & QUERY_VALUES:
            id, literals = lift(id)
        shape = self._found.get(id) or self._find(id)
        if shape is None:
            return None
        parts = [_pack_short(len(id)), id, b"\0\0" if self._version >= 5 else b""]
        if literals is None:
            parts.append(body[text_end:])
            return b"".join(parts)
        values = None if shape.conversions is None else values_of(literals, shape.conversions)
        if values is None:
            return None
        parts.append(body[text_end:flags_at])
        parts.append(_pack_flags_count(flags | QUERY_VALUES, len(values)))
        for value in values:
            parts.append(_pack_int(len(value)))
            parts.append(value)
        parts.append(body[flags_at + 1 :])
        return b"".join(parts)

    def recipe_of(self, id: bytes) -> Recipe | None:
        """For an id that ``as_execute`` has made."""
        return self._found[id].recipe

    def statement_of(self, id: bytes) -> PreparedStatement[Any] | None:
        """For an id that ``as_execute`` has made."""
        return self._found[id].statement

    def _find(self, id: bytes) -> Shape | None:
        try:
            shape = self._shapes.find(id.decode(), self._keyspace)
        except UnicodeDecodeError:
            return None
        if shape is None or shape.recipe is None:
            return None
        self._found[id] = shape
        return shape


def conversion_of(type_: CqlType) -> Conversion:
    """How literals become values of a native type."""
    kinds = [
        kind
        for kind in ast.ConstantKind
        if test_constant(ast.Constant(kind, "0"), type_) is not Assignment.NOT
    ]
    return type_.cql_name, partial(_value, type_, kinds)


def _value(type_: CqlType, kinds: list[ast.ConstantKind], literal: bytes) -> bytes | None:
    """The value that the compiler makes of a literal; None if it would refuse it, or the lexer would cut it."""
    try:
        text = literal.decode()
        tokens = tokens_of(text)
        found = constant(tokens) if tokens.texts == [text] else None
        if found is None or found.kind not in kinds:
            return None
        value = parse_constant(found, type_)
        if type_.validator is not None:
            type_.validator(value)
    except RequestError, UnicodeDecodeError:
        return None
    return value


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
