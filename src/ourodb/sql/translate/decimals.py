"""Numerics whose scale varies from row to row.

DuckDB computes with them as DECIMALs of the greatest scale, which is exact and fast. A second expression tracks how
many digits PostgreSQL would show for each value. The two are combined only where needed: as text, or as a VARIANT,
which is the form that passes through subqueries.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from sqlglot import exp

from ourodb.sql.translate import kinds
from ourodb.sql.translate.kinds import (
    INT,
    NULL,
    OTHER,
    TEXT,
    VARIED,
    WHOLE,
    Kind,
    call,
    cast,
    is_numeric,
    kind,
    scale,
    typed,
)

_WRITTEN: Final = "written"
"""Key in a node's metadata: the text expression from which the numeric was made."""
_PARTS: Final = "parts"

SCALE_MAX: Final = 18
"""The greatest scale of a product that DuckDB computes: more leaves too few digits before the point."""


class Parts(NamedTuple):
    """A numeric as a DECIMAL ``value`` of scale ``digits``, of which PostgreSQL shows ``shown``."""

    value: exp.Expr
    digits: int
    shown: exp.Expr


def parts(node: exp.Expr) -> Parts | None:
    """Return a number's parts; integers and null have them too. None if it has none."""
    found = kind(node)
    if found == NULL:
        return Parts(exp.Null(), 0, exp.Null())
    if found in WHOLE or (is_numeric(found) and found != VARIED):
        digits = scale(found) or 0
        return Parts(node.copy(), digits, exp.Literal.number(digits))
    while isinstance(node, exp.Paren) and kind(node.this) != OTHER:
        node = node.this
    if _PARTS in node.meta:
        known: Parts | None = node.meta[_PARTS]
        return known and Parts(known.value.copy(), known.digits, known.shown.copy())
    if found == VARIED and isinstance(node, exp.Cast):
        return parts(node.this)
    return None


def all_parts(nodes: Sequence[exp.Expr]) -> list[Parts] | None:
    """Return the parts of all these numbers; None if one of them has none."""
    found = [parts(node) for node in nodes]
    return None if None in found else [each for each in found if each is not None]


def assembled(value: exp.Expr, digits: int, shown: exp.Expr, scales: Sequence[int] = ()) -> exp.Expr:
    """Build a numeric from its parts; ``scales`` as for ``numeric_of``."""
    value = typed(value, Kind("numeric", digits))
    written = call("numeric_shown", cast(value.copy(), TEXT), digits, shown.copy(), of=TEXT)
    made = numeric_of(written, scales)
    made.meta[_PARTS] = Parts(value, digits, shown)
    return made


def without_parts(node: exp.Expr) -> exp.Expr:
    """The numeric, to be computed by ``numeric`` from now on, since it may be too long for DuckDB."""
    node.meta[_PARTS] = None
    return node


def written_as(node: exp.Expr) -> exp.Expr | None:
    """The text that a numeric was made of, if it was."""
    found: exp.Expr | None = node.meta.get(_WRITTEN)
    return None if found is None else found.copy()


def in_values(nodes: Sequence[exp.Expr]) -> tuple[list[exp.Expr], int] | None:
    """Return the numbers as DECIMALs of one scale, and that scale; None if some may be too long."""
    found = all_parts(nodes)
    if found is None:
        return None
    digits = max(each.digits for each in found)
    to = Kind("numeric", digits)
    return [
        each.value if isinstance(each.value, exp.Null) else cast(each.value, to) for each in found
    ], digits


def numeric_of(written: exp.Expr, scales: Sequence[int] = ()) -> exp.Expr:
    """Build a numeric from its text.

    Args:
        scales: its possible scales; empty: any. Each one costs DuckDB some time.
    """
    if scales:
        made: exp.Expr = exp.Case(
            this=call("numeric_scale", written.copy(), of=INT),
            ifs=[
                exp.If(this=exp.Literal.number(digits), true=_with_scale(written.copy(), digits))
                for digits in scales
            ],
        )
    else:
        made = call("numeric_made", written, of=VARIED)
    made.meta[_WRITTEN] = written
    return typed(made, VARIED)


def _with_scale(written: exp.Expr, digits: int) -> exp.Expr:
    if not digits:
        return call("whole_read", written, of=VARIED)
    if digits <= kinds.DIGITS_MAX:
        return cast(cast(written, Kind("numeric", digits)), VARIED)
    return call("error", kinds.TOO_LONG, of=NULL)
