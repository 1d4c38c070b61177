"""Checks the keyspace options that Cassandra doesn't have: consistency, sharding, history and timestamps."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from ourodb.base import limits
from ourodb.cql.schema.model import EVENTUAL, GLOBAL, HASH, KEY, Keyspace, Sharding
from ourodb.cql.schema.properties import Properties, parse_integer, text_of
from ourodb.cql.syntax import ast
from ourodb.cql.types import CqlType, native_type
from ourodb.errors import InvalidRequest
from ourodb.query.analysis.assignability import test_constant
from ourodb.query.analysis.functions.core import Assignment
from ourodb.query.analysis.terms import parse_constant

CONSISTENCY: Final = "consistency"
SHARDING: Final = "sharding"
HISTORY: Final = "history_seconds"
HISTORY_LEAST, HISTORY_MOST = 10, 30 * 86_400
TIMESTAMPS: Final = "timestamps"
REFUSE, BATCH_ORDER, WISH = "refuse", "batch_order", "wish"
"""The last two mean the same. DESCRIBE writes the last."""


@dataclass(frozen=True, slots=True)
class Cut:
    """A checked ``sharding`` option.

    Attributes:
        bounds: the start of each range but the first: the positions of ``sharding.at``.
    """

    sharding: Sharding
    bounds: tuple[bytes, ...] = ()


def consistency_of(properties: Properties) -> str | None:
    """EVENTUAL or GLOBAL; None when it isn't said."""
    text = text_of(properties, CONSISTENCY)
    if text not in (None, EVENTUAL, GLOBAL):
        raise InvalidRequest(
            f"Unknown consistency '{text}' of a keyspace; there are '{EVENTUAL}', which is the default, and '{GLOBAL}'"
        )
    return text


def history_of(properties: Properties) -> int | None:
    """Return for how many seconds old row versions are kept; None if the option isn't given."""
    text = text_of(properties, HISTORY)
    if text is None:
        return None
    seconds = parse_integer(text, 32)
    if seconds is None or not HISTORY_LEAST <= seconds <= HISTORY_MOST:
        raise InvalidRequest(
            f"Invalid {HISTORY} {text}: it is a number of seconds from {HISTORY_LEAST} to {HISTORY_MOST}"
        )
    return seconds


def takes_wishes_of(properties: Properties) -> bool | None:
    """Whether USING TIMESTAMP is accepted, only to order a batch; None if the option isn't given."""
    text = text_of(properties, TIMESTAMPS)
    if text not in (None, REFUSE, BATCH_ORDER, WISH):
        raise InvalidRequest(
            f"Unknown {TIMESTAMPS} '{text}' of a keyspace; there are '{REFUSE}', which is the default,"
            f" and '{BATCH_ORDER}' or '{WISH}'"
        )
    return None if text is None else text != REFUSE


def cut_of(statement: ast.CreateKeyspace | ast.AlterKeyspace) -> Cut | None:
    """Return a statement's sharding; None if the option isn't given.

    Raises:
        InvalidRequest: the option is invalid.
    """
    if SHARDING in statement.properties:
        raise InvalidRequest(f"Invalid sharding: it is a map, such as {{'by': '{HASH}'}}")
    if statement.sharding is None:
        return None
    options: dict[str, ast.Term] = {}
    for key, value in statement.sharding:
        name = key.text if isinstance(key, ast.Constant) else str(key)
        if name not in ("by", "key", "at"):
            raise InvalidRequest(f"Unknown option '{name}' of sharding; there are 'by', 'key' and 'at'")
        if name in options:
            raise InvalidRequest(f"The option '{name}' of sharding is given twice")
        options[name] = value
    by = _text(options, "by") or (KEY if "key" in options else HASH)
    if by not in (HASH, KEY):
        raise InvalidRequest(f"Unknown sharding by '{by}'; there are '{HASH}' and '{KEY}'")
    if by == KEY:
        return _cut_by_key(options)
    for name in ("key", "at"):
        if name in options:
            raise InvalidRequest(f"The option '{name}' of sharding is for sharding by '{KEY}' only")
    return Cut(Sharding(HASH))


def check_unchanged(statement: ast.AlterKeyspace, keyspace: Keyspace) -> None:
    """Raise InvalidRequest if the statement would change the keyspace's consistency or sharding."""
    consistency, cut = consistency_of(statement.properties), cut_of(statement)
    if consistency in (None, keyspace.consistency) and (cut is None or cut.sharding == keyspace.sharding):
        return
    raise InvalidRequest(
        f"The consistency and sharding of keyspace '{keyspace.name}' are fixed since it was created; create another"
        " keyspace with those that you want, and copy the rows: make a snapshot of every node with ouro snapshot, then"
        f" ouro restore SNAPSHOT... --into HOST:PORT --keyspace {keyspace.name} --as OTHER"
    )


def _cut_by_key(options: dict[str, ast.Term]) -> Cut:
    name = _text(options, "key")
    if name is None:
        raise InvalidRequest(
            "Sharding by 'key' needs the type of the first partition key column of all tables, such as 'key': 'text'"
        )
    type_ = native_type(name.lower())
    if type_ is None or type_.is_counter or type_.references_duration:
        raise InvalidRequest(f"Sharding by 'key' isn't possible for the type '{name}'")
    listed = options.get("at", ast.ListLiteral(()))
    if not isinstance(listed, ast.ListLiteral):
        raise InvalidRequest(f"Invalid split points {listed} of sharding: 'at' is a list")
    if len(listed.elements) >= limits.RANGES_MAX:
        raise InvalidRequest(
            f"{len(listed.elements)} split points make too many ranges; the maximum is {limits.RANGES_MAX} ranges"
        )
    literals: list[str] = []
    bounds: list[bytes] = []
    for element in listed.elements:
        value = key_value(element, type_, f"The split point {element} of sharding")
        bound, literal = type_.encode_ordered(value), type_.literal(value)
        if bounds and bound <= bounds[-1]:
            raise InvalidRequest(
                f"Split points of sharding must ascend, and {literal} doesn't come after {literals[-1]}"
            )
        literals.append(literal)
        bounds.append(bound)
    return Cut(Sharding(KEY, type_.cql_name, tuple(literals)), tuple(bounds))


def key_value(term: ast.Selectable, type_: CqlType, what: str) -> bytes:
    """The value of a key. Raises InvalidRequest, which begins with ``what``."""
    if not isinstance(term, ast.Constant) or test_constant(term, type_) is Assignment.NOT:
        raise InvalidRequest(f"{what} is no {type_}")
    try:
        return parse_constant(term, type_)
    except InvalidRequest as error:
        raise InvalidRequest(f"{what} is no {type_}: {error.message}") from error


def _text(options: dict[str, ast.Term], name: str) -> str | None:
    """
    Raises:
        InvalidRequest: the option is no string.
    """
    value = options.get(name)
    if value is None:
        return None
    if not isinstance(value, ast.Constant) or value.kind is not ast.ConstantKind.STRING:
        raise InvalidRequest(f"The option '{name}' of sharding is a string, not {value}")
    return value.text
