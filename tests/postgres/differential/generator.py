"""Turns a seed into a script: tables, a few scenes, and a look at all rows.

Each scene ends all its transactions. At most one session waits at a time, and the holder takes no lock meanwhile. So
neither a deadlock nor a race decides an outcome.
"""

from __future__ import annotations

from tests.postgres.differential.schemas import ANY_ORDER, INDEXES, ON_DEMAND, Dice, Schema
from tests.postgres.differential.scripts import Step
from tests.postgres.differential.statements import LOCKS, NEXT_GROUP, Statements

SCENES = 5
REPEATABLE = " ISOLATION LEVEL REPEATABLE READ"


def script_of(seed: int) -> list[Step]:
    """Odd seeds have several sessions."""
    return Generator(Dice(seed), is_shared=seed % 2 == 1).script()


class Generator:
    def __init__(self, dice: Dice, *, is_shared: bool) -> None:
        self.dice, self.is_shared = dice, is_shared
        self.schema = Schema(dice, is_shared=is_shared)
        self.make = Statements(self.schema)
        self.steps: list[Step] = []

    def say(self, *texts: str, by: str = "A") -> None:
        self.steps += [Step(by, text) for text in texts if text]

    def script(self) -> list[Step]:
        dice, make = self.dice, self.make
        self.say(make.insert(make.rows(dice.pick(5, 9, 14), 0)), *self.schema.additions(), "COMMIT")
        self.say(
            dice.perhaps(0.3, f"SET enable_{dice.pick('indexscan', 'seqscan', 'hashjoin', 'nestloop')} = off")
        )
        scenes = {
            self.single_statements: 2,
            self.transaction: 3,
            self.scrolling: 1,
            self.current_of: 2,
            self.load: 1,
        }
        if self.is_shared:
            scenes = {
                self.wait: 8,
                self.freed_key: 2,
                self.replaced_row: 1,
                self.snapshot: 2,
                self.build: 1.5,
            }
        for scene in dice.choices(list(scenes), list(scenes.values()), k=SCENES):
            make.hot = dice.randint(1, min(make.last, 9))
            scene()
        self.say("TABLE t", "TABLE c", "TABLE log")
        needed = [made for word, made in ON_DEMAND.items() if any(word in step.text for step in self.steps)]
        return [Step("A", text) for text in ("BEGIN", *self.schema.tables(), *needed)] + self.steps

    def _end(self) -> str:
        return self.dice.pick("COMMIT", "COMMIT", "COMMIT", "ROLLBACK")

    def _write(self) -> str:
        """Most errors are caught, so that the transaction goes on."""
        statement = self.make.write()
        return self.make.caught(statement) if self.dice.chance(0.6) else statement

    def single_statements(self) -> None:
        self.say(self.make.write(), self.dice.pick(self.make.copy, self.make.upsert)(), self.make.read())

    def transaction(self) -> None:
        dice, make = self.dice, self.make
        self.say("BEGIN" + dice.perhaps(0.2, REPEATABLE), self._write(), "SAVEPOINT a")
        for _ in range(2):
            self.say(
                "SAVEPOINT b",
                dice.pick(make.write, make.write, make.write, make.copy, make.alter)(),
                self._write(),
            )
            self.say(dice.pick("ROLLBACK TO a", "ROLLBACK TO b", "RELEASE b", ""), make.read())
        self.say(self._end())

    def scrolling(self) -> None:
        dice, make = self.dice, self.make
        query = f"SELECT * FROM t WHERE {dice.pick('true', make.several())} ORDER BY {make.order()}"
        self.say(
            "BEGIN", self._write(), f"DECLARE r SCROLL CURSOR{dice.perhaps(0.4, ' WITH HOLD')} FOR {query}"
        )
        for _ in range(3):
            self.say(
                f"FETCH {dice.pick(1, 3, 8, 'LAST', 'ABSOLUTE 4')} FROM r", dice.perhaps(0.5, self._write())
            )
            self.say(f"FETCH BACKWARD {dice.pick(1, 3, 'ALL')} FROM r")
        self.say("COMMIT", "FETCH ALL FROM r", "CLOSE ALL")

    def current_of(self) -> None:
        dice, make = self.dice, self.make
        self.say(
            "BEGIN", f"DECLARE r CURSOR FOR SELECT * FROM t WHERE id + 0 >= {make.hot} ORDER BY id FOR UPDATE"
        )
        for _ in range(2):
            first = f"UPDATE t SET {dice.pick(make.change(), f'id = {make.fresh()}')} WHERE CURRENT OF r"
            takes_key = make.caught(f"UPDATE t SET id = {make.hot} WHERE id = {make.hot + 2}")
            self.say(
                "FETCH r",
                "SAVEPOINT a",
                make.caught(first),
                dice.pick(takes_key, self._write(), "ROLLBACK TO a"),
            )
            self.say(
                f"{dice.pick(f'UPDATE t SET {NEXT_GROUP}', 'DELETE FROM t')} WHERE CURRENT OF r RETURNING *"
            )
        self.say(self._end())

    def load(self) -> None:
        """A volatile default makes COPY write each row as a batch of its own."""
        dice, make = self.dice, self.make
        empty = "TRUNCATE t, c"
        self.say(
            dice.perhaps(0.5, "ALTER TABLE t ALTER n SET DEFAULT 0 * random()"), dice.perhaps(0.3, empty)
        )
        if dice.chance(0.3):
            self.say(make.copy(make.rows(6, 0.02)))
        self.say("BEGIN", dice.pick("", "", empty, self._write()), saved := dice.perhaps(0.4, "SAVEPOINT a"))
        for count in (dice.pick(4, 16), 4):
            self.say(make.copy(make.rows(count, 0.02)))
        make.hot = make.last - 5
        self.say(
            self._write(), make.read(), dice.pick("", "", empty, make.alter(), saved and "ROLLBACK TO a")
        )
        self.say(make.insert(), self._end())

    def wait(self) -> None:
        """A's statement meets the rows that B has changed or locked."""
        dice, make = self.dice, self.make
        keeps = (
            make.update_one,
            make.update_several,
            make.update_several,
            make.lock,
            make.refer,
            make.upsert,
        )
        removes = (make.delete_one, make.delete_several, make.move_one, make.merge)
        self.say("BEGIN", dice.perhaps(0.5, f"{dice.choice(keeps)()} {ANY_ORDER}"), "SAVEPOINT a", by="B")
        self.say(f"{dice.pick(*keeps, *removes)()} {ANY_ORDER}", by="B")
        others = (
            make.insert,
            make.copy,
            make.loop,
            make.through_view,
            make.computed_insert,
            make.joined_update,
        )
        waiter = dice.pick(*keeps, *removes, *others)
        self.say("BEGIN" + dice.perhaps(0.15, REPEATABLE), waiter())
        self.say(dice.perhaps(0.15, "ROLLBACK TO a"), by="B")
        self._release()

    def _release(self) -> None:
        """B ends its transaction, and then asks which rows A has locked."""
        self.say(self._end(), f"SELECT id FROM t FOR {self.dice.choice(LOCKS)} SKIP LOCKED", by="B")
        self.say(self.make.read(), self._end())

    def freed_key(self) -> None:
        """One of A's new rows takes a key that B gives up, and the next may refer to B's row."""
        dice, make = self.dice, self.make
        action = dice.pick(
            "DELETE FROM t", "DELETE FROM t", f"UPDATE t SET {dice.pick('id = -id', 'k = -k')}"
        )
        # A trigger of A sees this row only after the wait.
        witness = f"INSERT INTO t (id, v) VALUES ({2000 + len(self.steps)}, 1) {ANY_ORDER}"
        self.say("BEGIN", witness, f"{action} WHERE id = {make.hot} {ANY_ORDER}", by="B")
        rows = [list(make.new_row()) for _ in range(dice.pick(2, 3))]
        rows[-2][dice.pick(0, 0, 1)] = make.hot
        rows[-1][4] = dice.pick(make.hot, None)
        self.say("BEGIN", dice.pick(make.insert, make.copy)([tuple(row) for row in rows]))
        self._release()

    def replaced_row(self) -> None:
        """A waits for a row that B deletes, and whose key may get another row."""
        dice, make = self.dice, self.make
        there_and_back = [f"UPDATE t SET id = -id WHERE abs(id) = {make.hot} {ANY_ORDER}"] * dice.pick(0, 2)
        self.say(*there_and_back, "BEGIN", f"DELETE FROM t WHERE id = {make.hot} {ANY_ORDER}", by="B")
        self.say(dice.perhaps(0.7, f"{make.insert([(make.hot, *make.new_row()[1:])])} {ANY_ORDER}"), by="B")
        action = dice.pick("DELETE FROM t", f"UPDATE t SET {NEXT_GROUP}")
        where = dice.pick(f"id BETWEEN {make.hot - dice.pick(1, 4)} AND {make.hot}", make.one())
        self.say("BEGIN", f"{action} WHERE {where} {ANY_ORDER}")
        self._release()

    def snapshot(self) -> None:
        """B commits after A has opened a cursor, or while A's query waits for an advisory lock."""
        dice, make = self.dice, self.make
        source = dice.pick("t", f"members({make.group()})")
        query = f"SELECT * FROM {source} ORDER BY {make.order()}"
        if dice.chance(0.3):
            self.say("SELECT pg_advisory_lock(1)", by="B")
            before = dice.pick("", "(SELECT count(*) FROM log), ")
            self.say(f"SELECT {before}pg_advisory_xact_lock(1), (SELECT sum(id + n) FROM {source})")
            index = f"DROP INDEX IF EXISTS by_v; {self.schema.index('by_v')}"
            self.say(make.update_several(), by="B")
            if source != "t":
                self.say(dice.pick("", index, index, "VACUUM FULL t"), by="B")
            self.say("SELECT pg_advisory_unlock(1)", by="B")
            return
        self.say("BEGIN" + dice.perhaps(0.3, REPEATABLE))
        self.say(dice.pick(f"DECLARE r CURSOR FOR {query}", f"SELECT opened('r', '{query}')"))
        for count in (2, "ALL"):
            self.say(dice.pick(make.write, make.update_several)(), by="B")
            self.say(f"FETCH {count} FROM r")
        self.say(make.read(), make.update_one(), "COMMIT")

    def build(self) -> None:
        """B and C take turns to hold up a concurrent build, and write in each of its phases."""
        dice, make = self.dice, self.make
        name, leaf = dice.pick("by_s", "by_s", *INDEXES), self.schema.leaves[0]
        hold = f"BEGIN; LOCK {leaf} IN ROW EXCLUSIVE MODE"
        build = self.schema.index(name, "CONCURRENTLY ")
        self.say(f"DROP INDEX IF EXISTS {name}")
        if dice.chance(0.3):
            self.say(build.replace("CONCURRENTLY ", ""))
            build = f"REINDEX INDEX CONCURRENTLY {name}"
        self.say(hold, by="B")
        self.say(build)
        self.say(hold, make.caught(make.insert()), make.caught(make.write()), by="C")
        self.say("COMMIT", hold, by="B")
        self.say(make.caught(make.write()), "COMMIT", by="C")
        self.say(make.caught(make.write()), "COMMIT", by="B")
