"""TPC-C and a help desk, as the keys that backends would read, lock and write. Both grow with the machines."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from itertools import count
from random import Random
from typing import Final, NamedTuple, Protocol
from zlib import crc32

from ourodb.cli.bench.postgres.tpcc import DECK, DISTRICTS
from ourodb.replication.kv.messages.protocol import KEY_SHARE, NO_KEY_UPDATE, UPDATE
from ourodb.sim.workloads.open_transactions.backend import key_of

BUCKETS: Final = 16
ROW_BYTES: Final = 150
ENTRY_BYTES: Final = 12


class Query(NamedTuple):
    """A statement that takes a moment, and reads each of these keys or prefixes from the cache, or else the store."""

    keys: list[bytes]


class Lock(NamedTuple):
    key: bytes
    mode: int


class NextValue(NamedTuple):
    sequence: bytes


class Commit(NamedTuple):
    """Writes values of these sizes; 0 deletes a key."""

    sizes: dict[bytes, int]


Action = Query | Lock | NextValue | Commit


class Load(Protocol):
    sequences: list[bytes]

    def transaction(self, dice: Random) -> Iterator[Action]: ...

    def border_before(self, key: bytes) -> bytes:
        """Where a range could begin that gets this key, and the later ones like it."""


class Wholesale:
    """TPC-C with foreign keys. Any client works for any warehouse, as behind a load balancer."""

    WAREHOUSES_EACH: Final = 10
    CUSTOMERS: Final = 3_000
    ITEMS: Final = 100_000
    WAREHOUSE, DISTRICT, CUSTOMER, BY_NAME, RECEIPT, ITEM, STOCK, SALE, BY_CUSTOMER, BACKLOG, LINE = range(
        1, 12
    )

    def __init__(self, processes: int) -> None:
        self.sequences: list[bytes] = []
        self._warehouses = self.WAREHOUSES_EACH * processes
        self._sales = Counter[tuple[int, int]]()
        self._delivered = Counter[tuple[int, int]]()
        self._receipts = count()

    def border_before(self, key: bytes) -> bytes:
        return key[: len(key_of(0, 0))]

    def transaction(self, dice: Random) -> Iterator[Action]:
        here = dice.randrange(self._warehouses), dice.randrange(DISTRICTS)
        customer = (*here, dice.randrange(self.CUSTOMERS))
        kind = dice.choice(DECK)
        if kind == "new-order":
            return self._new_order(here, customer, dice)
        if kind == "payment":
            return self._payment(here, customer, dice)
        return (
            self._delivery(here[0], dice) if kind == "delivery" else self._report(here, customer, kind, dice)
        )

    def _new_order(self, here: tuple[int, int], customer: tuple[int, ...], dice: Random) -> Iterator[Action]:
        district = key_of(self.DISTRICT, *here)
        yield Query([key_of(self.CUSTOMER, *customer), key_of(self.WAREHOUSE, here[0])])
        yield Lock(district, NO_KEY_UPDATE)
        self._sales[here] += 1
        sale = (*here, self._sales[here])
        sizes = dict.fromkeys([district, key_of(self.SALE, *sale), key_of(self.BACKLOG, *sale)], ROW_BYTES)
        sizes[key_of(self.BY_CUSTOMER, *customer, sale[-1])] = ENTRY_BYTES
        yield Lock(key_of(self.SALE, *sale), UPDATE)
        yield Lock(key_of(self.BY_CUSTOMER, *customer, sale[-1]), UPDATE)
        yield Lock(key_of(self.CUSTOMER, *customer), KEY_SHARE)
        for line, item in enumerate(sorted(dice.sample(range(self.ITEMS), dice.randint(5, 15)))):
            stock = key_of(self.STOCK, here[0], item)
            yield Query([key_of(self.ITEM, item)])
            yield Lock(stock, NO_KEY_UPDATE)
            sizes |= {stock: 2 * ROW_BYTES, key_of(self.LINE, *sale, line): ROW_BYTES}
        yield Commit(sizes)

    def _payment(self, here: tuple[int, int], customer: tuple[int, ...], dice: Random) -> Iterator[Action]:
        rows = [
            key_of(self.WAREHOUSE, here[0]),
            key_of(self.DISTRICT, *here),
            key_of(self.CUSTOMER, *customer),
        ]
        yield from (Lock(row, NO_KEY_UPDATE) for row in rows[:2])
        if dice.random() < 0.6:
            yield Query([key_of(self.BY_NAME, *customer), rows[2]])
        yield Lock(rows[2], NO_KEY_UPDATE)
        number = next(self._receipts)
        receipt = key_of(self.RECEIPT, bucket_of(number), number)
        yield Commit(dict.fromkeys([*rows, receipt], ROW_BYTES) | {rows[2]: 4 * ROW_BYTES})

    def _delivery(self, warehouse: int, dice: Random) -> Iterator[Action]:
        sizes = {}
        for here in [(warehouse, district) for district in range(DISTRICTS)]:
            # The orders from before the run have a number of their own.
            self._delivered[here] += 1
            sale = (*here, 1_000_000 + self._delivered[here])
            customer = key_of(self.CUSTOMER, *here, dice.randrange(self.CUSTOMERS))
            rows = [
                key_of(self.BACKLOG, *sale),
                key_of(self.SALE, *sale),
                key_of(self.LINE, *sale, 0),
                customer,
            ]
            for row in rows:
                if row in rows[::2]:
                    yield Query([row])
                yield Lock(row, NO_KEY_UPDATE)
            sizes |= dict.fromkeys(rows, ROW_BYTES) | {rows[0]: 0, rows[2]: 10 * ROW_BYTES}
        yield Commit(sizes)

    def _report(
        self, here: tuple[int, int], customer: tuple[int, ...], kind: str, dice: Random
    ) -> Iterator[Action]:
        last = key_of(self.LINE, *here, self._sales[here], 0)
        if kind == "order-status":
            yield from (
                Query([key])
                for key in (key_of(self.CUSTOMER, *customer), key_of(self.BY_CUSTOMER, *customer), last)
            )
        else:
            yield Query([key_of(self.DISTRICT, *here)])
            yield Query([last, *(key_of(self.STOCK, here[0], dice.randrange(self.ITEMS)) for _ in range(20))])


class HelpDesk:
    """Of ten requests, seven show a ticket with four queries, two add a reply, and one counts a visit.

    The replies have a sequence as their key, and their table is spread.
    """

    USERS_EACH: Final = 2_000
    USER, BY_TOKEN, TENANT, TICKET, BY_CHANGE, REPLY, BY_TICKET, BY_AUTHOR = range(1, 9)
    TICKETS_OF_USER: Final = 3
    USERS_OF_TENANT: Final = 10

    def __init__(self, processes: int) -> None:
        self.sequences = [key_of(0, 1)]
        self._users = self.USERS_EACH * processes
        self._replies = count()

    def border_before(self, key: bytes) -> bytes:
        return key[: len(key_of(0, 0))]

    def transaction(self, dice: Random) -> Iterator[Action]:
        user, kind = dice.randrange(self._users), dice.randrange(10)
        own, tenant = key_of(self.USER, user), user // self.USERS_OF_TENANT
        ticket = self.TICKETS_OF_USER * user + dice.randrange(self.TICKETS_OF_USER)
        if kind == 0:
            yield Lock(own, NO_KEY_UPDATE)
            yield Commit({own: 4 * ROW_BYTES})
            return
        yield Query([key_of(self.BY_TOKEN, user), own])
        yield Query([key_of(self.BY_CHANGE, tenant), key_of(self.TICKET, ticket)])
        if kind > 2:
            yield Query([key_of(self.TENANT, tenant)])
            yield Query([key_of(self.BY_TICKET, ticket), own])
            return
        yield NextValue(self.sequences[0])
        number = next(self._replies)
        reply, row = key_of(self.REPLY, bucket_of(number), number), key_of(self.TICKET, ticket)
        yield Lock(reply, UPDATE)
        yield Lock(row, KEY_SHARE)
        yield Lock(own, KEY_SHARE)
        yield Lock(row, NO_KEY_UPDATE)
        entries = [(self.BY_TICKET, ticket), (self.BY_AUTHOR, user), (self.BY_CHANGE, tenant)]
        sizes = {key_of(space, value, number): ENTRY_BYTES for space, value in entries}
        yield Commit(sizes | {reply: 2 * ROW_BYTES, row: 2 * ROW_BYTES, key_of(self.BY_CHANGE, tenant, 0): 0})


def bucket_of(number: int) -> int:
    return crc32(number.to_bytes(8, "big")) % BUCKETS
