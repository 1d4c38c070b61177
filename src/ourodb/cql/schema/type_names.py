"""From a type as it is written to the type.

What may be frozen, and what must be, is decided on the written form: ``frozen<>`` around a collection freezes
everything inside it, tuples and vectors are always frozen, and what stands inside a collection that isn't frozen must
be frozen itself.

Source: Apache Cassandra 5, ``CQL3Type.Raw``.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TypeAlias

from ourodb.cql.schema.model import Schema
from ourodb.cql.syntax import ast
from ourodb.cql.types import (
    NATIVE_TYPES,
    CqlType,
    ListType,
    MapType,
    SetType,
    TupleType,
    UserType,
    VectorType,
    parse_class_name,
)
from ourodb.errors import ConfigurationException, InvalidRequest

UserTypes: TypeAlias = Mapping[str, UserType]


def resolve_type(name: ast.TypeName, keyspace: str, schema: Schema) -> CqlType:
    """The type that ``name`` means for something in ``keyspace``.

    Raises:
        RequestError: with Cassandra's class and text: unknown, of another keyspace, wrongly frozen or nested.
    """
    holder = schema.keyspaces.get(keyspace)
    if holder is None:
        raise ConfigurationException(f"Keyspace {keyspace} doesn't exist")
    return _resolved(name, False, keyspace, holder.types)


def is_plain(name: ast.TypeName, native: str) -> bool:
    """Whether ``name`` is the simple type ``native``."""
    return isinstance(name, ast.NativeTypeName) and name.name == native


def _resolved(name: ast.TypeName, frozen: bool, keyspace: str, types: UserTypes) -> CqlType:
    if isinstance(name, ast.FrozenTypeName):
        return _resolved(name.inner, True, keyspace, types)
    if isinstance(name, ast.NativeTypeName):
        return NATIVE_TYPES[name.name]
    if isinstance(name, ast.UserTypeName):
        return _user_type(name, frozen, keyspace, types)
    if isinstance(name, ast.TupleTypeName):
        for part in name.elements:
            if is_plain(part, "counter"):
                raise InvalidRequest("Counters are not allowed inside tuples")
        return TupleType(tuple(_resolved(part, True, keyspace, types) for part in name.elements))
    if isinstance(name, ast.VectorTypeName):
        return VectorType(_resolved(name.element, frozen, keyspace, types), name.dimension)
    if isinstance(name, ast.CustomTypeName):
        return parse_class_name(name.class_name)
    return _collection(name, frozen, keyspace, types)


def _collection(name: ast.CollectionTypeName, frozen: bool, keyspace: str, types: UserTypes) -> CqlType:
    shown = _shown(name, frozen)
    # Cassandra looks at the values of a map before its keys.
    *keys, value = name.parts
    if not frozen:
        _check_nested(value, shown)
    if any(is_plain(part, "counter") for part in name.parts):
        raise InvalidRequest(f"Counters are not allowed inside collections: {shown}")
    if is_plain(value, "duration") and name.kind == "set":
        raise InvalidRequest(f"Durations are not allowed inside sets: {shown}")
    for key in keys:
        if is_plain(key, "duration"):
            raise InvalidRequest(f"Durations are not allowed as map keys: {shown}")
        if not frozen:
            _check_nested(key, shown)
    element = _resolved(value, frozen, keyspace, types)
    if keys:
        return MapType(_resolved(keys[0], frozen, keyspace, types), element, frozen=frozen)
    return (ListType if name.kind == "list" else SetType)(element, frozen=frozen)


def _check_nested(part: ast.TypeName, shown: str) -> None:
    if isinstance(part, ast.CollectionTypeName | ast.UserTypeName):
        kind = "UDTs" if isinstance(part, ast.UserTypeName) else "collections"
        raise InvalidRequest(f"Non-frozen {kind} are not allowed inside collections: {shown}")


def _user_type(name: ast.UserTypeName, frozen: bool, keyspace: str, types: UserTypes) -> CqlType:
    if name.keyspace is not None and name.keyspace != keyspace:
        raise InvalidRequest(
            f"Statement on keyspace {keyspace} cannot refer to a user type in keyspace {name.keyspace}; user types can "
            "only be used in the keyspace they are defined in"
        )
    found = types.get(name.name)
    if found is None:
        raise InvalidRequest(f"Unknown type {keyspace}.{name.name}")
    return found.frozen() if frozen else found


def _shown(name: ast.TypeName, frozen: bool) -> str:
    """As Cassandra's messages show a type that it hasn't resolved yet."""
    if isinstance(name, ast.FrozenTypeName):
        return _shown(name.inner, True)
    if isinstance(name, ast.TupleTypeName):
        return f"tuple<{', '.join(_shown(part, True) for part in name.elements)}>"
    if isinstance(name, ast.VectorTypeName):
        return f"vector<{_shown(name.element, False)}, {name.dimension}>"
    if isinstance(name, ast.UserTypeName):
        shown = name.name if name.keyspace is None else f"{name.keyspace}.{name.name}"
    elif isinstance(name, ast.CollectionTypeName):
        shown = f"{name.kind}<{', '.join(_shown(part, frozen) for part in name.parts)}>"
    else:
        return str(name)
    return f"frozen<{shown}>" if frozen else shown


def types_of(names: Sequence[ast.TypeName], keyspace: str, schema: Schema) -> tuple[str, ...]:
    """Types of arguments as ``system_schema`` has them."""
    return tuple(signature_type(name, keyspace, schema, "Argument") for name in names)


def signature_type(name: ast.TypeName, keyspace: str, schema: Schema, what: str) -> str:
    """A type in a function's signature; ``what`` names its role in the error."""
    if isinstance(name, ast.FrozenTypeName):
        raise InvalidRequest(f"{what} '{name}' cannot be frozen; remove frozen<> modifier from '{name}'")
    return resolve_type(name, keyspace, schema).cql_name
