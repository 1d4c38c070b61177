"""Clients run transactions over several partitions, which usually lie in several ranges.

They transfer money to one account or to all others, and read all accounts at once: in a transaction, by a plain SELECT,
or as of an earlier time. The total must never change. They also append unique elements to several lists while reading
others, which reveals the order of all transactions (``checkers.serializability``). They read single lists outside
transactions too.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Final

from ourodb.sim.checkers.serializability import check_transactions, check_whole
from ourodb.sim.history import Outcome
from ourodb.sim.workloads.stage import (
    KEYSPACE,
    Reply,
    Script,
    Stage,
    from_list,
    insist,
    perform,
    set_up_tables,
)

TABLES: Final = (
    f"CREATE TABLE IF NOT EXISTS {KEYSPACE}.accounts (id bigint PRIMARY KEY, balance bigint)",
    f"CREATE TABLE IF NOT EXISTS {KEYSPACE}.transfers (id bigint PRIMARY KEY, amount bigint)",
    f"CREATE TABLE IF NOT EXISTS {KEYSPACE}.chains (id bigint PRIMARY KEY, elements list<bigint>)",
)
ACCOUNTS: Final = 8
BALANCE: Final = 100
LISTS: Final = 5
"""Lists in use at a time."""
APPENDS_PER_LIST: Final = 30

OPEN: Final = f"INSERT INTO {KEYSPACE}.accounts (id, balance) VALUES (?, ?)"
TRANSFER: Final = f"""BEGIN TRANSACTION
    LET payer = (SELECT balance FROM {KEYSPACE}.accounts WHERE id = ?);
    IF payer.balance >= ? THEN
        UPDATE {KEYSPACE}.accounts SET balance -= ? WHERE id = ?;
        UPDATE {KEYSPACE}.accounts SET balance += ? WHERE id = ?;
        INSERT INTO {KEYSPACE}.transfers (id, amount) VALUES (?, ?);
    END IF
COMMIT TRANSACTION"""
PAY_ALL: Final = f"""BEGIN TRANSACTION
    UPDATE {KEYSPACE}.accounts SET balance -= {ACCOUNTS - 1} WHERE id = ?;
    {f"UPDATE {KEYSPACE}.accounts SET balance += 1 WHERE id = ?;" * (ACCOUNTS - 1)}
COMMIT TRANSACTION"""
ALL: Final = f"""BEGIN TRANSACTION
    SELECT id, balance FROM {KEYSPACE}.accounts WHERE id IN ({", ".join(map(str, range(ACCOUNTS)))});
COMMIT TRANSACTION"""
PLAIN: Final = f"SELECT id, balance FROM {KEYSPACE}.accounts"
BEFORE: Final = f"{PLAIN} AS OF '-500ms'"
READ: Final = f"SELECT elements FROM {KEYSPACE}.chains WHERE id = ?"


class TransactionWorkload:
    """Transfers money and appends to lists, in transactions."""

    name = "transaction"

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self._wide = stage.random.child("wide transactions")
        self._elements = 0
        self._transfers = 0
        self._last: dict[int, tuple[int, ...]] = {}

    def set_up(self) -> Script[None]:
        yield from set_up_tables(self._stage, TABLES)
        for account in range(ACCOUNTS):
            yield from insist(self._stage, OPEN, (account, BALANCE))
        # So that there is a past.
        yield self._stage.sleep(1)

    def run_client(self, number: int) -> Script[None]:
        stage = self._stage
        while not stage.is_over:
            chosen = stage.random.below(8)
            if chosen < 3:
                yield from self._append(number)
            elif chosen < 5:
                yield from self._transfer(number)
            elif chosen < 7:
                yield from self._read(number)
            else:
                yield from self._look_at_all(number)
            yield stage.sleep(stage.random.below(30) / 1000)

    def finish(self) -> Script[None]:
        reply = yield from insist(self._stage, ALL)
        operation = self._stage.history.invoke(0, "total", 0)
        self._stage.history.complete(operation, reply.outcome, _total(reply))
        for key in range(self._elements // APPENDS_PER_LIST + LISTS + 1):
            reply = yield from insist(self._stage, READ, (key,))
            self._last |= _lists([key], reply) or {}

    def problems(self) -> list[str]:
        history = self._stage.history
        wrong = [
            f"money has come or gone: {operation}"
            for operation in history
            if operation.outcome is Outcome.DONE
            and (
                (operation.kind == "total" and operation.result != ACCOUNTS * BALANCE)
                # With wrong clocks, that time may precede the opening of some accounts.
                or (operation.kind == "earlier total" and operation.result % BALANCE)
            )
        ]
        return wrong[:6] + check_transactions(history) + check_whole(history, self._last)

    def _append(self, number: int) -> Script[None]:
        stage = self._stage
        first = self._elements // APPENDS_PER_LIST
        keys = sorted({first + stage.random.below(LISTS) for _ in range(3)})
        appended: dict[int, int] = {}
        for key in keys:
            if stage.random.below(3):
                self._elements += 1
                appended[key] = self._elements
        lets = [f"LET row{key} = (SELECT elements FROM {KEYSPACE}.chains WHERE id = {key});" for key in keys]
        shown = ", ".join(f"row{key}.elements" for key in keys)
        updates = [
            f"UPDATE {KEYSPACE}.chains SET elements = elements + [{element}] WHERE id = {key};"
            for key, element in appended.items()
        ]
        text = f"BEGIN TRANSACTION {' '.join(lets)} SELECT {shown}; {' '.join(updates)} COMMIT TRANSACTION"
        operation = stage.history.invoke(number, "transaction", keys[0], appended)
        yield from perform(stage, operation, text, (), partial(_lists, keys), is_prepared=False)

    def _read(self, number: int) -> Script[None]:
        stage = self._stage
        key = self._elements // APPENDS_PER_LIST + stage.random.below(LISTS)
        operation = stage.history.invoke(number, "transaction", key, {})
        yield from perform(stage, operation, READ, (key,), partial(_lists, [key]))

    def _transfer(self, number: int) -> Script[None]:
        stage = self._stage
        payer = stage.random.below(ACCOUNTS)
        payee = (payer + 1 + stage.random.below(ACCOUNTS - 1)) % ACCOUNTS
        amount = 1 + stage.random.below(BALANCE)
        self._transfers += 1
        operation = stage.history.invoke(number, "transfer", payer, payee)
        if self._wide.one_in(5):
            accounts = [(payer + step) % ACCOUNTS for step in range(ACCOUNTS)]
            yield from perform(stage, operation, PAY_ALL, accounts)
            return
        values = (payer, amount, amount, payer, amount, payee, self._transfers, amount)
        yield from perform(stage, operation, TRANSFER, values)

    def _look_at_all(self, number: int) -> Script[None]:
        statement = self._stage.random.choice((ALL, PLAIN, PLAIN, BEFORE))
        kind = "earlier total" if statement is BEFORE else "total"
        operation = self._stage.history.invoke(number, kind, 0)
        yield from perform(self._stage, operation, statement, (), _total)


def _total(reply: Reply) -> int | None:
    return sum(balance or 0 for _, balance in reply.numbers()) if reply.error is None else None


def _lists(keys: Sequence[int], reply: Reply) -> dict[int, tuple[int, ...]] | None:
    """Return the lists of a reply that has a column for each key. A plain read may find no row."""
    if reply.error is not None:
        return None
    (row,) = reply.rows or [[None]]
    return dict(zip(keys, map(from_list, row), strict=True))
