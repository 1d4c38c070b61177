"""Changes of functions and aggregates of users. Each function takes (schema, change) and gives (schema, events); see
``evolution``.

Source: Apache Cassandra 5, ``CreateFunctionStatement``, ``CreateAggregateStatement``, ``DropFunctionStatement``,
``DropAggregateStatement``.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace

from ourodb.cql.schema.changes import (
    Absent,
    CreateAggregate,
    CreateFunction,
    DropAggregate,
    DropFunction,
    Outcome,
    SchemaChangeEvent,
)
from ourodb.cql.schema.keyspaces import existing_keyspace
from ourodb.cql.schema.model import (
    Keyspace,
    Schema,
    Signature,
    UserAggregate,
    UserFunction,
    recast,
    with_entries,
    without_entry,
)
from ourodb.errors import InvalidRequest


def shown(keyspace: str, name: str, types: Iterable[str] | None) -> str:
    """A function as messages name it; None: without types."""
    return f"{keyspace}.{name}" if types is None else f"{keyspace}.{name}({', '.join(types)})"


def create_function(schema: Schema, change: CreateFunction) -> Outcome:
    keyspace = existing_keyspace(schema, change.keyspace)
    made = recast(change, UserFunction, name=change.function)
    known = keyspace.functions.get(made.signature)
    if made.signature in keyspace.aggregates:
        raise InvalidRequest(f"Function '{made.name}' cannot replace an aggregate")
    if known is not None:
        if change.if_not_exists:
            return schema, ()
        if not change.or_replace:
            raise InvalidRequest(f"Function '{made.name}' already exists")
        if known.return_type != made.return_type:
            raise InvalidRequest(
                f"Cannot replace function '{made.name}', the new return type {made.return_type} is not compatible with "
                f"the return type {known.return_type} of existing function"
            )
        if known == made:
            return schema, ()
    functions = with_entries(keyspace.functions, {made.signature: made})
    event = _event("CREATED" if known is None else "UPDATED", "FUNCTION", keyspace, made.signature)
    return schema.with_keyspace(replace(keyspace, functions=functions)), (event,)


def create_aggregate(schema: Schema, change: CreateAggregate) -> Outcome:
    keyspace = existing_keyspace(schema, change.keyspace)
    made = recast(change, UserAggregate, name=change.aggregate)
    known = keyspace.aggregates.get(made.signature)
    if made.signature in keyspace.functions:
        raise InvalidRequest(f"Aggregate '{made.name}' cannot replace a function")
    step = keyspace.functions.get(made.state_signature)
    if step is None:
        types = ", ".join((made.state_type, *made.argument_types))
        raise InvalidRequest(f"State function {made.state_function}({types}) doesn't exist")
    if step.return_type != made.state_type:
        raise InvalidRequest(
            f"State function {made.state_function} return type {step.return_type} doesn't match the state type "
            f"{made.state_type}"
        )
    if not step.called_on_null and made.initial is None and step.argument_types[1:] != (made.state_type,):
        raise InvalidRequest(
            f"Cannot create aggregate '{made.name}' without INITCOND because state function {made.state_function} does "
            "not accept 'null' arguments"
        )
    if made.final_function and made.final_signature not in keyspace.functions:
        raise InvalidRequest(f"Final function {made.final_function}({made.state_type}) doesn't exist")
    if known is not None:
        if change.if_not_exists:
            return schema, ()
        if not change.or_replace:
            raise InvalidRequest(f"Aggregate '{made.name}' already exists")
        if known == made:
            return schema, ()
    aggregates = with_entries(keyspace.aggregates, {made.signature: made})
    event = _event("CREATED" if known is None else "UPDATED", "AGGREGATE", keyspace, made.signature)
    return schema.with_keyspace(replace(keyspace, aggregates=aggregates)), (event,)


def drop_function(schema: Schema, change: DropFunction) -> Outcome:
    keyspace, signature = _named(schema, change.keyspace, change.function, change.argument_types, "FUNCTION")
    used = [f"{keyspace.name}.{each.name}" for each in keyspace.aggregates.values() if _uses(each, signature)]
    if used:
        text = shown(change.keyspace, change.function, change.argument_types)
        raise InvalidRequest(f"Function '{text}' is still referenced by aggregates {', '.join(used)}")
    after = schema.with_keyspace(replace(keyspace, functions=without_entry(keyspace.functions, signature)))
    return after, (_event("DROPPED", "FUNCTION", keyspace, signature),)


def drop_aggregate(schema: Schema, change: DropAggregate) -> Outcome:
    keyspace, signature = _named(
        schema, change.keyspace, change.aggregate, change.argument_types, "AGGREGATE"
    )
    after = schema.with_keyspace(replace(keyspace, aggregates=without_entry(keyspace.aggregates, signature)))
    return after, (_event("DROPPED", "AGGREGATE", keyspace, signature),)


def _uses(aggregate: UserAggregate, signature: Signature) -> bool:
    return signature in (aggregate.state_signature, aggregate.final_signature)


def _named(
    schema: Schema, keyspace: str, name: str, types: tuple[str, ...] | None, kind: str
) -> tuple[Keyspace, Signature]:
    """The one function, or aggregate, that a DROP names."""
    absent = Absent(f"{kind.capitalize()} '{shown(keyspace, name, types)}' doesn't exist")
    holder = schema.keyspaces.get(keyspace)
    if holder is None:
        raise absent
    there: Mapping[Signature, object] = holder.functions if kind == "FUNCTION" else holder.aggregates
    found = [signature for signature in there if signature[0] == name and types in (None, signature[1])]
    if len(found) > 1:
        raise InvalidRequest(
            f"'DROP {kind} {name}' matches multiple {kind.lower()} definitions; specify the argument types by issuing "
            f"a statement like 'DROP {kind} {name} (type, type, ...)'. You can use cqlsh 'DESCRIBE {kind} {name}' "
            "command to find all overloads"
        )
    if not found:
        raise absent
    return holder, found[0]


def _event(change: str, target: str, keyspace: Keyspace, signature: Signature) -> SchemaChangeEvent:
    return SchemaChangeEvent(change, target, keyspace.name, *signature)
