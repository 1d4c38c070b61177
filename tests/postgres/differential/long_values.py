"""Turns a seed into a script on long values: of all sizes and storages, through savepoints, cursors and rewrites.

The sizes lie around the bounds at which OuroDB stores or reads a value in another way. Session A writes the even rows
and B the odd ones, so they never wait. Only digests are compared.
"""

from __future__ import annotations

from tests.postgres.differential.schemas import Dice
from tests.postgres.differential.scripts import Step, parse

NOISE = """CREATE FUNCTION noise(seed int, bytes int) RETURNS text IMMUTABLE RETURN (SELECT left(repeat(
        string_agg(md5(seed || '.' || i), ''), bytes / 80032 + 1), bytes)
        FROM generate_series(0, least(bytes / 32, 2500)) i)"""
"""Its text repeats too late for any compression, and at no multiple of a chunk."""
BOUNDS = (1024, 2000, 4096, 16_000, 32_000, 64 << 10, 256 << 10, 512_000)
RARE_BOUNDS = (1 << 20, 3 << 20, 4 << 20, 5_000_000)
STORAGES = ("EXTENDED", "EXTERNAL", "MAIN")
DIGESTS = "id, n, md5(a), md5(b), length(a), length(b)"
SCENES = 5


class _Statements:
    def __init__(self, dice: Dice) -> None:
        self._dice = dice

    def size(self) -> int:
        dice = self._dice
        return dice.choice(RARE_BOUNDS if dice.chance(0.12) else BOUNDS) + dice.pick(
            -1, 0, 1, dice.randint(2, 999)
        )

    def value(self) -> str:
        dice = self._dice
        noise = f"noise({dice.randint(1, 99)}, {self.size()})"
        return dice.pick(noise, noise, noise, f"repeat('ab', {self.size()}) || {noise}", "NULL", "'short'")

    def write(self, parity: int) -> str:
        dice = self._dice
        key, other, column = 2 * dice.randint(0, 2) + parity, dice.randint(0, 5), dice.pick("a", "b")
        return dice.pick(
            f"INSERT INTO t VALUES ({key}, 0, {self.value()}, {self.value()})"
            f" ON CONFLICT (id) DO UPDATE SET {column} = excluded.a RETURNING md5(old.a), md5(new.b)",
            f"UPDATE t SET {column} = {self.value()} WHERE id = {key}",
            f"UPDATE t SET n = n + 1 WHERE abs(id) % 2 = {parity}",
            f"UPDATE t SET a = b, b = a WHERE id = {key}",
            f"UPDATE t SET {column} = (SELECT a FROM t WHERE id = {other}) WHERE id = {key}",
            f"UPDATE t SET {column} = {column} || 'more', id = -id WHERE abs(id) = {key}",
            f"DELETE FROM t WHERE id = {key} RETURNING {DIGESTS}",
        )

    def read(self) -> str:
        dice = self._dice
        column = dice.pick("a", "b")
        piece = f"md5(substr({column}, {self.size()}, {dice.pick(0, 1, 2, self.size())}))"
        return f"SELECT id, {dice.pick(DIGESTS, piece, f'{piece}, md5({column})')} FROM t ORDER BY id"

    def rewrite(self) -> str:
        dice = self._dice
        return dice.pick(
            "VACUUM FULL t",
            f"ALTER TABLE t ALTER n TYPE {dice.pick('int4', 'int8')} USING n + 1",
            f"ALTER TABLE t ALTER a SET STORAGE {dice.choice(STORAGES)}",
            "ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (id)",
            "CREATE TABLE u AS TABLE t; TRUNCATE t; INSERT INTO t TABLE u; DROP TABLE u",
            f"BEGIN; CLUSTER t USING t_pkey; SAVEPOINT s; {self.write(0)}; RELEASE s; {self.write(1)}\nCOMMIT",
        )


def long_values_of(seed: int) -> list[Step]:
    dice = Dice(seed)
    one = _Statements(dice)
    columns = [
        f"{name} text STORAGE {dice.choice(STORAGES)} COMPRESSION {dice.pick('pglz', 'lz4')}" for name in "ab"
    ]
    steps = [NOISE, f"CREATE TABLE t (id int PRIMARY KEY, n int, {', '.join(columns)})"]
    steps += ["CREATE INDEX ON t USING hash (a); CREATE INDEX ON t (md5(b))"] * dice.chance(0.3)
    steps += [f"INSERT INTO t VALUES ({key}, 0, {one.value()}, {one.value()})" for key in range(6)]
    for _ in range(SCENES):
        steps += [
            f"BEGIN ISOLATION LEVEL {dice.pick('READ COMMITTED', 'REPEATABLE READ')}",
            f"DECLARE c CURSOR FOR {one.read()}",
            f"B> {one.write(1)}",
            "SAVEPOINT s",
            one.write(0),
            dice.pick("ROLLBACK TO s", one.write(0)),
            f"B> {one.write(1)}",
            "FETCH ALL FROM c",
            one.read(),
            dice.pick("COMMIT", "COMMIT", "ROLLBACK"),
            f"B> {one.read()}",
        ]
        steps += [one.rewrite()] * dice.chance(0.6)
    return parse("\n".join([*steps, f"B> SELECT {DIGESTS} FROM t"]))
