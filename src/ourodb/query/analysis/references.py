"""Values that a transaction takes from rows that it has read: ``row.column``, with an element or a field of it.

A reference is like one more bind marker: what it stands for follows the client's values in the list that plans read.

Source: Apache Cassandra 6, ``RowDataReference``.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, fields, is_dataclass

from ourodb.cql.schema.model import Schema
from ourodb.cql.syntax import ast
from ourodb.cql.types import CqlType
from ourodb.cql.wire.primitives import Value
from ourodb.errors import InvalidRequest
from ourodb.query.analysis.bound import BoundTerm, ColumnSpec, Computed, Context, Sum
from ourodb.query.analysis.conditions import Take, element_of, field_of
from ourodb.query.analysis.functions.core import Assignment, Environment, assignment_of_types
from ourodb.query.analysis.functions.operations import operators
from ourodb.query.analysis.terms import prepare

ReadRow = Sequence[bytes | None]
"""The values of one row that was read."""


@dataclass(slots=True, eq=False)
class Reference:
    """One value of one row.

    Attributes:
        spec: of the value; named as it was written.
        inner: where the values of the references in its key are, as ``b.k`` in ``a.m[b.k]``; before its own.
    """

    row: str
    column: int
    spec: ColumnSpec
    take: Take | None
    inner: Sequence[int] = ()

    def value(
        self, rows: Mapping[str, ReadRow | None], values: Sequence[Value], environment: Environment
    ) -> bytes | None:
        """Return the referenced value from the rows that were read; None also if the row doesn't exist."""
        row = rows[self.row]
        found = None if row is None else row[self.column]
        if found is None or self.take is None:
            return found
        if any(values[index] is None for index in self.inner):
            return None
        return self.take(found, values, environment)


class TransactionContext(Context):
    """What the statements of a transaction have in common.

    Attributes:
        rows: the columns of each row that can be referred to.
        references: those met so far; the value of each follows those of the markers.
        prior: the name of the row that the present update adds to; empty if it reads its rows itself.
    """

    __slots__ = ("_markers", "_numbers", "prior", "references", "rows")

    def __init__(self, schema: Schema, keyspace: str | None, markers: ast.Markers) -> None:
        super().__init__(schema, keyspace, markers)
        self.rows: dict[str, Sequence[ColumnSpec]] = {}
        self.references: list[Reference] = []
        self.prior = ""
        self._markers = len(markers)
        self._numbers: dict[ast.Reference, int] = {}

    def bound_variables(self) -> list[ColumnSpec]:
        """Return the specs of the markers met so far; all of them once the whole transaction is analysed."""
        return [spec for spec in self.variables if spec is not None]

    def reference(self, term: ast.Reference) -> Reference:
        """The reference that a term is.

        Raises:
            InvalidRequest: with Cassandra's text.
        """
        return self.references[self._number(term)]

    def reference_type(self, term: ast.Reference) -> CqlType:
        """Return the referenced value's type. Raises as ``reference``."""
        return self.reference(term).spec.type

    def refer(self, term: ast.Reference, receiver: ColumnSpec) -> BoundTerm:
        """The term as a value for ``receiver``. Raises as ``reference``."""
        number = self._number(term)
        spec = self.references[number].spec
        if assignment_of_types(spec.type, receiver.type) is Assignment.NOT:
            raise InvalidRequest(
                f'Invalid reference type {spec.type} ({spec.name}) for "{receiver.name}" of type {receiver.type}'
            )
        index = self._markers + number
        return Computed(receiver.type, lambda values, environment: values[index])

    def added(self, op: str, value: ast.Term, receiver: ColumnSpec) -> Sum | None:
        """Return the parts of ``column = column op value``; a transaction reads the old value."""
        type = receiver.type
        meanings = [
            function
            for function in operators(op)
            if function.argument_types[0] == type and function.return_type == type
        ]
        if not meanings:
            return None
        function = next((each for each in meanings if each.argument_types[1] == type), meanings[0])
        before = self.refer(ast.Reference(self.prior, receiver.name), receiver) if self.prior else None
        change = prepare(value, receiver._replace(type=function.argument_types[1]), self)
        return Sum(function, before, change)

    def _number(self, term: ast.Reference) -> int:
        number = self._numbers.get(term)
        if number is None:
            found = self._find(term)
            number = self._numbers[term] = len(self.references)
            self.references.append(found)
        return number

    def _find(self, term: ast.Reference) -> Reference:
        specs = self.rows.get(term.row)
        if specs is None:
            raise InvalidRequest(f"Cannot resolve reference to tuple '{term.row}'.")
        if term.column is None:
            raise InvalidRequest(
                f"Row reference ({term.row}) can only be used with IS NULL/IS NOT NULL conditions"
            )
        index = next((index for index, spec in enumerate(specs) if spec.name == term.column), None)
        if index is None:
            raise InvalidRequest(f"Column '{term.column}' does not exist in tuple '{term.row}'.")
        spec, take = specs[index]._replace(type=specs[index].type.frozen()), None
        if term.field is not None:
            take, spec = field_of(spec, term.field)
        elif term.key is not None:
            take, spec = element_of(spec, term.key, self)
        inner = [self._markers + self._number(each) for each in references_in(term.key)]
        return Reference(term.row, index, spec._replace(name=str(term)), take, inner)


def references_in(node: object) -> Iterator[ast.Reference]:
    """The outermost references in a part of a statement, or in a tuple of parts."""
    if isinstance(node, ast.Reference):
        yield node
    elif isinstance(node, tuple):
        for part in node:
            yield from references_in(part)
    elif not isinstance(node, ast.Constant | ast.Marker | ast.ColumnRef) and is_dataclass(node):
        for field in fields(node):
            yield from references_in(getattr(node, field.name))
