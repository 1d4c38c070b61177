"""CREATE FUNCTION and CREATE AGGREGATE: from syntax to a checked change.

Source: Apache Cassandra 5, ``CreateFunctionStatement``, ``CreateAggregateStatement``.
"""

from __future__ import annotations

from collections.abc import Sequence

from ourodb.cql.schema.changes import Change, CreateAggregate, CreateFunction
from ourodb.cql.schema.model import Schema
from ourodb.cql.schema.names import is_system_keyspace
from ourodb.cql.schema.type_names import resolve_type, signature_type, types_of
from ourodb.cql.syntax import ast
from ourodb.errors import InvalidRequest
from ourodb.query.analysis.bound import ColumnSpec, Constant, Context
from ourodb.query.analysis.terms import prepare

PYTHON = "python"


def create_function(statement: ast.CreateFunction, schema: Schema, keyspace: str) -> Change:
    name = statement.name.name
    _check_creation(statement, schema, keyspace)
    names = tuple(each for each, _ in statement.parameters)
    if len(set(names)) < len(names):
        raise InvalidRequest(
            f"Duplicate argument names for given function {name} with argument names [{', '.join(names)}]"
        )
    types = types_of([part for _, part in statement.parameters], keyspace, schema)
    returns = signature_type(statement.returns, keyspace, schema, "Return type")
    if statement.language != PYTHON:
        raise InvalidRequest(
            f"Functions are written in Python here, not in {statement.language}: LANGUAGE python AS 'return ...'"
        )
    check_body(name, names, statement.body)
    return CreateFunction(
        keyspace,
        name,
        names,
        types,
        returns,
        statement.called_on_null_input,
        statement.language,
        statement.body,
        statement.or_replace,
        statement.if_not_exists,
    )


def source_of(names: Sequence[str], body: str) -> str:
    """A body as a function of Python, named ``function``."""
    lines = body.strip("\n").splitlines() or ["pass"]
    margin = min((len(line) - len(line.lstrip()) for line in lines if line.strip()), default=0)
    return f"def function({', '.join(names)}):\n" + "\n".join("    " + line[margin:] for line in lines)


def check_body(name: str, names: Sequence[str], body: str) -> None:
    """Raise InvalidRequest if the argument names or the body aren't valid Python."""
    for each in names:
        if not each.isidentifier():
            raise InvalidRequest(f"The argument {each!r} of function {name} can't be named so in Python")
    try:
        compile(source_of(names, body), f"<{name}>", "exec")
    except (SyntaxError, ValueError) as error:
        line = (getattr(error, "lineno", None) or 2) - 1
        reason = getattr(error, "msg", error)
        raise InvalidRequest(f"Python source compilation failed:\nLine {line}: {reason}\n") from None


def create_aggregate(statement: ast.CreateAggregate, schema: Schema, keyspace: str) -> Change:
    _check_creation(statement, schema, keyspace)
    types = types_of(statement.argument_types, keyspace, schema)
    state = signature_type(statement.state_type, keyspace, schema, "State type")
    initial: str | None = None
    if statement.initial_condition is not None:
        type_ = resolve_type(statement.state_type, keyspace, schema)
        spec = ColumnSpec(keyspace, "--dummy--", "(dummy)", type_)
        term = prepare(statement.initial_condition, spec, Context(schema, keyspace))
        if not isinstance(term, Constant):
            raise InvalidRequest(f"INITCOND of aggregate '{statement.name.name}' must be a literal")
        initial = None if term.value is None else type_.literal(term.value)
    return CreateAggregate(
        keyspace,
        statement.name.name,
        types,
        statement.state_function,
        state,
        statement.final_function or "",
        initial,
        statement.or_replace,
        statement.if_not_exists,
    )


def _check_creation(
    statement: ast.CreateFunction | ast.CreateAggregate, schema: Schema, keyspace: str
) -> None:
    if statement.or_replace and statement.if_not_exists:
        raise InvalidRequest("Cannot use both 'OR REPLACE' and 'IF NOT EXISTS' directives")
    if is_system_keyspace(keyspace):
        raise InvalidRequest(f"System keyspace '{keyspace}' is not user-modifiable")
    if keyspace not in schema.keyspaces:
        raise InvalidRequest(f"Keyspace '{keyspace}' doesn't exist")
