"""Turns a seed into a script of pages and ranges by keys of many types, among writers, rollbacks and rebuilds.

OuroDB must use its indexes, and the plain PostgreSQL must scan and sort. Texts have one of three collations.
"""

from __future__ import annotations

from tests.postgres.differential.gist import CHOOSE_PLANS
from tests.postgres.differential.schemas import Dice
from tests.postgres.differential.scripts import Step

SCENES = 5
WORDS = ("", "a", "A", "ä", "ab", "a-b", "B", "e", "é", "z9", "中")
VALUES = {
    "text": "'{word}{word}'",
    "citext": "'{word}{word}'",
    "text[]": """'{{"{word}","{word}"}}'""",
    "jsonb": """'{{"{word}": [{digit}, "{word}"]}}'""",
    "xid8": "'{digit}{digit}{digit}'",
    "bigint[]": "'{{-{digit},{digit}}}'",
    "inet": "'10.{digit}.0.{digit}/1{digit}'",
    "ltree": "'t{digit}.{digit}'",
    "int4range": "'[{digit},1{digit})'",
    "phase": "'p{digit}'",
}
"""By their types. Each name in braces is drawn anew."""
ENGLISH = """CREATE COLLATION "en_US" (locale = 'en_US.UTF-8')"""
"""A plain PostgreSQL that was set up without this locale has no collation for it."""
LABELS = ", ".join(f"'p{digit}'" for digit in range(1, 10))
PHASE = f"CREATE TYPE phase AS ENUM ({LABELS}); ALTER TYPE phase ADD VALUE 'p0' BEFORE 'p4'"
REBUILDS = ("REINDEX TABLE t", "REINDEX TABLE CONCURRENTLY t", "VACUUM FULL t", "CLUSTER t USING t_pkey")


class Keys:
    def __init__(self, dice: Dice, kind: str) -> None:
        self.dice, self.kind = dice, kind

    def __getitem__(self, name: str) -> object:
        return self.dice.choice(WORDS) if name == "word" else self.dice.randrange(10)

    def value(self) -> str:
        return VALUES[self.kind].format_map(self)

    def condition(self, column: str) -> str:
        sign = self.dice.pick("<", "<=", ">", ">=")
        return self.dice.pick(
            f"{column} {sign} {self.value()}",
            f"({column}, n) {sign} ({self.value()}, {self.dice.randrange(9)})",
            f"{column} BETWEEN {self.value()} AND {self.value()}",
            f"({column} {sign} {self.value()} OR {column} IN ({self.value()}, {self.value()}))",
            f"{column} = {self.value()}",
        )

    def search(self) -> str:
        column, way = self.dice.pick("k", "v"), self.dice.pick("ASC", "DESC")
        page = (
            f"""SELECT id FROM t WHERE {self.condition(column)} ORDER BY {column} {way}, n {way}, id {way}"""
        )
        return f"SELECT ARRAY({page} LIMIT {self.dice.pick(1, 7, 'ALL')})"

    def insert(self, count: int) -> str:
        rows = ", ".join(f"({self.value()}, {self.dice.randrange(9)}, {self.value()})" for _ in range(count))
        return f"INSERT INTO t (k, n, v) VALUES {rows} ON CONFLICT DO NOTHING"

    def change(self) -> str:
        some = f"{self.condition('k')} AND id % 5 = {self.dice.randrange(5)}"
        return self.dice.pick(
            self.insert(3),
            f"UPDATE t SET v = {self.value()} WHERE {some}",
            f"UPDATE t SET k = {self.value()}, n = 9 + id WHERE {some}",
            f"DELETE FROM t WHERE {some}",
        )


def keys_of(seed: int, rows: int = 150) -> list[Step]:
    """Successive seeds take the types in turn. B writes, and C keeps an older snapshot."""
    dice, kind = Dice(seed), list(VALUES)[seed % len(VALUES)]
    keys = Keys(dice, kind)
    column = kind + f' COLLATE "{dice.pick("C", "en_US", "en-US-x-icu")}"' * ("text" in kind)
    texts = [
        *(f"CREATE EXTENSION IF NOT EXISTS {name} SCHEMA public" for name in ("citext", "ltree")),
        ENGLISH,
        PHASE,
        f"CREATE TABLE t (id serial, k {column}, n int, v {column}, PRIMARY KEY (k, n))",
        *dice.sample([f"CREATE {dice.perhaps(0.5, 'UNIQUE')} INDEX ON t (v, n, id)", keys.insert(rows)], 2),
    ]
    steps = [*(Step("A", text) for text in texts), *(Step(name, CHOOSE_PLANS) for name in "ABC")]
    for _ in range(SCENES):
        steps.append(Step("C", "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM t"))
        texts = [
            f"BEGIN; {keys.change()}",
            f"SAVEPOINT s; {keys.change()}",
            dice.pick("ROLLBACK TO s", "RELEASE s"),
        ]
        steps += [Step("B", text) for text in texts]
        steps += [Step(name, keys.search()) for name in "ABB"]
        steps.append(Step("B", dice.pick("COMMIT", "COMMIT", "ROLLBACK")))
        steps += [Step(name, keys.search()) for name in "AC"]
        steps += [Step("C", "COMMIT"), Step("A", dice.choice(REBUILDS))]
    return steps
