"""Transactions write increasing versions to pairs of rows, and clients read single rows outside of transactions.

Each pair has one writer, and its rows usually lie in two ranges. Once a transaction is acknowledged, or a client has
read one of its rows, no read of either row may return an older version. A writer switches to a new pair after a
transaction with an unknown outcome.

At ONE that holds for each node by itself. Clients then read both rows in turn, since a follower lags only for a moment.
"""

from __future__ import annotations

from typing import Final

from ourodb.cql.wire.codes import Consistency
from ourodb.sim.checkers.monotonic import check_monotonic, check_nearest
from ourodb.sim.history import Outcome
from ourodb.sim.workloads.monotonic import CREATE, KEYS_OF_CLIENT, PLAIN_WRITE, READ, version_of
from ourodb.sim.workloads.stage import Script, Stage, perform, set_up_tables

WRITE: Final = f"BEGIN TRANSACTION {PLAIN_WRITE}; {PLAIN_WRITE}; COMMIT TRANSACTION"


class PairsWorkload:
    """Writes pairs of rows and reads single ones. Pair n consists of the rows 2n and 2n + 1."""

    name = "pairs"

    def __init__(self, stage: Stage, level: Consistency = Consistency.QUORUM) -> None:
        self._level = level
        self._stage = stage
        self._latest = 0
        """The pair that was written last, whose intents may still be there."""

    def set_up(self) -> Script[None]:
        yield from set_up_tables(self._stage, [CREATE])

    def run_client(self, number: int) -> Script[None]:
        stage = self._stage
        mine, version = number * KEYS_OF_CLIENT, 0
        while not stage.is_over:
            if stage.random.below(6):
                yield from self._read(number, self._latest if stage.random.below(2) else mine)
            else:
                self._latest, version = mine, version + 1
                write = stage.history.invoke(number, "write", mine, version)
                values = [version, 2 * mine, version, 2 * mine + 1]
                yield from perform(stage, write, WRITE, values)
                mine += write.outcome is Outcome.UNKNOWN
            yield stage.sleep(stage.random.below(20) / 1000)

    def finish(self) -> Script[None]:
        for pair in sorted({operation.key for operation in self._stage.history}):
            yield from self._read(0, pair, insists=True)

    def problems(self) -> list[str]:
        if self._level == Consistency.ONE:
            # Outside the simulator a client doesn't know which node it asked.
            return check_nearest(
                one for one in self._stage.history if one.coordinator >= 0 or one.kind == "write"
            )
        return check_monotonic(self._stage.history)

    def _read(self, number: int, pair: int, *, insists: bool = False) -> Script[None]:
        stage = self._stage
        first = stage.random.below(2)
        for half in (first, 1 - first) if self._level == Consistency.ONE else (first,):
            row = 2 * pair + half
            read = stage.history.invoke(number, "read", pair)
            yield from perform(
                stage, read, READ, (row,), version_of, insists=insists, consistency=self._level
            )
