"""Names and types as they are written."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TypeAlias

from ourodb.cql.syntax.lexer import NOT_TYPE_WORDS
from ourodb.cql.types.base import quote_string
from ourodb.cql.types.identifiers import quote_identifier


@dataclass(slots=True, unsafe_hash=True)
class QualifiedName:
    """A table, index, view, function or user type, with its keyspace if one was written."""

    keyspace: str | None
    name: str

    def __str__(self) -> str:
        name = quote_identifier(self.name)
        return name if self.keyspace is None else f"{quote_identifier(self.keyspace)}.{name}"


@dataclass(frozen=True, slots=True)
class NativeTypeName:
    """``int``, ``text``, ...; name is lower case, as written (``varchar`` stays ``varchar``)."""

    name: str

    def __str__(self) -> str:
        return self.name


@dataclass(frozen=True, slots=True)
class CollectionTypeName:
    """``list<element>``, ``set<element>`` or ``map<key, value>``; kind is the first word, in lower case."""

    kind: str
    parts: tuple[TypeName, ...]

    def __str__(self) -> str:
        return f"{self.kind}<{', '.join(map(str, self.parts))}>"


@dataclass(frozen=True, slots=True)
class TupleTypeName:
    elements: tuple[TypeName, ...]

    def __str__(self) -> str:
        return f"tuple<{', '.join(map(str, self.elements))}>"


@dataclass(frozen=True, slots=True)
class VectorTypeName:
    """``vector<element, dimension>``; the dimension may be zero or negative here."""

    element: TypeName
    dimension: int

    def __str__(self) -> str:
        return f"vector<{self.element}, {self.dimension}>"


@dataclass(frozen=True, slots=True)
class FrozenTypeName:
    """``frozen<inner>``; inner is neither native nor custom."""

    inner: TypeName

    def __str__(self) -> str:
        return f"frozen<{self.inner}>"


@dataclass(frozen=True, slots=True)
class UserTypeName:
    """A user-defined type."""

    keyspace: str | None
    name: str

    def __str__(self) -> str:
        # The name of a native type must be quoted, too.
        name = f'"{self.name}"' if self.name in NOT_TYPE_WORDS else quote_identifier(self.name)
        return name if self.keyspace is None else f"{quote_identifier(self.keyspace)}.{name}"


@dataclass(frozen=True, slots=True)
class CustomTypeName:
    """A type given by the name of its Java class, in quotes."""

    class_name: str

    def __str__(self) -> str:
        return quote_string(self.class_name)


TypeName: TypeAlias = (
    NativeTypeName
    | CollectionTypeName
    | TupleTypeName
    | VectorTypeName
    | FrozenTypeName
    | UserTypeName
    | CustomTypeName
)
