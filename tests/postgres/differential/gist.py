"""Turns a seed into a script of searches by GiST indexes, among writers and rollbacks.

OuroDB must use its indexes, and the plain PostgreSQL must scan its table. The values cluster at very different scales,
and some are odd: empty, unbounded, infinite, NaN, very large, at the poles, or across the date line.
"""

from __future__ import annotations

import re
from typing import NamedTuple

from tests.postgres.differential.schemas import Dice
from tests.postgres.differential.scripts import Step

CHOOSE_PLANS = """SELECT count(set_config('enable_' || name, (is_for_ours = is_ours)::text, false))
FROM (VALUES ('seqscan', false), ('sort', false), ('indexscan', true), ('bitmapscan', true)) plans (name, is_for_ours),
(SELECT current_setting('ourodb.use_cache', true) IS NOT NULL AS is_ours) server"""
SCENES = 6
OWNERS = 3


class Subject(NamedTuple):
    """The column ``v``. A name in braces stands for a method of ``Values``, and ``{v}`` for another value."""

    type: str
    value: str
    operators: str
    conditions: tuple[str, ...] = ()
    distances: tuple[str, ...] = ()
    extension: str = ""
    operator_class: str = ""
    subtype: str = ""
    """The bounds of a type of ranges that the script creates."""


OF_RANGES = "&& && @> <@ = -|- << >> &< &>"
OF_BOXES = "&& && << >> &< &> <<| |>> &<| |&> ~="
TO_POINT = ("<-> {point}",)
OWN_BOUNDS = {
    "inet": ("inet '10.0.0.0' + {}", "'0.0.0.0/0'", "'2001:db8::/32'", "'ffff:ffff::1'"),
    "uuid": ("lpad(to_hex(9999 + {}), 32, '8')::uuid", f"'{'0' * 32}'", f"'{'f' * 32}'"),
    "float8": ("{} * 1e17", "'-Infinity'", "1e300", "'NaN'"),
    "interval": ("{} * interval '1 day'", "'-infinity'", "'170000000 years'", "'infinity'"),
    'text, collation = "C"': ("'thirteen long' || (20000 + {})", "''", "'é'"),
    'text, collation = "unicode"': ("'a' || (20000 + {})", "''", "'Z'"),
}
"""By the subtype of a range: the bound for a number, a bound below all those, and some above."""
SUBJECTS = (
    Subject(
        "geometry",
        "{geometry}",
        f"{OF_BOXES} ~ @",
        ("v && ST_Expand({geometry}, {size})",),
        ("<-> {geometry}", "<#> {geometry}"),
        "postgis",
    ),
    # At a pole and a distance of 0, PostGIS's own index condition rejects rows that a scan finds.
    Subject(
        "geography",
        "{geography}",
        "&&",
        ("ST_DWithin(v, {place}, {size} * 1000 + 0.01)",),
        ("<-> {place}",),
        "postgis",
    ),
    Subject("tstzrange", "{times}", OF_RANGES, ("v @> lower({times})", "v && multirange({times})")),
    Subject("int8range", "{integers}", OF_RANGES, ("v @> upper({integers})",)),
    Subject(
        "nummultirange",
        "nummultirange({numbers}, {numbers})",
        OF_RANGES,
        ("v && {numbers}", "v @> {x}::numeric"),
    ),
    Subject(
        "cube",
        "{cube}",
        "&& @> =",
        ("v <@ cube_enlarge(cube({x}), {size}, 4)",),
        ("<-> {v}", "<#> {v}", "<=> {v}", "~> 2"),
        "cube",
    ),
    Subject(
        "ltree",
        "'{path}'",
        "@> <@ = <",
        (
            "v ~ '{word}.{word}.*'",
            "v ~ '{word}.A*@.*'",
            "v ~ '*.{word}'",
            "v ? '{{word}.*,{word}|a.*}'",
            "v @ 'ab'",
        ),
        extension="ltree",
    ),
    Subject(
        "text",
        "'{word} {word}'",
        "% = %>",
        ("v ILIKE '%{word}%'", "v ~ '^{word}'"),
        ("<-> {v}",),
        "pg_trgm",
        "gist_trgm_ops",
    ),
    Subject(
        "tsvector", "'{word} {word}'", "", ("v @@ '{word} & !{word}'", "v @@ '{word}:*'", "v @@ '!{word}'")
    ),
    Subject("point", "{point}", "<< >> <<| |>> ~=", ("v <@ {box}", "v <@ circle({point}, {size})"), TO_POINT),
    Subject("box", "{box}", f"{OF_BOXES} @> <@", (), TO_POINT),
    Subject("circle", "circle({point}, {size})", "&& @> <@ << >>", (), TO_POINT),
    Subject("daterange", "{days}", OF_RANGES, ("v @> lower({days})",)),
    Subject(
        "geometry",
        "ST_Force3D({geometry}, {x})",
        "&&&",
        ("v &&& {geometry}",),
        (),
        "postgis",
        "gist_geometry_ops_nd",
    ),
    Subject(
        "hstore",
        "'{word}=>{word},{word}=>NULL'",
        "@>",
        ("v ? '{word}'", "v ?| '{{word},{word}}'"),
        (),
        "hstore",
    ),
    Subject(
        "int[]", "ARRAY[{owner}, {owner} * 2]", "&& @> =", ("v @@ '{owner} & !{owner}'",), (), "intarray"
    ),
    Subject("inet", "{network}", "&& && >> >>= << <<= = <> < <= > >=", operator_class="inet_ops"),
    Subject("numrange", "{blocks}", OF_RANGES, ("v @> lower({blocks})", "v && multirange({blocks})")),
    Subject("tstzrange", "{terms}", OF_RANGES, ("v @> upper({terms})", "v @> lower({terms})")),
    *(
        Subject("own_range", "{own}", OF_RANGES, ("v @> lower({own})",), subtype=subtype)
        for subtype in OWN_BOUNDS
    ),
)


class Values:
    """Draws SQL expressions."""

    def __init__(self, dice: Dice, subject: Subject) -> None:
        self.dice, self.subject = dice, subject
        self.drawn: list[str] = []

    def fill(self, template: str) -> str:
        return re.sub(r"\{([a-z]+)\}", lambda field: str(getattr(self, field[1])()), template)

    def v(self) -> str:
        """A value of the column's type, which is often an earlier one."""
        if self.dice.chance(0.04):
            return f"(SELECT NULL::{self.subject.type})"
        if self.drawn and self.dice.chance(0.25):
            return self.dice.choice(self.drawn)
        self.drawn.append(f"{self.fill(self.subject.value)}::{self.subject.type}")
        return self.drawn[-1]

    def owner(self) -> int:
        return self.dice.randrange(OWNERS)

    def size(self) -> float:
        return self.dice.pick(0, 1e-4, 0.125, 1, 1, 7.99, 8, 300)

    def x(self) -> float:
        return self.dice.pick(0, 0, 0, 0, 64, -5e6) + self.dice.randint(-9, 9) * self.dice.pick(
            1, 1, 0.1, 1e-4
        )

    def odd(self) -> str:
        return f"'{self.dice.pick('NaN', 'Infinity', '-Infinity', '3e9', '-1e30')}'"

    def point(self) -> str:
        return self.fill("point({x}, {x})" if self.dice.chance(0.95) else "point(3e9, {x})")

    def _corners(self) -> tuple[float, float, float, float]:
        x, y, size = self.x(), self.x(), self.size()
        return x, y, x + size, y + size * self.dice.pick(1, 0.3)

    def box(self) -> str:
        return "box(point({}, {}), point({}, {}))".format(*self._corners())

    def geometry(self) -> str:
        if self.dice.chance(0.08):
            return self.fill(
                self.dice.pick("'POLYGON EMPTY'::geometry", "ST_Point({odd}, {x})", "ST_Point({x}, {odd})")
            )
        shape = self.dice.pick("ST_Point({}, {})", "ST_MakeEnvelope({}, {}, {}, {})")
        return shape.format(*self._corners())

    def _degrees(self) -> tuple[float, float]:
        east, north = self.dice.pick((0, 51), (180, -17), (180, 0), (40, 90), (-100, -90))
        east += self.dice.randint(-9, 9) * self.dice.pick(1, 0.01)
        return (east + 180) % 360 - 180, max(-90, min(90, north + self.dice.randint(-9, 9) * 0.01))

    def place(self) -> str:
        return (
            "'POINT({} {})'::geography".format(*self._degrees())
            if self.dice.chance(0.95)
            else "'POINT EMPTY'::geography"
        )

    def geography(self) -> str:
        east, north = self._degrees()
        line = f"'LINESTRING({east} {north}, {(east + 183) % 360 - 180} {north * 0.98})'::geography"
        return line if self.dice.chance(0.3) else self.place()

    def cube(self) -> str:
        corner, size = [self.x() for _ in range(self.dice.pick(1, 2, 3, 3, 4))], self.size()
        if self.dice.chance(0.05):
            return "cube('-Infinity'::float8, 3e9)"
        return f"cube(ARRAY{[x + size for x in corner]}::float8[], ARRAY{corner}::float8[])"

    def _range(self, name: str, bound: str, least: str, *greatest: str) -> str:
        dice = self.dice
        low = dice.randint(-40, 40) * dice.pick(1, 1, 1, 64)
        high = low + dice.pick(0, 1, 1, 1, 2, 7, 8, 9, 64, 600)
        lower = bound.format(low) if dice.chance(0.95) else dice.pick("NULL", least)
        upper = bound.format(high) if dice.chance(0.95) else dice.pick("NULL", *greatest)
        if dice.chance(0.03):
            lower, upper = dice.pick(("NULL", least), (dice.choice(greatest), "NULL"))
        return f"{name}({lower}, {upper}, '{dice.pick('[)', '[)', '[]', '()', '(]')}')"

    def times(self) -> str:
        bound = f"timestamptz '2000-01-01Z' + {{}} * interval '{self.dice.pick('15 min', '1 us')}'"
        return self._range("tstzrange", bound, "'-infinity'", "'infinity'")

    def days(self) -> str:
        return self._range("daterange", "date '2000-01-01' + {}", "'-infinity'", "'infinity'")

    def integers(self) -> str:
        return self._range("int8range", "{}", f"'{-(2**63)}'", f"'{2**63 - 2}'")

    def numbers(self) -> str:
        return self._range(
            "numrange", self.dice.pick("{} * 0.1", "{} * 1e-6"), "-1e300", "'Infinity'", "'NaN'"
        )

    def blocks(self) -> str:
        """Card numbers, IPv6 addresses, and numbers around each change in the form of their coordinates."""
        base = self.dice.pick("4e15", "4.2e37", "1e13", "-1e13", "1e14", "1e200", "0")
        return self._range(
            "numrange", f"{base} + {{}} * {self.dice.pick('1', '1e-23', '1e6')}", "-1e250", "1e250"
        )

    def terms(self) -> str:
        """Periods of which many have one start or one end."""
        time = f"timestamptz '2025-01-01Z' + {self.dice.randint(-400, 400)} * interval '1 day'"
        start = self.dice.pick("NULL", "'-infinity'", "'1970-01-01Z'", "'2023-01-01Z'")
        end = self.dice.pick("NULL", "'infinity'", "'9999-12-31Z'", "'2027-01-01Z'")
        return "tstzrange({}, {})".format(*self.dice.pick((start, time), (time, end)))

    def own(self) -> str:
        return self._range("own_range", *OWN_BOUNDS[self.subject.subtype])

    def network(self) -> str:
        first, bits = self.dice.pick(
            ("10.0.0.0", 32),
            ("10.0.0.0", 32),
            ("255.255.0.0", 32),
            ("2001:db8::", 128),
            ("::", 128),
            ("ffff:ffff::", 128),
        )
        hosts = (
            self.dice.pick(0, 0, 0, 1, 2, 3, 8, 9) if self.dice.chance(0.9) else self.dice.randint(0, bits)
        )
        return f"set_masklen(inet '{first}' + {self.dice.randrange(2000)}, {bits - hosts})"

    def word(self) -> str:
        return self.dice.pick("a", "a", "ab", "abc", "Abc", "cats", "x" * self.dice.randint(123, 128))

    def path(self) -> str:
        return ".".join(self.word() for _ in range(self.dice.pick(0, 1, 2, 2, 3, 5)))

    def condition(self) -> str:
        choices = [
            *(f"v {one} {{v}}" for one in self.subject.operators.split()),
            *self.subject.conditions * 2,
        ]
        one, other = self.dice.choices(choices, k=2)
        rare = self.dice.pick(
            "v IS NULL", "v IS NOT NULL AND owner IS NULL", "owner IN (0, 2, 0)", f"{one} AND owner > 0"
        )
        pinned = f"{one} AND owner = {{owner}}"
        return self.fill(
            self.dice.pick(
                one, one, pinned, pinned, f"{one} AND {other}", f"{one} OR id < 5 OR {other}", rare
            )
        )

    def search(self) -> str:
        if not self.subject.distances or self.dice.chance(0.6):
            return f"SELECT id FROM t WHERE {self.condition()}"
        distance = self.fill(f"v {self.dice.choice(self.subject.distances)}")
        condition = self.dice.pick("true", f"owner = {self.owner()}", self.condition())
        limit = self.dice.pick(1, 5, 20, "ALL")
        return f"SELECT ({distance})::text FROM t WHERE {condition} ORDER BY {distance} LIMIT {limit}"

    def insert(self, count: int) -> str:
        rows = ", ".join(
            f"({self.owner() if self.dice.chance(0.9) else 'NULL'}, {self.v()})" for _ in range(count)
        )
        return f"INSERT INTO t (owner, v) VALUES {rows} ON CONFLICT DO NOTHING"

    def change(self) -> str:
        some = f"({self.condition()}) AND id % 20 = {self.dice.randrange(20)}"
        return self.dice.pick(
            self.insert(3),
            f"UPDATE t SET v = {self.v()} WHERE {some}",
            f"UPDATE t SET id = -id WHERE {some}",
            f"DELETE FROM t WHERE {some}",
        )


def searches_of(seed: int, rows: int = 300) -> list[Step]:
    """Successive seeds take the subjects in turn. B writes, and C keeps an old snapshot."""
    dice, subject = Dice(seed), SUBJECTS[seed % len(SUBJECTS)]
    values = Values(dice, subject)
    columns = dice.pick("{}", "{}", "owner, {}", "{}, owner").format(f"v {subject.operator_class}")
    index = f"CREATE INDEX {dice.perhaps(0.3, 'CONCURRENTLY')} ON t USING gist ({columns})"
    filling = dice.sample([index, values.insert(rows)], 2)
    if ("range" in subject.type or subject.type == "inet") and dice.chance(0.4):
        other = "v WITH <>" if subject.type == "inet" else "v WITH -|-"
        rule = dice.pick("owner WITH =, v WITH &&", "v WITH &&, owner WITH <>", other, "v WITH =")
        rule = rule.replace("v WITH", f"v {subject.operator_class} WITH")
        filling = [f"ALTER TABLE t ADD EXCLUDE USING gist ({rule})", values.insert(rows // 3)]
    texts = [
        f"CREATE EXTENSION IF NOT EXISTS {name} SCHEMA public"
        for name in ("btree_gist", subject.extension)
        if name
    ]
    if subject.subtype:
        texts.append(f"CREATE TYPE own_range AS RANGE (subtype = {subject.subtype})")
    texts += [f"CREATE TABLE t (id serial PRIMARY KEY, owner int, v {subject.type})", *filling]
    steps = [*(Step("A", text) for text in texts), *(Step(name, CHOOSE_PLANS) for name in "ABC")]
    steps.append(Step("C", "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM t"))
    for _ in range(SCENES):
        texts = [
            f"BEGIN; {values.change()}",
            f"SAVEPOINT s; {values.change()}",
            dice.pick("ROLLBACK TO s", "RELEASE s"),
        ]
        steps += [Step("B", text) for text in texts]
        steps += [Step(name, values.search()) for name in "AABBC"]
        steps.append(Step("B", dice.pick("COMMIT", "COMMIT", "ROLLBACK")))
    return [*steps, Step("C", "COMMIT"), Step("A", "DROP TABLE t; DROP TYPE IF EXISTS own_range")]
