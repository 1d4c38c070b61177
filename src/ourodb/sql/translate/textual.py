"""Translates string functions to PostgreSQL's meaning."""

from __future__ import annotations

import re

from sqlglot import exp

from ourodb.errors import InvalidRequest
from ourodb.sql.translate.conversions import bare, converted, refused, text
from ourodb.sql.translate.kinds import (
    BIGINT,
    BOOLEAN,
    BYTES,
    DATE,
    INET,
    INT,
    LITERAL,
    NULL,
    OTHER,
    TEXT,
    TIMESTAMP,
    WHOLE,
    call,
    cast,
    is_number,
    kind,
    rule,
    typed,
)
from ourodb.sql.translate.operators import element_kind


@rule(exp.DPipe)
def _piped(node: exp.DPipe) -> exp.Expr:
    left, right = node.left.copy(), node.right.copy()
    if {kind(left), kind(right)} == {BYTES, LITERAL}:
        left, right = converted(left, BYTES), converted(right, BYTES)
        return typed(exp.DPipe(this=left, expression=right, safe=True), BYTES)
    if {kind(left), kind(right)} == {BYTES} or (
        OTHER in (kind(left), kind(right)) and not {TEXT, INET} & {kind(left), kind(right)}
    ):
        return typed(node, BYTES if kind(left) == BYTES else OTHER)
    return typed(exp.DPipe(this=text(left), expression=text(right), safe=True), TEXT)


@rule(exp.Concat, exp.ConcatWs)
def _concatenated(node: exp.Expr) -> exp.Expr:
    def written(value: exp.Expr) -> exp.Expr:
        if kind(value) != BOOLEAN:
            return text(value)
        # As a client would get it.
        return call("left", cast(value, TEXT), 1, of=TEXT)

    name = "concat_ws" if isinstance(node, exp.ConcatWs) else "concat"
    return call(name, *[written(each.copy()) for each in node.expressions], of=TEXT)


@rule(exp.Length)
def _length(node: exp.Length) -> exp.Expr:
    name = "octet_length" if kind(node.this) == BYTES else "length"
    return cast(call(name, node.this.copy(), of=BIGINT), INT)


@rule(exp.StrPosition, exp.Unicode, exp.Ascii, exp.Grouping)
def _int(node: exp.Expr) -> exp.Expr:
    return cast(node.copy(), INT)


@rule(exp.Like, exp.ILike)
def _like(node: exp.Binary) -> exp.Expr:
    pattern = node.expression
    if isinstance(node.parent, exp.Escape) or (
        isinstance(pattern, exp.Any | exp.All)
        or (isinstance(pattern, exp.Literal) and "\\" not in pattern.name)
    ):
        return typed(node, BOOLEAN)
    return typed(exp.Escape(this=node.copy(), expression=exp.Literal.string("\\")), BOOLEAN)


@rule(exp.Escape)
def _escape(node: exp.Escape) -> exp.Expr:
    escape = node.expression
    if isinstance(node.this, exp.SimilarTo):
        return _similar_to(node.this, escape.copy())
    if isinstance(escape, exp.Literal) and not escape.name:
        return typed(node.this.copy(), BOOLEAN)
    return typed(node, BOOLEAN)


@rule(exp.SimilarTo)
def _similar(node: exp.SimilarTo) -> exp.Expr:
    return node if isinstance(node.parent, exp.Escape) else _similar_to(node, exp.Literal.string("\\"))


def _similar_to(node: exp.Expr, escape: exp.Expr) -> exp.Expr:
    pattern = call("similar_pattern", node.expression.copy(), escape, of=TEXT)
    made = call("regexp_matches", node.this.copy(), pattern, of=BOOLEAN)
    return typed(exp.Not(this=made), BOOLEAN) if node.args.get("negate") else made


@rule(exp.Substring)
def _substring(node: exp.Substring) -> exp.Expr:
    value, start, length = node.this.copy(), node.args.get("start"), node.args.get("length")
    if start is None or not is_number(kind(start)):
        return node if start is None else _matched(value, start.copy())
    found = kind(value) if kind(value) == BYTES else TEXT
    first = call("greatest", start.copy(), 1, of=BIGINT)
    if length is None:
        return call("substring", value, first, of=found)
    # What stands before the first character counts.
    end = exp.Add(this=exp.Paren(this=start.copy()), expression=exp.Paren(this=length.copy()))
    count = call("greatest", exp.Sub(this=end, expression=first.copy()), 0, of=BIGINT)
    if not isinstance(bare(length), exp.Literal):
        test = exp.LT(this=length.copy(), expression=exp.Literal.number(0))
        count = refused(test, "negative substring length not allowed", count)
    return call("substring", value, first, count, of=found)


def _matched(value: exp.Expr, pattern: exp.Expr) -> exp.Expr:
    """What a regular expression finds, or its first group."""
    groups = (
        re.search(r"(?<!\\)\((?!\?)", bare(pattern).name) if isinstance(bare(pattern), exp.Literal) else None
    )
    found = call("regexp_extract", value, pattern, int(groups is not None), of=TEXT)
    test = call("regexp_matches", value.copy(), pattern.copy(), of=BOOLEAN)
    return typed(exp.Case(ifs=[exp.If(this=test, true=found)]), TEXT)


@rule(exp.SplitPart)
def _split(node: exp.SplitPart) -> exp.Expr:
    test = exp.EQ(this=node.args["part_index"].copy(), expression=exp.Literal.number(0))
    return refused(test, "field position must not be zero", typed(node.copy(), TEXT))


@rule(exp.Chr)
def _character(node: exp.Chr) -> exp.Expr:
    test = exp.EQ(this=node.expressions[0].copy(), expression=exp.Literal.number(0))
    return refused(test, "null character not permitted", typed(node.copy(), TEXT))


@rule(exp.Hex)
def _hexadecimal(node: exp.Hex) -> exp.Expr:
    value = node.this.copy()
    if kind(value) in WHOLE and kind(value) != BIGINT:
        # Of a negative int 32 bits are shown.
        bits = exp.Literal.number(2**32 - 1)
        value = exp.Paren(this=exp.BitwiseAnd(this=cast(value, BIGINT), expression=bits))
    return call("lower", call("to_hex", value, of=TEXT), of=TEXT)


@rule(exp.Upper, exp.Lower, exp.Initcap, exp.Pad, exp.Repeat, exp.Replace, exp.Reverse, exp.Left, exp.Right)
@rule(exp.Trim, exp.Translate, exp.MD5, exp.ByteString, exp.RawString, exp.UnicodeString)
def _text(node: exp.Expr) -> exp.Expr:
    return typed(node, TEXT)


@rule(exp.Overlay)
def _overlaid(node: exp.Overlay) -> exp.Expr:
    value, by, start = text(node.this.copy()), text(node.expression.copy()), node.args["from_"]
    length = node.args.get("for_") or call("length", by.copy(), of=BIGINT)
    before = exp.Sub(this=exp.Paren(this=start.copy()), expression=exp.Literal.number(1))
    after = exp.Add(this=exp.Paren(this=start.copy()), expression=exp.Paren(this=length.copy()))
    return call(
        "concat",
        call("left", value, before, of=TEXT),
        by,
        call("substring", value.copy(), after, of=TEXT),
        of=TEXT,
    )


@rule(exp.Collate)
def _collated(node: exp.Collate) -> exp.Expr:
    """All texts have the order of their bytes."""
    if node.expression.name.lower() not in ("c", "posix", "ucs_basic"):
        raise InvalidRequest(
            f'Texts are sorted by their bytes: COLLATE "{node.expression.name}" isn\'t known'
        )
    return node.this.copy()


@rule(exp.ArrayToString)
def _array_to_string(node: exp.ArrayToString) -> exp.Expr:
    return call("array_written", node.this.copy(), node.expression.copy(), of=TEXT)


@rule(exp.Encode, exp.Decode)
def _encoded(node: exp.Func) -> exp.Expr:
    """Bytes as a text, and back."""
    value, form = node.this.copy(), node.args["charset"].name.lower()
    if form not in ("hex", "base64"):
        raise InvalidRequest(f"unrecognized encoding: \"{form}\": write 'hex' or 'base64'")
    if isinstance(node, exp.Decode):
        if form == "hex":
            return call("unhex", text(value), of=BYTES)
        return call("from_base64", call("replace", text(value), "\n", "", of=TEXT), of=BYTES)
    value = converted(value, BYTES)
    if form == "hex":
        return call("lower", call("hex", value, of=TEXT), of=TEXT)
    lines = call("regexp_replace", call("to_base64", value, of=TEXT), "(.{76})", "\\1\n", "g", of=TEXT)
    return call("rtrim", lines, "\n", of=TEXT)


# Regular expressions, ``to_char`` and set-returning functions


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


def to_char(node: exp.Anonymous) -> exp.Expr:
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
