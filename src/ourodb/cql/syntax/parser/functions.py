"""Functions and aggregates that users define."""

from __future__ import annotations

from ourodb.cql.syntax import ast
from ourodb.cql.syntax.lexer import FUNCTION_NAME_TAGS, IDENT
from ourodb.cql.syntax.parser.cursor import (
    Cursor,
    function_name,
    if_exists,
    if_not_exists,
    name,
)
from ourodb.cql.syntax.parser.terms import comma_separated, term
from ourodb.cql.syntax.parser.types import name_and_type, type_name, types_in_parentheses


def create_or_replace(c: Cursor) -> ast.CreateFunction | ast.CreateAggregate:
    c.expect("K_REPLACE")
    if c.accept("K_FUNCTION"):
        return create_function(c, or_replace=True)
    if c.accept("K_AGGREGATE"):
        return create_aggregate(c, or_replace=True)
    raise c.no_viable()


def create_function(c: Cursor, *, or_replace: bool = False) -> ast.CreateFunction:
    absent = if_not_exists(c)
    function = function_name(c)
    c.expect("(")
    parameters = comma_separated(c, name_and_type, ")")
    called = c.accept("K_CALLED")
    if not called:
        c.expect("K_RETURNS", "K_NULL")
    c.expect("K_ON", "K_NULL", "K_INPUT", "K_RETURNS")
    returns = type_name(c)
    c.expect("K_LANGUAGE")
    language = c.take(IDENT).lower()
    c.expect("K_AS")
    return ast.CreateFunction(function, parameters, returns, called, language, c.string(), or_replace, absent)


def drop(c: Cursor) -> ast.DropFunction | ast.DropAggregate:
    node = ast.DropFunction if c.tags[c.at - 1] == "K_FUNCTION" else ast.DropAggregate
    exists = if_exists(c)
    return node(function_name(c), types_in_parentheses(c) if c.tags[c.at] == "(" else None, exists)


def create_aggregate(c: Cursor, *, or_replace: bool = False) -> ast.CreateAggregate:
    absent = if_not_exists(c)
    aggregate = function_name(c)
    argument_types = types_in_parentheses(c)
    c.expect("K_SFUNC")
    state_function = name(c, FUNCTION_NAME_TAGS)
    c.expect("K_STYPE")
    state_type = type_name(c)
    final_function = name(c, FUNCTION_NAME_TAGS) if c.accept("K_FINALFUNC") else None
    initial = term(c) if c.accept("K_INITCOND") else None
    return ast.CreateAggregate(
        aggregate, argument_types, state_function, state_type, final_function, initial, or_replace, absent
    )
