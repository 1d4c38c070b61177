"""Random statements on a seed's tables, whose outcomes don't depend on the order in which a server visits rows.

A statement changes one row, or lists its rows, or makes changes that commute and can fail in only one way. Several keys
change only their signs: that meets a duplicate in every order, or in none.
"""

from __future__ import annotations

from tests.postgres.differential.schemas import ANY_ORDER, GROUPS, INDEXES, Schema

Row = tuple[int | str | None, ...]
INTO = "t (id, k, v, s, up)"
NEXT_GROUP = f"v = (t.v + 1) % {GROUPS}"
LOCKS = ("UPDATE", "NO KEY UPDATE", "SHARE", "KEY SHARE")


def values(rows: list[Row]) -> str:
    return "VALUES " + ", ".join(map(repr, rows)).replace("None", "NULL")


class Statements:
    """
    Attributes:
        last: the highest ``id`` so far. A new row has that number in ``k`` and ``s`` too.
        hot: the ``id`` that most statements name, so that they meet.
    """

    def __init__(self, schema: Schema) -> None:
        self.schema, self.dice = schema, schema.dice
        self.last, self.hot = 0, 1

    def fresh(self) -> int:
        self.last += 1
        return self.last

    def known(self) -> int:
        return self.hot if self.dice.chance(0.6) else self.dice.randint(1, self.last)

    def group(self) -> int:
        return self.known() % GROUPS

    def new_row(self) -> Row:
        number = self.fresh()
        return (number, number, number % GROUPS, f"{number}{self.dice.perhaps(0.3, 'x')}", None)

    def rows(self, count: int, repeats: float) -> list[Row]:
        """This share of the rows takes an older row's number in one of its columns."""
        rows = [list(self.new_row()) for _ in range(count)]
        for row in rows:
            if self.dice.chance(repeats):
                row[self.dice.pick(0, 0, 1, 4)] = self.known()
        return [tuple(row) for row in rows]

    def one(self) -> str:
        """A condition that at most one row meets."""
        column = self.dice.pick("id", "id", "id + 0", "k" if self.schema.has_plain_second_key else "id")
        return (
            f"{column} = {self.dice.perhaps(0.05, '-')}{self.known()}{self.dice.perhaps(0.15, ' AND v < 3')}"
        )

    def several(self) -> str:
        number, group = self.known(), self.group()
        return self.dice.pick(
            f"v = {group}",
            f"v = {group}",
            f"v IN ({group}, {self.group()}, 3) AND k IN ({number}, {self.known()}, {self.last})",
            f"id BETWEEN {number - 2} AND {number + 3}",
            f"id IN ({number}, {number + 1}, -{self.known()}, {self.last})",
            f"k <= {number} AND v <> {self.dice.randrange(GROUPS)}",
            f"(v = {group} OR k = {self.known()})",
            f"number(s) BETWEEN {number - 3} AND {number + 3} AND v < 3",
            f"id % 3 = {number % 3}",
            "id IN (SELECT parent FROM c)",
            f"id + 0 IN (SELECT id FROM members({group}))",
        )

    def _returning(self) -> str:
        return self.dice.pick("", " RETURNING t.*", " RETURNING old.v, new.v, t.id")

    def read(self) -> str:
        where = self.several()
        return self.dice.pick(
            f"SELECT * FROM t WHERE {where}",
            f"SELECT * FROM t WHERE {self.one()}",
            f"SELECT * FROM t ORDER BY {self.order()} LIMIT {self.dice.randint(1, 12)}",
            f"SELECT id, (SELECT count(*) FROM t u WHERE u.v = t.v AND u.k < t.k) FROM t WHERE {where}",
            "SELECT * FROM c LEFT JOIN t ON id = parent",
        )

    def order(self) -> str:
        return self.dice.pick("id", "id DESC", "v DESC, id", "k DESC, id")

    def lock(self) -> str:
        where, policy = (
            self.dice.pick(self.one, self.several)(),
            self.dice.pick("", "", "", " NOWAIT", " SKIP LOCKED"),
        )
        return f"SELECT * FROM t WHERE {where} FOR {self.dice.choice(LOCKS)}{policy}"

    def insert(self, rows: list[Row] | None = None) -> str:
        return f"INSERT INTO {INTO} {values(rows or self.rows(self.dice.pick(1, 2, 3, 5), 0.15))}"

    def computed_insert(self) -> str:
        """A function runs between the rows, and reads or writes their table."""
        write = f"UPDATE t SET n = n + 1 WHERE {self.one()}"
        call = self.dice.pick(
            f"tally({self.group()})",
            "(SELECT count(*) FROM members(v))",
            "number(s)",
            "s::int",
            f"length(attempt('{write}'))",
        )
        rows = self.rows(3, 0.2)
        if self.dice.chance(0.5):
            return f"{self.insert(rows)} RETURNING id, {call}"
        return f"INSERT INTO t SELECT id, k, v, s, up::int, {call} FROM ({values(rows)}) r (id, k, v, s, up)"

    def joined_update(self) -> str:
        source = self.dice.pick(
            f"FROM (SELECT id, v FROM t WHERE {self.several()}) u WHERE t.id = u.id + {self.dice.pick(0, 1)}",
            f"WHERE ctid = ANY (ARRAY(SELECT ctid FROM {self.schema.leaves[0]} WHERE {self.several()})) AND id > 0",
            f"WHERE id = ANY (ARRAY(SELECT id FROM t ORDER BY {self.order()} LIMIT 3 FOR UPDATE SKIP LOCKED))",
        )
        return f"UPDATE t SET {NEXT_GROUP} {source}{self._returning()} {ANY_ORDER}"

    def copy(self, rows: list[Row] | None = None) -> str:
        lines = [",".join(map(str, row)).replace("None", "") for row in rows or self.rows(3, 0.2)]
        return "\n".join([f"COPY {INTO} FROM STDIN (FORMAT csv)", *lines])

    def upsert(self) -> str:
        key = self.dice.pick("id", "id", "k" if self.schema.has_plain_second_key else "id")
        update = f"UPDATE SET v = excluded.v, n = t.n + 1{self.dice.perhaps(0.2, ' WHERE t.v < 2')}"
        action = self.dice.pick(
            f"({key}) DO {update}", f"({key}) DO {update}", f"({key}) DO NOTHING", "DO NOTHING"
        )
        rows = self.rows(self.dice.pick(1, 1, 2, 4), 0.6)
        # PostgreSQL gives no xmax for a partitioned table.
        return f"{self.insert(rows)} ON CONFLICT {action} RETURNING *{', xmax = 0' * (not self.schema.is_partitioned)}"

    def merge(self) -> str:
        numbers = dict.fromkeys([self.known(), *(self.dice.pick(self.known, self.fresh)() for _ in range(3))])
        return (
            f"MERGE INTO t USING unnest(ARRAY{list(numbers)}) x ON id = x {ANY_ORDER}\n"
            f"WHEN MATCHED AND v = {self.dice.randrange(GROUPS)} THEN {self.dice.pick('DELETE', 'DO NOTHING')} "
            f"WHEN MATCHED THEN UPDATE SET {NEXT_GROUP}\n"
            "WHEN NOT MATCHED THEN INSERT (id, v) VALUES (x, 0) RETURNING merge_action(), t.*"
        )

    def change(self) -> str:
        text = f"s = '{self.fresh()}{self.dice.perhaps(0.3, 'x')}'"
        return self.dice.pick(NEXT_GROUP, NEXT_GROUP, "n = n + 1", text, f"up = {self.known()}")

    def key_change(self) -> str:
        column = self.dice.pick("id", "k")
        return f"{column} = {self.dice.pick(f'-{column}', self.fresh(), self.known())}"

    def update_one(self) -> str:
        return f"UPDATE t SET {self.change()} WHERE {self.one()}{self._returning()}"

    def move_one(self) -> str:
        return f"UPDATE t SET {self.key_change()} WHERE {self.one()}{self._returning()}"

    def delete_one(self) -> str:
        return f"DELETE FROM t WHERE {self.one()}{self._returning()}"

    def update_several(self) -> str:
        change = self.dice.pick(
            NEXT_GROUP, NEXT_GROUP, "n = n + 1", "s = s || 'x'", "n = (SELECT count(*) FROM members(t.v))"
        )
        return f"UPDATE t SET {change} WHERE {self.several()}{self._returning()} {ANY_ORDER}"

    def move_several(self) -> str:
        return f"UPDATE t SET {self.dice.pick('id = -id', 'k = -k')} WHERE {self.several()} {ANY_ORDER}"

    def delete_several(self) -> str:
        delete = f"DELETE FROM t WHERE {self.several()}"
        logged = f"WITH gone AS ({delete} RETURNING *) INSERT INTO log SELECT 'gone', id, v FROM gone"
        return f"{self.dice.pick(delete + self._returning(), logged)} {ANY_ORDER}"

    def loop(self) -> str:
        action = self.dice.pick(f"UPDATE t SET {NEXT_GROUP}", "UPDATE t SET n = n + r.v", "DELETE FROM t")
        return (
            f"DO $$DECLARE rows CURSOR FOR SELECT * FROM t WHERE {self.several()} ORDER BY id FOR UPDATE;\n"
            f"BEGIN FOR r IN rows LOOP BEGIN {action} WHERE {self.dice.pick('CURRENT OF rows', 'id = r.id')};\n"
            "PERFORM r.s::int; EXCEPTION WHEN data_exception THEN NULL; END; END LOOP; END$$"
        )

    def refer(self) -> str:
        return f"INSERT INTO c {values([(self.known(), w) for w in range(self.dice.pick(1, 2))])}"

    def through_view(self) -> str:
        number = self.known()
        ruled = f"INSERT INTO inbox VALUES ({number}, {number % GROUPS})"
        return self.dice.pick(
            ruled, ruled, f"DELETE FROM shown WHERE {self.one()}", "UPDATE shown SET v = 0 WHERE v < 3"
        )

    def write(self) -> str:
        return self.dice.pick(
            self.insert, self.insert, self.upsert, self.upsert, self.merge, self.update_one, self.move_one,
            self.delete_one, self.update_several, self.update_several, self.move_several, self.delete_several,
            self.loop, self.refer, self.through_view, self.computed_insert, self.joined_update,
        )()  # fmt: skip

    def caught(self, statement: str) -> str:
        return f"SELECT attempt($a${statement}$a$)"

    def alter(self) -> str:
        name, leaf = self.dice.pick(*INDEXES), self.dice.choice(self.schema.leaves)
        return self.dice.pick(
            f"DROP INDEX IF EXISTS {name}; {self.schema.index(name)}",
            f"REINDEX TABLE {leaf}",
            "ALTER TABLE t ALTER n TYPE int USING n + 1",
            "ANALYZE t",
        )
