"""Turns a seed into a script on a trained vector index, with two writers, rollbacks and odd values.

Its searches have enough effort to be exact, so PostgreSQL judges them without its own, approximate, indexes.
"""

from __future__ import annotations

from tests.postgres.differential.schemas import Dice
from tests.postgres.indexes.vectors import NO_TRAINER

WITHOUT_INDEXES = "-c enable_indexscan=off"
CLASSES = {"<->": "l2", "<=>": "cosine", "<#>": "ip"}
ODD = ("NULL", "'[0,0,0,0]'", "'[1,1,1,1]'", "'[6e4,-6e4,0,1e-7]'", "'[NaN,0,0,0]'", "'[1,2]'")
SCENES = 8


def vector_script_of(seed: int) -> str:
    dice = Dice(seed)
    operator, kind = list(CLASSES)[seed % 3], dice.pick("vector", "halfvec")

    def value() -> str:
        return dice.choice(ODD) if dice.chance(0.3) else f"seeded({dice.randint(1, 9)}, 4)"

    def write(parity: int) -> str:
        """Return a statement on the even or on the odd rows, so that the sessions never wait."""
        key = 2 * dice.randint(0, 5) + parity
        return dice.pick(
            f"INSERT INTO t VALUES ({key}, {value()}) ON CONFLICT (id) DO UPDATE SET v = excluded.v",
            f"UPDATE t SET v = {value()} WHERE id % 500 = {key}",
            f"UPDATE t SET v = v + '[0.01,0,0,0]', id = {dice.pick('id', '-id')} WHERE id = {key}",
            f"DELETE FROM t WHERE id = {key}",
        )

    def search() -> str:
        distance = f"v {operator} seeded({dice.randint(1, 9)}, 4)::{kind}"
        # An index has neither the nulls, nor the vectors whose distance is NaN.
        where = f"{distance} < 'NaN' AND {dice.pick('true', 'id % 3 > 0')}"
        return f"SELECT {distance} FROM t WHERE {where} ORDER BY 1 LIMIT {dice.pick(3, 12, 12, 9999)}"

    steps = [
        f"""CREATE TABLE t (id int PRIMARY KEY, v {kind}(4)) {NO_TRAINER};
            INSERT INTO t SELECT n, seeded(n, 4) FROM generate_series(1, 2050) n""",
        f"CREATE INDEX near ON t USING {dice.pick('hnsw', 'ivfflat')} (v {kind}_{CLASSES[operator]}_ops)",
        "SET enable_seqscan = off; SET hnsw.ef_search = 200; SET ivfflat.probes = 50",
    ]
    for _ in range(SCENES):
        level = dice.pick("READ COMMITTED", "REPEATABLE READ")
        steps += [
            f"BEGIN ISOLATION LEVEL {level}",
            f"DECLARE r CURSOR FOR {search()}",
            "B> BEGIN",
            f"B> {write(1)}",
        ]
        steps += ["SAVEPOINT s", write(0), dice.pick("ROLLBACK TO s", write(0)), "FETCH 2 FROM r"]
        steps += [f"B> {dice.pick('COMMIT', 'COMMIT', 'ROLLBACK')}", search(), "FETCH ALL FROM r"]
        steps += [dice.pick("COMMIT", "COMMIT", "ROLLBACK")]
    return "\n".join([*steps, dice.pick("REINDEX INDEX CONCURRENTLY near", "VACUUM FULL t"), search()])
