"""Turns a seed into a script about plans: skip scans, BRIN, partial orders, partitions, joins and batches of locks.

The table ``t`` has the key ``id``, the unique ``k``, and the columns ``a``, ``b`` and ``c`` with few values of random
types. Each statement runs under random planner settings, and often on an empty cache.
"""

from __future__ import annotations

from tests.postgres.differential.schemas import Dice
from tests.postgres.differential.scripts import Step

TEXTS = ["''", "'eva'", "'Eva'", "'éva'", "'f'", *(f"(repeat('m', 200) || '{end}')" for end in "abc")]
VALUES = {
    "int": ["-300", "-1", "0", "1", "255", "256", "70000"],
    "numeric": ["-1.5", "0", "0.25", "7", "1e30", "'Infinity'"],
    "date": ["'-infinity'", "'2030-01-01'", "'2030-01-02'", "timestamp '2030-01-02 12:00'", "'2031-01-01'"],
    'text COLLATE "C"': TEXTS,
    'text COLLATE "en-x-icu"': TEXTS,
    "inet": ["'10.0.0.1'", "'10.0.0.2'", "'::1'"],
}
SCANS = ("seqscan", "indexscan", "bitmapscan")
JOINS = ("nestloop", "hashjoin", "mergejoin")
SCENES = 10


def access_paths_of(seed: int) -> list[Step]:
    return AccessPaths(Dice(seed)).script()


class AccessPaths:
    def __init__(self, dice: Dice) -> None:
        self.dice = dice
        self.types = {column: dice.choice(list(VALUES)) for column in "abc"}
        self.order = [column + dice.pick("", "", " DESC") for column in "abc"]
        self.partitions = dice.pick(0, 0, 7)
        self.rows = dice.pick(30, 60)
        self.steps: list[Step] = []

    def say(self, *texts: str, by: str = "A") -> None:
        self.steps += [Step(by, text) for text in texts if text]

    def script(self) -> list[Step]:
        dice = self.dice
        self.create()
        scenes = {self.search: 3, self.scroll: 1, self.join: 2, self.change: 3}
        for scene in dice.choices(list(scenes), list(scenes.values()), k=SCENES):
            allowed = dice.pick("indexscan", *SCANS), dice.pick("nestloop", *JOINS)
            settings = {name: name in allowed for name in (*SCANS, *JOINS)}
            settings |= {name: dice.chance(0.5) for name in ("sort", "material", "memoize")}
            self.say(dice.perhaps(0.2, "VACUUM FULL t"))
            self.say("; ".join(f"SET enable_{name} = {is_on}" for name, is_on in settings.items()))
            scene()
        # The final check of indexes knows only those that give their first column in order.
        self.say("TABLE t", "DROP TABLE t")
        return self.steps

    def create(self) -> None:
        dice, count = self.dice, self.partitions
        columns = ", ".join(f"{column} {type_}" for column, type_ in self.types.items())
        parted = " PARTITION BY HASH (id)" if count else ""
        self.say("BEGIN", f"CREATE TABLE t (id int PRIMARY KEY, k int, {columns}, UNIQUE (k, id)){parted}")
        for at in range(count):
            self.say(f"CREATE TABLE t{at} PARTITION OF t FOR VALUES WITH (MODULUS {count}, REMAINDER {at})")
        rows = (f"({id}, {id}, {', '.join(map(self.value, 'abc'))})" for id in range(self.rows))
        self.say(f"INSERT INTO t VALUES {', '.join(rows)}")
        btree, brin = f"({', '.join(self.order)}, id)", f"USING brin ({dice.pick('a, b, c', 'c, b')})"
        for index in dice.pick([btree], [btree], [brin], [btree, brin]):
            self.say(f"CREATE INDEX ON t {index}")
        self.say("CREATE TABLE o AS SELECT id * 7 % 67 AS n, b FROM t WHERE id < 16", "COMMIT")
        self.say(dice.perhaps(0.5, "ANALYZE t, o"))

    def value(self, column: str) -> str:
        return "NULL" if self.dice.chance(0.08) else self.dice.choice(VALUES[self.types[column]])

    def comparison(self, column: str) -> str:
        dice, one, other = self.dice, self.value(column), self.value(column)
        sign = dice.pick("<", "<=", ">", ">=")
        return dice.pick(
            f"t.{column} = {one}",
            f"t.{column} = (SELECT ({one})::{self.types[column]})",
            f"t.{column} IN ({one}, {other}, {self.value(column)})",
            f"t.{column} {sign} {one}",
            f"t.{column} {sign} {other}",
            f"t.{column} BETWEEN SYMMETRIC {one} AND {other}",
            f"t.{column} IS {dice.pick('NULL', 'NOT NULL')}",
            f"(t.b, t.c) {sign} ({self.value('b')}, {self.value('c')})",
        )

    def condition(self) -> str:
        columns = self.dice.pick("b", "b", "c", "ab", "ac", "bc")
        both = " AND ".join(map(self.comparison, columns))
        return f"({both} OR {self.condition()})" if self.dice.chance(0.2) else both

    def ordered(self) -> str:
        order = [*self.order, "id"]
        if self.dice.chance(0.5):
            order = [f"{each} DESC".replace(" DESC DESC", "") for each in order]
        columns = self.dice.pick("*", "a, b, id")
        return f"SELECT {columns} FROM t WHERE {self.condition()} ORDER BY {', '.join(order)}"

    def search(self) -> None:
        self.say(f"SELECT id FROM t WHERE {self.condition()}")
        self.say(f"{self.ordered()} LIMIT {self.dice.pick(1, 5, 'ALL')}")
        self.say(f"SELECT min(a), max(a) FROM t WHERE {self.condition()}")

    def scroll(self) -> None:
        self.say("BEGIN", self.write(), f"DECLARE r SCROLL CURSOR FOR {self.ordered()}")
        self.say("FETCH 4 r", "FETCH BACKWARD 2 r", "FETCH ALL r", "FETCH BACKWARD 5 r", "ROLLBACK")

    def join(self) -> None:
        where = self.condition()
        self.say(
            self.dice.pick(
                f"SELECT n, t.id, u.id FROM o JOIN t ON id = n LEFT JOIN t u ON u.k = t.k + 1"
                f" WHERE {where} ORDER BY 1, 2, 3",
                f"SELECT count(*), sum(n) FROM o WHERE NOT EXISTS (SELECT FROM t WHERE t.b = o.b AND {where})",
                f"SELECT i, (SELECT sum(id) FROM o LEFT JOIN t ON k = n + i AND {where}) FROM generate_series(1, 3) i",
                f"SELECT count(*), sum(id * n) FROM o JOIN t USING (b) WHERE {where}",
            )
        )

    def write(self) -> str:
        dice, where, column = self.dice, self.condition(), self.dice.choice("abc")
        change = dice.pick(f"{column} = {self.value(column)}", "k = t.k + t.id % 2", "k = t.k", "k = -t.k")
        statement = dice.pick(
            f"UPDATE t SET {change} WHERE {where}",
            f"UPDATE t SET {change} WHERE {where}",
            f"UPDATE t SET {change} FROM o WHERE {dice.pick('id', 'k')} = n AND {where}",
            f"UPDATE t SET {change} FROM t u, o WHERE u.id = t.id AND u.k = n AND {where}",
            f"DELETE FROM t WHERE id % 3 = 0 AND NOT EXISTS (SELECT FROM o WHERE n = id) AND {where}",
            f"DELETE FROM t WHERE (tableoid, ctid) IN (SELECT tableoid, ctid FROM t WHERE {where} ORDER BY id LIMIT 3)",
        )
        return f"{statement} RETURNING t.*"

    def change(self) -> None:
        """B asks which rows A has locked, and how strongly."""
        self.say("BEGIN", self.write(), self.dice.perhaps(0.4, self.write()), self.ordered())
        self.say(
            f"SELECT id FROM t FOR {self.dice.pick('KEY SHARE', 'KEY SHARE', 'SHARE')} SKIP LOCKED", by="B"
        )
        self.say(self.dice.pick("COMMIT", "ROLLBACK"))
