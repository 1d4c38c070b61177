"""Draws transactions from the whole grammar: each as a text with bound values, and as a ``model.Transaction``."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Sequence
from random import Random
from typing import Any, NamedTuple

from tests.replication.ranges.transactions import model
from tests.replication.ranges.transactions.model import (
    EMPTY,
    INSERTED,
    STATICS,
    UNSET,
    Assignment,
    Change,
    Lets,
    Select,
    Table,
    Transaction,
    Where,
)

TYPES = {
    "k": "int", "c": "int", "s": "int", "v": "int", "w": "int", "t": "text",
    "l": "list<int>", "e": "set<int>", "z": "set<int>", "m": "map<int, int>", "u": "pair",
}  # fmt: skip
"""By column. Only v is ever empty; ``pair`` has the fields x and y."""

KEYS = (1, 11, 12, 21)
"""They lie in three ranges."""
LARGE = 11
"""The partition with many rows; other leaders come before and after its own."""
FEW_ROWS = 50
"""Few statements read or delete all of a larger partition."""

FORBIDDEN_READS = (
    ("SELECT v FROM {table} WHERE k = 1 AND c = 1 AS OF '-1s'", "AS OF"),
    ("SELECT k FROM {view} WHERE w = 1 LIMIT 1", "Materialized views"),
    ("SELECT v FROM {table} WHERE k = 1 ORDER BY c DESC LIMIT 1", "ORDER BY"),
    ("SELECT v FROM {table} WHERE k = 1 GROUP BY c LIMIT 1", "GROUP BY"),
    ("SELECT sum(v) FROM {table} WHERE k = 1 LIMIT 1", "aggregation"),
    ("SELECT v FROM {table} WHERE k IN (1, 21) LIMIT 1", "IN clause"),
    ("SELECT v FROM {table} WHERE token(k) > 0 LIMIT 1", "Range queries|all partition key elements"),
    ("SELECT v FROM {table} WHERE k = o.w AND c = 1", "reference o.w"),
    ("SELECT v FROM {table} WHERE k = 1 AND c > o.w LIMIT 1", "reference o.w"),
    ("SELECT m[o.w] FROM {table} WHERE k = 1 AND c = 1", "reference o.w"),
)
FORBIDDEN_CHANGES = (
    ("UPDATE {table} SET v += 1 WHERE k = o.w AND c = 1", "reference o.w"),
    ("UPDATE {table} SET v = 1 WHERE k = 1 AND c IN (o.w, 2)", "reference o.w"),
    ("DELETE FROM {table} WHERE k = 1 AND (c) > (-o.w)", "reference o.w"),
    ("DELETE FROM {table} WHERE k = 1 AND c BETWEEN 1 AND abs(o.w)", "reference o.w"),
    ("INSERT INTO {table} (k, c) VALUES (1, o.w + 1)", "reference o.w"),
    ("UPDATE {table} SET v += 1 WHERE k = 1 AND c > 1", "Slice restrictions"),
    ("UPDATE {table} SET v += 1 WHERE c = 1", "partition key parts are missing"),
    ("UPDATE {table} SET s += 1 WHERE k = 1 AND c = 1", "modifies only static"),
    ("UPDATE {table} SET t = o.w WHERE k = 1 AND c = 1", "reference type"),
    ("UPDATE {table} USING TTL 5 SET v = 1 WHERE k = 1 AND c = 1", "custom ttls"),
    ("UPDATE {table} SET v = 1 WHERE k = 1 AND c = 1 IF v = o.w", "own conditions"),
    ("DELETE FROM {table} USING TIMESTAMP 5 WHERE k = 1", "custom timestamps"),
    ("DELETE FROM {table} WHERE k = 1 AND c = 1 IF EXISTS", "own conditions"),
    ("INSERT INTO {table} JSON '{{}}' IF NOT EXISTS", "own conditions"),
    ("INSERT INTO {table} JSON '{{}}' USING TTL 5", "custom ttls"),
    ("DELETE FROM {view} WHERE w = 1", "materialized view"),
)


class Term(NamedTuple):
    text: str
    value: Callable[[Lets], Any]


class Drawn(NamedTuple):
    """``types``: of the result's columns."""

    text: str
    values: list[Any]
    types: list[str]
    transaction: Transaction


class Grammar:
    """Draws the transactions of some tables, of which the first has all columns.

    Attributes:
        rows: the values of c that statements name.
    """

    def __init__(self, chance: Random, tables: Sequence[Table], view: str, size: int) -> None:
        """``size``: of the partition ``LARGE``, at first."""
        self.rows = sorted({0, 1, size // 2, size - 1, size})
        self._chance = chance
        self._tables = tables
        self._view = view
        self._size = size
        self._values: list[Any] = []
        self._made = Transaction()
        self._is_of_single_rows = False

    def draw(self) -> Drawn:
        made = self._made = Transaction()
        self._values, self._is_of_single_rows = [], self._one_in(4)
        lets, types, returned, changes = [], [], "", []
        for name in "ab"[: self._pick(0, 1, 1, 2)]:
            text, made.lets[name] = self._select(is_let=True)
            lets.append(f"LET {name} = ({text});")
        for _ in range(self._pick(0, 1, 1, 1, 2, 2, 3)):
            text, change = self._pick(
                self._insert, self._insert, self._update, self._update, self._update, self._delete
            )()
            changes.append(f"{text};")
            made.changes.append(change)
        shown = [(TYPES[each], term) for each in self._some("vwtlemu", 4) if (term := self._reference(each))]
        if shown and not self._one_in(3):
            returned = f"SELECT {', '.join(term.text for _, term in shown)};"
            types, made.shown = [kind for kind, _ in shown], [term.value for _, term in shown]
        elif not changes or self._one_in(3):
            text, made.select = self._select(is_let=False)
            returned, types = f"{text};", [TYPES[column] for column in made.select.columns]
        if self._one_in(15):
            returned = self._add_forbidden(lets, changes) or returned
        if made.lets and self._one_in(2):
            conditions = [self._condition() for _ in range(self._pick(1, 1, 2))]
            made.conditions = [each.value for each in conditions]
            changes = [f"IF {' AND '.join(each.text for each in conditions)} THEN", *changes, "END IF"]
        text = "\n".join(["BEGIN TRANSACTION", *lets, returned, *changes, "COMMIT TRANSACTION"])
        values = [self._values[int(number)] for number in re.findall(r"\?(\d+)", text)]
        return Drawn(re.sub(r"\?\d+", "?", text), values, types, made)

    def _add_forbidden(self, lets: list[str], changes: list[str]) -> str:
        """Add a LET or a change that is refused, or return such a SELECT."""
        table = self._tables[0].name
        text, self._made.forbidden = self._pick(*FORBIDDEN_READS, *FORBIDDEN_CHANGES)
        text = text.format(table=table, view=self._view)
        lets.append(f"LET o = (SELECT w FROM {table} WHERE k = 1 AND c = 1);")
        if not text.startswith("SELECT"):
            changes.append(f"{text};")
        elif self._one_in(2):
            lets.append(f"LET f = ({text});")
        else:
            return f"{text};"
        return ""

    def _one_in(self, count: int) -> bool:
        return not self._chance.randrange(count)

    def _pick(self, *choices: Any) -> Any:
        return self._chance.choice(choices)

    def _some(self, among: Sequence[str], most: int) -> list[str]:
        return self._chance.sample(among, self._chance.randint(1, min(most, len(among))))

    # Terms

    def _given(self, value: Any, *, may_bind: bool = True) -> Term:
        """A literal, or a marker with the number of its value."""
        if value is UNSET or (may_bind and self._one_in(3)):
            self._values.append(value)
            return Term(f"?{len(self._values) - 1}", lambda lets: value)
        text = "null" if value is None else "blobAsInt(0x)" if value is EMPTY else repr(value)
        return Term("{}" if value == set() else text, lambda lets: value)

    def _constant(self, column: str) -> Any:
        numbers = self._chance.choices(range(4), k=self._pick(0, 2, 3, 4))
        match TYPES[column]:
            case "int":
                return (
                    EMPTY if column == "v" and self._one_in(5) else self._pick(-7, 0, 1, 1, 2, 3, 2**31 - 1)
                )
            case "text":
                return self._pick("", "a", "é")
            case "list<int>":
                return numbers
            case "set<int>":
                return set(numbers)
        return dict(enumerate(numbers))

    def _reference(self, column: str, *, may_nest: bool = True) -> Term | None:
        """A value of a LET that fits the column; None if no LET has one."""
        fitting = {"v": "vvvswclemu", "w": "swclemu", "s": "swclemu", "e": "ez", "z": "ez"}.get(
            column, column
        )
        found = [
            (name, each) for name, let in self._made.lets.items() for each in fitting if each in let.columns
        ]
        if not found:
            return None
        name, source = self._pick(*found)
        whole = Term(f"{name}.{source}", lambda lets: (lets[name] or {}).get(source))
        if TYPES[source] == TYPES[column]:
            return whole
        if source == "u":
            return Term(f"{whole.text}.x", lambda lets: (whole.value(lets) or {}).get("x"))
        inner = self._reference("w", may_nest=False) if may_nest and self._one_in(2) else None
        key = inner or self._given(self._pick(0, 1, 2), may_bind=may_nest)

        def part(lets: Lets) -> int | None:
            value = whole.value(lets) or {}
            entries = (
                enumerate(value)
                if source == "l"
                else zip(value, value, strict=True)
                if source == "e"
                else value
            )
            return dict(entries).get(key.value(lets))

        return Term(f"{whole.text}[{key.text}]", part)

    def _term(self, column: str) -> Term:
        kind, reference = TYPES[column], self._reference(column) if self._one_in(3) else None
        number = self._reference("w", may_nest=False) if self._one_in(6) else None
        if number and kind == "int":
            left, op = self._reference("v") or number, self._pick("+", "-")
            return Term(
                f"{left.text} {op} {number.text}",
                lambda lets: model.summed(left.value(lets), op, number.value(lets)),
            )
        if number and kind == "list<int>":
            return Term(f"[{number.text}, 1]", lambda lets: [model.element(number.value(lets)), 1])
        if number and kind == "set<int>":
            return Term(f"{{{number.text}, 1}}", lambda lets: {model.element(number.value(lets)), 1})
        if reference or self._one_in(12):
            return reference or self._given(None)
        if kind == "pair":
            x = self._term("w")
            return Term(f"{{x: {x.text}, y: 2}}", lambda lets: model.with_entry({"y": 2}, "x", x.value(lets)))
        return self._given(self._constant(column))

    def _condition(self) -> Term:
        column, name = self._pick(*"vvvvttlemu"), self._pick(*self._made.lets)
        reference = None if self._one_in(6) else self._reference(column)
        if reference is None or column in "emu" or self._one_in(3):
            tested, is_null = reference or Term(name, lambda lets: lets[name]), self._one_in(3)
            text = f"{tested.text} IS {'' if is_null else 'NOT '}NULL"
            return Term(text, lambda lets: model.is_null(tested.value(lets)) == is_null)
        other = (self._one_in(3) and self._reference(column)) or self._given(self._constant(column))
        left, right = self._chance.sample([reference, other], 2)
        op = self._pick("=", "!=", "<", "<=", ">", ">=")
        return Term(
            f"{left.text} {op} {right.text}",
            lambda lets: model.compares(left.value(lets), op, right.value(lets)),
        )

    # Statements

    def _named(self, column: str, among: Sequence[int], *, by_in: bool) -> tuple[str, list[int]]:
        if not by_in or self._is_of_single_rows:
            value = self._pick(*among)
            return f"{column} = {self._given(value).text}", [value]
        values = self._chance.choices(among, k=self._pick(0, 1, 2, 2, 3, 3, 4))
        listed = self._given(values).text.replace("[", "(").replace("]", ")")
        return f"{column} IN {listed}", values

    def _where(self, table: Table, shape: str, *, by_in: bool, is_costly: bool = False) -> tuple[str, Where]:
        """``shape``: row, rows, slice or partition. ``is_costly``: it reads or deletes all rows of a slice."""
        spares = (
            is_costly and shape in ("slice", "partition") and not self._one_in(1 + self._size // FEW_ROWS)
        )
        text, keys = self._named("k", [key for key in KEYS if key != LARGE or not spares], by_in=by_in)
        if not table.is_clustered or shape == "partition":
            return text, Where(table, keys, None if table.is_clustered else [0])
        if shape != "slice":
            clustering, rows = self._named("c", self.rows, by_in=shape == "rows")
            return f"{text} AND {clustering}", Where(table, keys, rows)
        low, high = self._chance.choices(self.rows, k=2)
        clustering, span = self._pick(
            (f"c > {self._given(low).text}", range(low + 1, 2**31)),
            (f"(c) <= ({high})", range(high + 1)),
            (f"c >= {low} AND c < {high}", range(low, high)),
        )
        return f"{text} AND {clustering}", Where(table, keys, span)

    def _shape(self) -> str:
        return "row" if self._is_of_single_rows else self._pick("row", "rows", "slice", "partition")

    def _select(self, *, is_let: bool) -> tuple[str, Select]:
        table, shape = self._pick(*self._tables), self._shape()
        by_in = not is_let and self._one_in(3)
        limit = (None if shape == "row" and self._one_in(2) else 1) if is_let else self._pick(None, 1, 2, 3)
        wanted = self._pick(0, 1, 2) if not by_in and self._one_in(8) else None
        text, where = self._where(table, shape, by_in=by_in, is_costly=limit is None or wanted is not None)
        columns = list(dict.fromkeys(["v", *self._some("kc"[: 1 + table.is_clustered] + table.columns, 9)]))
        if where.rows is None and wanted is None and self._one_in(4):
            text = f"SELECT DISTINCT k, s FROM {table.name} WHERE {text}{' LIMIT 1' * is_let}"
            return text, Select(where, "ks", 1)
        if wanted is not None:
            text += f" AND w = {self._given(wanted).text}"
        if limit is not None:
            text += f"{' PER PARTITION' * by_in} LIMIT {self._given(limit).text}"
        text += " ALLOW FILTERING" * (wanted is not None)
        return f"SELECT {', '.join(columns)} FROM {table.name} WHERE {text}", Select(
            where, columns, limit, wanted
        )

    def _insert(self) -> tuple[str, Change]:
        table = self._pick(*self._tables)
        key = {"k": self._pick(*KEYS), **({"c": self._pick(*self.rows)} if table.is_clustered else {})}
        columns = self._some(table.columns, 9)
        if self._one_in(8):
            document = {column: self._constant(column) for column in columns if column in "swtlm"}
            default = self._pick(None, UNSET)
            terms = {column: self._given(document.get(column, default)) for column in table.columns}
            text = f"JSON '{json.dumps(key | document)}' DEFAULT {'UNSET' if default else 'NULL'}"
        else:
            terms = {each: self._given(UNSET) if self._one_in(15) else self._term(each) for each in columns}
            values = [term.text for term in [*map(self._given, key.values()), *terms.values()]]
            text = f"({', '.join([*key, *terms])}) VALUES ({', '.join(values)})"
        assignments = [Assignment(INSERTED, lambda old, lets: True), *map(_setting, terms, terms.values())]
        return f"INSERT INTO {table.name} {text}", Change(
            Where(table, [key["k"]], [key.get("c", 0)]), assignments
        )

    def _update(self) -> tuple[str, Change]:
        table, parts = self._pick(*self._tables), []
        for column in self._some(table.columns, 3):
            if self._one_in(3):
                term = self._term(column)
                parts.append((f"{column} = {term.text}", _setting(column, term)))
            elif column in "svwt":
                parts += [self._sum(column) for _ in range(1 + self._one_in(8))]
            elif column == "u" or (column in "lm" and self._one_in(2)):
                term = self._term("w")
                target, assignment = self._part(column, term)
                parts.append((f"{target} = {term.text}", assignment))
            else:
                parts.append(self._of_elements(column))
        listed, where, change = self._change_of(table, parts)
        return f"UPDATE {table.name} SET {listed} WHERE {where}", change

    def _delete(self) -> tuple[str, Change]:
        table, null = self._pick(*self._tables), self._given(None)
        if self._one_in(2):
            text, where = self._where(table, self._shape(), by_in=self._one_in(5), is_costly=True)
            return f"DELETE FROM {table.name} WHERE {text}", Change(where, [])
        parts = [
            self._part(column, null)
            if column in "lmu" and self._one_in(2)
            else (column, _setting(column, null))
            for column in self._some(table.columns, 2)
        ]
        listed, text, change = self._change_of(table, parts)
        return f"DELETE {listed} FROM {table.name} WHERE {text}", change

    def _change_of(self, table: Table, parts: list[tuple[str, Assignment]]) -> tuple[str, str, Change]:
        is_static = all(each.column in STATICS for _, each in parts)
        shape = "partition" if is_static else self._pick("row", "rows")
        text, where = self._where(table, shape, by_in=self._one_in(4))
        return ", ".join(text for text, _ in parts), text, Change(where, [each for _, each in parts])

    def _sum(self, column: str) -> tuple[str, Assignment]:
        # A text that took from a LET would double again and again.
        op, amount = ("+", self._given("x")) if column == "t" else (self._pick("+", "-"), self._term("v"))
        text, steps = f"{column} {op}= {amount.text}", [(op, amount)]
        if " " not in amount.text and self._one_in(2):
            if column != "t" and not amount.text.startswith(("null", "?")) and self._one_in(3):
                steps.append((self._pick("+", "-"), self._given(3, may_bind=False)))
            text = f"{column} = {column} {' '.join(f'{sign} {term.text}' for sign, term in steps)}"

        def new(value: Any, lets: Lets) -> Any:
            for sign, term in steps:
                value = model.summed(value, sign, term.value(lets))
            return value

        return text, Assignment(column, new, reads=True, is_sum=True)

    def _part(self, column: str, term: Term) -> tuple[str, Assignment]:
        if column == "l":
            at = self._pick(0, 0, 1, 2)
            return f"l[{at}]", Assignment(
                "l", lambda old, lets: model.with_element(old, at, term.value(lets)), True
            )
        key = self._term("w") if column == "m" else self._given("x")
        assignment = Assignment(
            column, lambda old, lets: model.with_entry(old, key.value(lets), term.value(lets))
        )
        return f"m[{key.text}]" if column == "m" else "u.x", assignment

    def _of_elements(self, column: str) -> tuple[str, Assignment]:
        op = self._pick("+", "-", "prepend" if column == "l" else "+")
        term = self._term("e" if (column, op) == ("m", "-") else column)

        def new(old: Any, lets: Lets) -> Any:
            given = term.value(lets)
            if not given or not old:
                return old if op == "-" else old or given
            if op == "-":
                left = [each for each in old if each not in given]
                return {key: old[key] for key in left} if column == "m" else type(old)(left)
            return given + old if op == "prepend" else old + given if column == "l" else old | given

        text = f"l = {term.text} + l" if op == "prepend" else f"{column} {op}= {term.text}"
        return text, Assignment(column, new, reads=(column, op) == ("l", "-"))


def _setting(column: str, term: Term) -> Assignment:
    return Assignment(column, lambda old, lets: term.value(lets))
