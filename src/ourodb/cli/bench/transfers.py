"""Workloads on accounts: ``transfer`` moves money in a transaction, ``condition`` sets a balance if it is positive,
``counter`` adds 1 to a counter.

Accounts are numbered like rows, and account n pays account n + ``apart``. In a keyspace that is sharded by key,
neighbours usually share a range. With ``parts``, transfers go between any two ranges of equal size.
"""

from __future__ import annotations

import struct
from typing import Final

from ourodb.cli.bench.options import Options
from ourodb.cli.bench.workload import (
    CONDITION,
    COUNT,
    INSERT,
    READ,
    TRANSFER,
    Operation,
    Statements,
    Workload,
    pack_key,
    pack_two_keys,
)

BALANCE: Final = 1_000_000_000
CENTS: Final = 1

_pack_transfer = struct.Struct(">iqiqiqiqiqiq").pack


def statements_of(options: Options) -> Statements:
    """Return the run's CQL statements."""
    name = f"{options.keyspace}.accounts"
    transfer = f"""\
BEGIN TRANSACTION
  LET payer = (SELECT cents FROM {name} WHERE key = ?);
  IF payer.cents >= ? THEN
    UPDATE {name} SET cents -= ? WHERE key = ?;
    UPDATE {name} SET cents += ? WHERE key = ?;
  END IF
COMMIT TRANSACTION"""
    condition = f"UPDATE {name} SET cents = ? WHERE key = ? IF cents > 0"
    return Statements(
        f"CREATE TABLE IF NOT EXISTS {name} (key bigint PRIMARY KEY, cents bigint)",
        {
            INSERT: f"INSERT INTO {name} (key, cents) VALUES (?, ?)",
            READ: f"SELECT cents FROM {name} WHERE key = ?",
            **({TRANSFER: transfer} if options.workload == "transfer" else {CONDITION: condition}),
        },
    )


def counter_statements(options: Options) -> Statements:
    """Return the CQL statements of ``counter``."""
    name = f"{options.keyspace}.counters"
    return Statements(
        table=f"CREATE TABLE IF NOT EXISTS {name} (key bigint PRIMARY KEY, hits counter)",
        by_kind={
            COUNT: f"UPDATE {name} SET hits = hits + 1 WHERE key = ?",
            READ: f"SELECT hits FROM {name} WHERE key = ?",
        },
    )


class Transfers(Workload):
    """Generates one process's transfers and reads."""

    def draw(self, count: int) -> list[Operation]:
        """The next operations of the measured load; see ``Source``."""
        reads, chance = self._options.reads, self._chance
        accounts, apart, parts = self._options.keys, self._options.apart, self._options.parts
        operations: list[Operation] = []
        for payer in self._keys.draw(count):
            if chance() < reads:
                operations.append((READ, payer, pack_key(8, payer)))
                continue
            if self._options.workload == "condition":
                operations.append((CONDITION, payer, pack_two_keys(8, BALANCE - payer, 8, payer)))
                continue
            payee = (payer + apart) % accounts if parts == 1 else payer
            while parts > 1 and payee * parts // accounts == payer * parts // accounts:
                payee = int(chance() * accounts)
            values = _pack_transfer(8, payer, 8, CENTS, 8, CENTS, 8, payer, 8, CENTS, 8, payee)
            operations.append((TRANSFER, payer, values))
        return operations

    def insert(self, key: int) -> Operation:
        """Return the insert of an account with its opening balance."""
        return INSERT, key, pack_two_keys(8, key, 8, BALANCE)

    def answer_bytes_min(self, kind: int) -> int:
        """See ``Workload.answer_bytes_min``."""
        return 8 if kind == READ else 0


class Counters(Transfers):
    """Generates one process's additions to counters, and reads."""

    def draw(self, count: int) -> list[Operation]:
        """The next operations of the measured load; see ``Source``."""
        reads, chance = self._options.reads, self._chance
        return [
            (READ if chance() < reads else COUNT, key, pack_key(8, key)) for key in self._keys.draw(count)
        ]

    def insert(self, key: int) -> Operation:
        """Return the first addition to a counter."""
        return COUNT, key, pack_key(8, key)
