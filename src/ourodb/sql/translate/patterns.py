"""Translates regular expressions, ``to_char`` and set-returning functions to PostgreSQL's meaning."""

from __future__ import annotations

from sqlglot import exp

from ourodb.errors import InvalidRequest
from ourodb.sql.translate.conversions import bare, text
from ourodb.sql.translate.elements import element_kind
from ourodb.sql.translate.kinds import (
    BIGINT,
    BOOLEAN,
    DATE,
    LITERAL,
    NULL,
    TEXT,
    TIMESTAMP,
    call,
    cast,
    is_number,
    kind,
    typed,
)
from ourodb.sql.translate.rules import rule


@rule(exp.RegexpLike, exp.RegexpILike)
def _matches(node: exp.Func) -> exp.Expr:
    # A dot is any character there, the end of a line too.
    options = "si" if isinstance(node, exp.RegexpILike) else "s"
    return call("regexp_matches", text(node.this.copy()), text(node.expression.copy()), options, of=BOOLEAN)


@rule(exp.RegexpReplace)
def _replaced(node: exp.RegexpReplace) -> exp.Expr:
    by, options = bare(node.args["replacement"]), node.args.get("modifiers")
    if node.args.get("position") is not None or (
        options is not None and not isinstance(options, exp.Literal)
    ):
        raise InvalidRequest("regexp_replace takes a text, a pattern, what replaces it, and flags")
    if isinstance(by, exp.Literal):
        by = exp.Literal.string(by.name.replace("\\&", "\\0"))
    flags = "s" + ("" if options is None else options.name)
    if set(flags) - set("sgi"):
        raise InvalidRequest("regexp_replace knows the flags g and i")
    return call(
        "regexp_replace",
        text(node.this.copy()),
        text(node.expression.copy()),
        text(by.copy()),
        flags,
        of=TEXT,
    )


def written(node: exp.Anonymous) -> exp.Expr:
    """Translate ``to_char``. Raises InvalidRequest without a template, or for a type that it can't format."""
    if len(node.expressions) != 2:
        raise InvalidRequest("to_char takes a value and a template")
    value, template = node.expressions[0].copy(), text(node.expressions[1].copy())
    found = kind(value)
    if found in (DATE, TIMESTAMP):
        return call("moment_text", call("epoch_us", cast(value, TIMESTAMP), of=BIGINT), template, of=TEXT)
    if is_number(found) or found == NULL:
        return call("number_text", text(value), template, of=TEXT)
    raise InvalidRequest(f"to_char doesn't write values of type {found.name}")


@rule(exp.Explode)
def _exploded(node: exp.Explode) -> exp.Expr:
    found = {kind(each) for each in node.this.expressions} if isinstance(node.this, exp.Array) else set()
    return typed(node, found.pop() if len(found) == 1 and found != {LITERAL} else element_kind(node.this))
