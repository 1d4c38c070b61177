"""Nested types: what changes when a user type does, and which types can replace each other.

A column's type contains its user types in full, so code that has a column needs no keyspace to read its values. ALTER
TYPE therefore rebuilds every type that mentions the changed one.

Source: Apache Cassandra 5, ``AbstractType``: ``withUpdatedUserType``, ``expandUserTypes``,
``isSerializationCompatibleWith``.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from ourodb.cql.schema.model import Table
from ourodb.cql.types import CqlType, ListType, MapType, SetType, TupleType, UserType, VectorType
from ourodb.errors import InvalidRequest

_READS = frozenset(
    {
        ("text", "ascii"),
        ("bigint", "timestamp"),
        ("timestamp", "bigint"),
        ("uuid", "timeuuid"),
    }
)
"""(type, other type whose values it can hold), beside blob, which holds everything that has no fixed length."""

_FIXED_LENGTH = ("bigint", "boolean", "counter", "double", "float", "int", "timestamp", "timeuuid", "uuid")


def fields_of(user_type: UserType) -> list[tuple[str, str]]:
    """The name of each field, with its type as CQL."""
    return list(zip(user_type.field_names, [part.cql_name for part in user_type.components], strict=True))


def mapped(part: CqlType, change: Callable[[CqlType], CqlType]) -> CqlType:
    """A type with ``change`` applied to each type directly inside it; the type itself when that changes nothing."""
    inner, frozen = tuple(map(change, part.parts)), not part.is_multicell
    if inner == part.parts:
        return part
    if isinstance(part, UserType):
        return UserType(part.keyspace, part.name, part.field_names, inner, frozen=frozen)
    if isinstance(part, ListType | SetType | MapType):
        return type(part)(*inner, frozen=frozen)
    if isinstance(part, VectorType):
        return VectorType(inner[0], part.dimension)
    return TupleType(inner) if isinstance(part, TupleType) else part


def with_user_type(part: CqlType, updated: UserType) -> CqlType:
    """The type with every mention of the user type replaced, each as frozen as it was."""
    if isinstance(part, UserType) and (part.keyspace, part.name) == (updated.keyspace, updated.name):
        return updated if part.is_multicell else updated.frozen()
    return mapped(part, lambda inner: with_user_type(inner, updated))


def types_in_keys(table: Table) -> list[CqlType]:
    """Types whose ordered forms the keys of a table's rows and elements are made of."""
    paths = [type_of_paths(column.type) for column in table.by_id.values()]
    return [column.type for column in table.clustering] + [path for path in paths if path is not None]


def type_of_paths(part: CqlType) -> CqlType | None:
    """Return the type that identifies a multicell column's elements: a set's element, a map's key; else None."""
    if part.is_multicell and isinstance(part, MapType):
        return part.key
    return part.element if part.is_multicell and isinstance(part, SetType) else None


def fields_in_keys(table: Table) -> dict[str, int]:
    """Return how many fields of each user type the table's keys encode; empty if they contain none."""
    found: dict[str, int] = {}

    def visit(part: CqlType) -> CqlType:
        if isinstance(part, UserType):
            count = len(part.components)
            found[part.name] = min(count, table.key_fields.get(part.name, count))
        return mapped(part, visit)

    for part in types_in_keys(table):
        visit(part)
    return found


def without_user_types(part: CqlType) -> CqlType:
    """The type with tuples in place of user types, as dropped columns keep it."""
    if isinstance(part, UserType):
        return TupleType(tuple(without_user_types(component).frozen() for component in part.components))
    return mapped(part, without_user_types)


def statement_text(part: CqlType) -> str:
    """The type as Cassandra's messages quote a statement: user types with their keyspace, tuples not as frozen."""
    if isinstance(part, UserType):
        shown = f"{part.keyspace}.{part.name}"
        return shown if part.is_multicell else f"frozen<{shown}>"
    if isinstance(part, TupleType):
        return f"tuple<{', '.join(map(statement_text, part.components))}>"
    if isinstance(part, VectorType):
        return f"vector<{statement_text(part.element)}, {part.dimension}>"
    if isinstance(part, MapType):
        shown = f"map<{statement_text(part.key)}, {statement_text(part.element)}>"
    elif isinstance(part, ListType | SetType):
        shown = f"{'list' if isinstance(part, ListType) else 'set'}<{statement_text(part.element)}>"
    else:
        return part.cql_name
    return shown if part.is_multicell else f"frozen<{shown}>"


def holders_of_durations(part: CqlType) -> str:
    """What messages call the columns of a type that is or contains a duration."""
    if part.is_collection:
        return "collections containing durations"
    if isinstance(part, UserType):
        return "UDTs containing durations"
    return "tuples containing durations" if isinstance(part, TupleType) else "duration columns"


def in_dependency_order(types: Mapping[str, UserType]) -> list[UserType]:
    """User types of a keyspace, each after those that it is made of; by name where that leaves a choice."""
    ordered: list[UserType] = []
    placed: dict[str, bool] = {}

    def place(user_type: UserType) -> None:
        if user_type.name in placed:
            return
        placed[user_type.name] = True
        for name in sorted(types):
            if name != user_type.name and user_type.references_udt(user_type.keyspace, name):
                place(types[name])
        ordered.append(user_type)

    for name in sorted(types):
        place(types[name])
    return ordered


def can_replace(new: CqlType, dropped: CqlType) -> bool:
    """Whether a column of type ``new`` may be added where one of type ``dropped`` was."""
    if new == dropped:
        return True
    if new.is_multicell != dropped.is_multicell or isinstance(new, UserType):
        return False
    if isinstance(new, MapType):
        return (
            isinstance(dropped, MapType)
            and _sorts_like(new.key, dropped.key)
            and can_replace(new.element, dropped.element)
        )
    if isinstance(new, SetType):
        return isinstance(dropped, SetType) and _sorts_like(new.element, dropped.element)
    if isinstance(new, ListType):
        return isinstance(dropped, ListType) and can_replace(new.element, dropped.element)
    if isinstance(new, TupleType):
        return (
            isinstance(dropped, TupleType)
            and len(new.components) >= len(dropped.components)
            and all(map(can_replace, new.components, dropped.components))
        )
    if new.cql_name == "blob":
        return not dropped.is_collection and dropped.cql_name not in _FIXED_LENGTH
    return (new.cql_name, dropped.cql_name) in _READS


def _sorts_like(new: CqlType, dropped: CqlType) -> bool:
    if isinstance(new, UserType | TupleType) and isinstance(dropped, TupleType):
        # User types are on record as tuples, and may have gained fields since.
        return len(new.components) >= len(dropped.components) and all(
            map(_sorts_like, new.components, dropped.components)
        )
    if new.is_collection and type(new) is type(dropped):
        return all(map(_sorts_like, new.parts, dropped.parts))
    return new == dropped or (new.cql_name, dropped.cql_name) in (
        ("text", "ascii"),
        ("blob", "ascii"),
        ("blob", "text"),
    )


def check_nesting(part: CqlType, message: str) -> None:
    """Refuse a non-frozen user type that has non-frozen collections inside.

    Raises:
        InvalidRequest: with ``message``.
    """
    if (
        isinstance(part, UserType)
        and part.is_multicell
        and any(field.is_multicell for field in part.components)
    ):
        raise InvalidRequest(message)
