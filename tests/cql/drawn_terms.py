"""Draws types, values and terms of CQL. Most fit where they stand; some are null, unset, empty or of another type."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Sequence
from random import Random
from typing import Any

from ourodb.cql.schema.model import Column
from ourodb.cql.types import TEXT, CqlType, ListType, MapType, SetType, TupleType, UserType, parse_type
from ourodb.cql.types.vector import VectorType
from ourodb.cql.wire.primitives import UNSET, Value
from ourodb.query.analysis.functions.native import functions_by_name

TIMEUUIDS = "e132b130-ae79-11e4-ab27-0800200c9a66|ffffffff-ffff-1fff-bfff-ffffffffffff"
LITERALS = {
    name: texts.split("|")
    for name, texts in {
        "int": "1|2|0|-1|2147483647|-2147483648",
        "tinyint": "1|0|127|-128",
        "smallint": "1|0|32767|-32768",
        "bigint": "1|0|-1|9223372036854775807|-9223372036854775808|-9223372036854775807",
        "varint": f"1|0|-255|{10**400}",
        "decimal": "1.0|1.00|0|-20|1e400|1e-400|1e2147483647|1e-2147483647",
        "float": "1.5|0.0|-0.0|NaN|Infinity|3.4e38",
        "double": "1.5|0.0|-1.0|NaN|-Infinity|1.7e308|5e-324",
        "boolean": "true|false",
        "text": "'a'|''|'Zoë b'|'a%'|'%a%'|'%'|'1:@'|'[1]'|'MD5'|'\0'",
        "ascii": "'a'|''|'A b'|'%b'",
        "blob": "0x01|0x|0xff|0x00000001|0xffffffffffffffff",
        "inet": "'10.0.0.1'|'::1'|'255.255.255.255'",
        "uuid": f"{TIMEUUIDS}|00000000-0000-0000-0000-000000000000",
        "timeuuid": TIMEUUIDS,
        "date": "'2020-01-31'|0|4294967295",
        "time": "'01:02:03'|0|'23:59:59.999999999'",
        "timestamp": "'2020-01-31 01:02'|0|-1|9223372036854775807|-9223372036854775808",
        "duration": "1h|1mo|0s|-1d|1ns|2147483647mo|2147483647d",
    }.items()
}
"""By type. The first two are drawn most often, so that statements meet each other's rows."""
NATIVE = [parse_type(name) for name in LITERALS]
ODD_JSON = [
    "null",
    "[]",
    "{}",
    '""',
    "[null]",
    '{"": null}',
    "1e999",
    '"\\ud800"',
    "[",
    "true",
    "1.5",
    '"0x"',
]
FUNCTIONS = [
    (name, each)
    for name, found in functions_by_name().items()
    for each in found
    if " " not in name and not re.search(r"as[a-z]{3}|^cast", name)
]
FIXED = [(name, each) for name, each in FUNCTIONS if hasattr(each, "argument_types")]
GENERIC = [name for name, each in FUNCTIONS if not hasattr(each, "argument_types")]


class Terms:
    """Each instance has few types of its own, and its own share of extreme values, so that these meet each other.

    Attributes:
        values: of the markers so far; a marker is written ``?`` and its number here.
        has_markers: terms may be markers.
    """

    def __init__(self, random: Random) -> None:
        self.random = random
        self.values: list[Value] = []
        self.has_markers = False
        self._types = random.sample([*LITERALS, "text", "text", "decimal"], 3)
        self._calm = random.choice((1, 2, 4))

    def one_in(self, times: int) -> bool:
        return not self.random.randrange(times)

    def pick(self, *choices: Any) -> Any:
        """One of these; a function stands for its result."""
        found = self.random.choice(choices)
        return found() if callable(found) else found

    def maybe(self, times: int, *choices: Any) -> str:
        return self.pick(*choices) if self.one_in(times) else ""

    def some(self, make: Callable[[], str], least: int = 0, between: str = ", ") -> str:
        return between.join([make() for _ in range(self.random.randint(least, 2))])

    def type_name(self, *, is_frozen: bool = False) -> str:
        if not self.one_in(4 if is_frozen else 2):
            return self.pick(*self._types)
        one, two = self.type_name(is_frozen=True), self.pick(*self._types)
        if self.one_in(3):
            return self.pick(f"tuple<{one}, {two}>", f"vector<{one}, 2>", "vector<float, 2>")
        name = self.pick(f"list<{one}>", f"set<{one}>", f"map<{two}, {one}>", f"map<{one}, {two}>", "pair")
        return f"frozen<{name}>" if is_frozen or self.one_in(4) else name

    def _literal(self, type_: CqlType) -> str:
        texts = LITERALS.get(type_.cql_name, LITERALS["bigint"])
        return self.pick(*(texts if self.one_in(self._calm) else texts[:2]))

    def value(self, type_: CqlType) -> bytes:
        """Bytes for a marker."""
        if self.one_in(5 * self._calm):
            return self.pick(b"", b"", b"", b"", bytes(4), b"\xff" * 8, b"\x7f" * 5, b"a" * 66_000)
        count = range(self.random.randrange(3))
        if isinstance(type_, ListType | SetType):
            return type_.join([self.value(type_.element) for _ in count])
        if isinstance(type_, MapType):
            return type_.join([(self.value(type_.key), self.value(type_.element)) for _ in count])
        if isinstance(type_, VectorType):
            return b"".join([self.value(type_.element) for _ in range(type_.dimension)])
        if isinstance(type_, TupleType | UserType):
            parts = [None if self.one_in(6) else self.value(part) for part in type_.components]
            return type_.join(parts[:-1] if self.one_in(6) else parts)
        return type_.parse(self._literal(type_).strip("'").removeprefix("0x"))

    def marker(self, type_: CqlType) -> str:
        self.values.append(self.pick(None, UNSET) if self.one_in(10) else self.value(type_))
        return f"?{len(self.values) - 1}"

    def constant(self, type_: CqlType) -> str:
        """A literal or a marker, as LIMIT and USING take them."""
        return self.marker(type_) if self.has_markers else self._literal(type_)

    def term(self, type_: CqlType, columns: Sequence[Column] = (), *, is_inner: bool = False) -> str:
        """A term of this type, which may use these columns."""

        def inner(part: CqlType) -> str:
            return self.term(part, columns, is_inner=is_inner or type_.is_collection)

        fitting = [column.name for column in columns if column.type == type_]
        if fitting and not self.one_in(3):
            return self.pick(*fitting)
        if self.has_markers and not is_inner and self.one_in(2):
            return self.marker(type_)
        if type_.allows_empty and not type_.parts and self.one_in(8 * self._calm):
            return f"blob_as_{type_}(0x)"
        if self.one_in(12):
            return self.pick(
                lambda: self.pick("null", "{}", "[]", "''", lambda: inner(self.pick(*NATIVE))),
                lambda: f"({type_}) {inner(type_)}",
                lambda: f"from_json('{self.json(type_)}')",
                lambda: self.call(type_, columns),
                lambda: self.operation(type_, columns),
            )
        if isinstance(type_, ListType):
            return f"[{self.some(lambda: inner(type_.element))}]"
        if isinstance(type_, SetType):
            return f"{{{self.some(lambda: inner(type_.element))}}}"
        if isinstance(type_, MapType):
            return f"{{{self.some(lambda: f'{inner(type_.key)}: {inner(type_.element)}')}}}"
        if isinstance(type_, VectorType):
            return f"[{', '.join([inner(type_.element) for _ in range(type_.dimension)])}]"
        if isinstance(type_, TupleType):
            return f"({', '.join(map(inner, type_.components))})"
        if isinstance(type_, UserType):
            fields = zip(type_.field_names, type_.components, strict=True)
            return f"{{{', '.join([f'{name}: {inner(part)}' for name, part in fields])}}}"
        return self._literal(type_)

    def operation(self, type_: CqlType, columns: Sequence[Column]) -> str:
        is_time = type_.cql_name in ("date", "timestamp")
        other = parse_type("duration") if is_time else self.pick(type_, self.pick(*NATIVE[:8]))
        left, right = [self._hinted(each, columns) for each in (type_, other)]
        return f"{self.maybe(6, '- ')}{left} {self.pick(*'+-' if is_time else '+-*/%')} {right}"

    def _hinted(self, type_: CqlType, columns: Sequence[Column]) -> str:
        term = self.term(type_, columns)
        return f"({type_}) ({term})" if term[0] == "-" else f"({type_}) {term}"

    def call(self, type_: CqlType | None, columns: Sequence[Column]) -> str:
        """A call with a result of this type, if there is such a function."""
        fitting = [found for found in FIXED if type_ in (None, found[1].return_type)]
        if fitting and not self.one_in(3):
            name, function = self.pick(*fitting)
            types = list(function.argument_types)
        else:
            name, first = self.pick(*GENERIC, "token"), type_ or self.pick(*columns).type
            more = {"mask_inner": NATIVE[:1] * 2, "mask_outer": [*NATIVE[:1] * 2, TEXT], "mask_hash": [TEXT]}
            takes_two = name.startswith(("similarity", "mask_replace")) or self.one_in(20)
            types = [first, *more.get(name, [first] * takes_two)]
        arguments = [
            self._hinted(each, columns) if self.one_in(2) else self.term(each, columns) for each in types
        ]
        return f"{name}({', '.join(arguments)})"

    def json(self, type_: CqlType) -> str:
        if self.one_in(10):
            return self.pick(*ODD_JSON)
        if isinstance(type_, MapType):
            key = self.json(type_.key)
            return f"{{{key if key[0] == chr(34) else json.dumps(key)}: {self.json(type_.element)}}}"
        if isinstance(type_, UserType):
            return f'{{"{type_.field_names[0]}": {self.json(type_.components[0])}}}'
        if type_.parts:
            return f"[{', '.join(map(self.json, (type_.parts * 2)[:2]))}]"
        text = self._literal(type_)
        return text if type_ in NATIVE[:9] else json.dumps(text.strip("'"))
