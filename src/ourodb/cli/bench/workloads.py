"""The workloads on accounts and with literals, and the table of all workloads by their names.

``unprepared`` is ``kv`` with the values as literals, in statements that the server must parse. An insert's payload
holds its version, so no two inserts have the same text.

``transfer`` moves money in a transaction, ``condition`` sets a balance if it is positive, and ``counter`` adds 1 to a
counter. Accounts are numbered like rows, and account n pays account n + ``apart``. In a keyspace that is sharded by
key, neighbours usually share a range. With ``parts``, transfers go between any two ranges of equal size.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from dataclasses import replace
from typing import Final

from ourodb.cli.bench import partitions, workload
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
    column_slices,
    pack_key,
    pack_two_keys,
)
from ourodb.cql.wire.client_messages import encode_parameters
from ourodb.cql.wire.primitives import write_long_string
from ourodb.cql.wire.requests import QueryParameters

BALANCE: Final = 1_000_000_000
CENTS: Final = 1

_pack_transfer = struct.Struct(">iqiqiqiqiqiq").pack


def transfer_statements(options: Options) -> Statements:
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


def literal_statements(options: Options) -> Statements:
    """Return the schema of ``kv``, and nothing to prepare."""
    return workload.statements_of(replace(options, workload="kv"))._replace(by_kind={})


class Literals(Workload):
    """Generates one process's statements, as bodies of QUERY."""

    def __init__(self, options: Options, process: int) -> None:
        super().__init__(options, process)
        texts = workload.statements_of(replace(options, workload="kv", reads=0.5)).by_kind
        self._insert = texts[INSERT].replace("?", "%d", 1).replace("?", "0x%s")
        self._read = texts[READ].replace("?", "%d")
        self._pieces = column_slices(options)
        parameters = QueryParameters(options.consistency_code, False, [])
        self._parameters = encode_parameters(options.protocol, parameters)

    def draw(self, count: int) -> list[Operation]:
        """The next operations of the measured load; see ``Source``."""
        reads, chance = self._options.reads, self._chance
        return [
            (READ, key, self._query(self._read % key)) if chance() < reads else self.insert(key)
            for key in self._keys.draw(count)
        ]

    def insert(self, key: int) -> Operation:
        """Return the insert of one row, with a new version."""
        self._version += 1
        payload = self.payloads.make(key, self._version)
        return INSERT, key, self._query(self._insert % (key, *[payload[at].hex() for at in self._pieces]))

    def _query(self, text: str) -> bytes:
        return write_long_string(text) + self._parameters


_BY_NAME: Final[dict[str, tuple[Callable[[Options], Statements], type[Workload]]]] = {
    "kv": (workload.statements_of, Workload),
    "wide": (workload.statements_of, Workload),
    "range": (workload.statements_of, Workload),
    "transfer": (transfer_statements, Transfers),
    "condition": (transfer_statements, Transfers),
    "counter": (counter_statements, Counters),
    "append": (partitions.append_statements, partitions.Appends),
    "batch": (partitions.batch_statements, partitions.Batches),
    "scan": (partitions.scan_statements, partitions.Scans),
    "unprepared": (literal_statements, Literals),
}


def statements_of(options: Options) -> Statements:
    """Return the run's CQL statements."""
    return _BY_NAME[options.workload][0](options)


def workload_of(options: Options, process: int) -> Workload:
    """Return the generator of one process's operations."""
    return _BY_NAME[options.workload][1](options, process)
