"""The soak's clients, and the judge of a snapshot: is it a state that the primary had?

Each *writer* commits numbered steps, one after the other, and stores its number with each. What a step writes follows
from that number alone. So a snapshot names one step of each writer, and it is a state of the primary if

1. all its tables are what exactly those steps give, which is computed here, and
2. none of those steps began after a step that it lacks had been acknowledged.
"""

from __future__ import annotations

import math
import time
from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import closing
from functools import cache
from hashlib import md5
from random import Random
from threading import Event
from typing import Any

import psycopg2
from tests.postgres.faults.load import INTERRUPTIONS

Steps = dict[str, int]
"""By the writer's name."""

ACCOUNTS = 300
BULK_ROWS = 1_500
"""A step changes three times as many, which is more than it may lock in memory."""
DOCUMENTS = 2
DOCUMENT_HASHES = 40_000
TELLERS = ("teller 0", "teller 1", "teller 2")
WRITERS = (*TELLERS, "migrations", "bulk", "documents")
TABLES = f"""
CREATE TABLE progress (writer text PRIMARY KEY, step int NOT NULL);
CREATE TABLE accounts (id int PRIMARY KEY, balance int NOT NULL);
CREATE TABLE history (id bigserial UNIQUE, writer text REFERENCES progress, step int);
CREATE TABLE bulk (id int PRIMARY KEY, step int NOT NULL);
CREATE TABLE documents (id int PRIMARY KEY, body text);
CREATE INDEX ON history (step);
INSERT INTO progress SELECT unnest(ARRAY{list(WRITERS)}), 0;
INSERT INTO accounts SELECT generate_series(1, {ACCOUNTS}), 0
"""
INT4, INT8 = 23, 20
MIGRATIONS = (
    ("DROP INDEX by_balance", None),
    ("CREATE INDEX by_balance ON accounts (balance)", None),
    ("ALTER TABLE accounts ADD COLUMN rating int NOT NULL DEFAULT 3", INT4),
    ("ALTER TABLE accounts ALTER rating TYPE bigint; CREATE TABLE copies AS TABLE accounts", INT8),
    ("ALTER TABLE accounts DROP COLUMN rating; DROP TABLE copies", None),
)
"""A cycle that begins at its second line. Each has the type of the column ``rating`` afterwards."""


# What each step does


@cache
def transfer_of(teller: str, step: int) -> tuple[int, int, int]:
    """Two accounts, and the amount that goes from the first to the second."""
    dice = Random(f"{teller}/{step}")
    return (*sorted(dice.sample(range(1, ACCOUNTS + 1), 2)), dice.randint(-5_000, 5_000))


def transfer(teller: str, step: int) -> str:
    payer, payee, amount = transfer_of(teller, step)
    return f"""
        UPDATE accounts SET balance = balance - ({amount}) WHERE id = {payer};
        UPDATE accounts SET balance = balance + ({amount}) WHERE id = {payee};
        INSERT INTO history (writer, step) VALUES ('{teller}', {step})"""


def migration(_: str, step: int) -> str:
    return MIGRATIONS[step % len(MIGRATIONS)][0]


def large_transaction(_: str, step: int) -> str:
    return f"""
        SET LOCAL ourodb.escalation_keys = 1024;
        DELETE FROM bulk WHERE id < {(step - 1) * BULK_ROWS};
        UPDATE bulk SET step = {step};
        INSERT INTO bulk SELECT generate_series({step * BULK_ROWS}, {(step + 1) * BULK_ROWS - 1}), {step}"""


def long_value(_: str, step: int) -> str:
    return f"""
        INSERT INTO documents
        SELECT {step % DOCUMENTS}, string_agg(md5('{step}/' || n), '' ORDER BY n)
        FROM generate_series(1, {DOCUMENT_HASHES}) n
        ON CONFLICT (id) DO UPDATE SET body = excluded.body"""


# What the steps give


def balances_after(steps: Steps) -> list[tuple[int, int]]:
    balances: Counter[int] = Counter()
    for teller in TELLERS:
        for step in range(1, steps[teller] + 1):
            payer, payee, amount = transfer_of(teller, step)
            balances.update({payer: -amount, payee: amount})
    return [(account, balances[account]) for account in range(1, ACCOUNTS + 1)]


@cache
def document_digest(step: int) -> str:
    hashes = (md5(f"{step}/{n}".encode()).hexdigest() for n in range(1, DOCUMENT_HASHES + 1))
    return md5("".join(hashes).encode()).hexdigest()


def expected_answers(steps: Steps) -> dict[str, list[tuple[Any, ...]]]:
    """By query. Those with a condition can use an index."""
    balances, bulk, document = balances_after(steps), steps["bulk"], steps["documents"]
    history = [(name, steps[name], steps[name], steps[name]) for name in TELLERS if steps[name]]
    ids = range(max(bulk - 1, 1) * BULK_ROWS, (bulk + 1) * BULK_ROWS)
    documents = range(max(document - DOCUMENTS, 0) + 1, document + 1)
    counts = "SELECT writer, count(*), count(DISTINCT step), max(step) FROM history"
    return {
        "SELECT id, balance FROM accounts": balances,
        "SELECT id, balance FROM accounts WHERE balance > -2000000000": balances,
        f"{counts} GROUP BY 1": history,
        f"{counts} WHERE step > 0 GROUP BY 1": history,
        f"{counts} WHERE id > 0 GROUP BY 1": history,
        "SELECT step, count(*), sum(id) FROM bulk GROUP BY 1": [(bulk, len(ids), sum(ids))] if bulk else [],
        "SELECT id, md5(body) FROM documents": [
            (step % DOCUMENTS, document_digest(step)) for step in documents
        ],
    }


def checked_snapshot(connection: Any) -> Steps:
    """Read all tables in one snapshot, check the first condition, and return the snapshot's steps."""
    with connection, connection.cursor() as cursor:
        # As on PostgreSQL, only a lock from before the snapshot keeps the table's columns in step with its rows.
        cursor.execute(
            "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY; SET LOCAL enable_seqscan = off;"
            " SET LOCAL jit = off; LOCK TABLE accounts IN ACCESS SHARE MODE"
        )
        cursor.execute("TABLE progress")
        steps = dict(cursor.fetchall())
        for query, expected in expected_answers(steps).items():
            cursor.execute(query)
            found = sorted(cursor.fetchall())
            assert found == sorted(expected), (
                f"after {steps}, {query} differs in {set(found) ^ set(expected)}"
            )
        cursor.execute("TABLE accounts LIMIT 1")
        rating = {column.name: column.type_code for column in cursor.description}.get("rating")
        assert rating == MIGRATIONS[steps["migrations"] % len(MIGRATIONS)][1], f"{steps}: rating is {rating}"
        if rating == INT8:
            cursor.execute("SELECT count(*), sum(rating) FROM copies")
            assert cursor.fetchone() == (ACCOUNTS, 3 * ACCOUNTS), f"after {steps}, copies lacks rows"
    return steps


# The clients


class Client:
    """Repeats its work in one session, and connects anew after an interruption.

    Attributes:
        interruptions: the errors that a fault may cause. Any other ends the client.
    """

    def __init__(self, url: str, pause_s: float) -> None:
        self.interruptions: list[str] = []
        self._url, self._pause_s = url, pause_s

    def run(self, over: Event) -> None:
        while not over.is_set():
            try:
                with closing(psycopg2.connect(self._url, application_name="soak")) as connection:
                    while not over.is_set():
                        self.work(connection)
                        over.wait(self._pause_s)
            except psycopg2.Error as error:
                if error.pgcode and not isinstance(error, INTERRUPTIONS):
                    raise
                self.interruptions.append(str(error))
                over.wait(0.3)

    def work(self, connection: Any) -> None:
        raise NotImplementedError


class Writer(Client):
    """Commits its next step, again and again.

    Attributes:
        began: for each step, a time before its first attempt to commit.
        acknowledged: for each step whose commit was, a time after that.
    """

    def __init__(self, name: str, url: str, statements: Callable[[str, int], str], pause_s: float) -> None:
        super().__init__(url, pause_s)
        self.began: dict[int, float] = {0: -math.inf}
        self.acknowledged: dict[int, float] = {0: -math.inf}
        self._name, self._statements = name, statements

    @property
    def last(self) -> int:
        return max(self.acknowledged.copy())

    def first_acknowledged_after(self, step: int) -> float:
        return min((at for later, at in self.acknowledged.copy().items() if later > step), default=math.inf)

    def work(self, connection: Any) -> None:
        with connection, connection.cursor() as cursor:
            cursor.execute(
                "UPDATE progress SET step = step + 1 WHERE writer = %s RETURNING step", [self._name]
            )
            (step,) = cursor.fetchone()
            assert step > self.last, f"the primary has lost step {self.last} of {self._name}"
            cursor.execute(self._statements(self._name, step))
            self.began.setdefault(step, time.monotonic())
        self.acknowledged[step] = time.monotonic()


class Reader(Client):
    def __init__(self, url: str, pause_s: float) -> None:
        super().__init__(url, pause_s)
        self.snapshots: list[Steps] = []

    def work(self, connection: Any) -> None:
        steps = checked_snapshot(connection)
        if self.snapshots:
            assert covers(steps, self.snapshots[-1]), f"{steps} was read after {self.snapshots[-1]}"
        self.snapshots.append(steps)


def covers(steps: Steps, earlier: Steps) -> bool:
    return all(steps[name] >= step for name, step in earlier.items())


def first_lacking(steps: Steps, writers: Mapping[str, Writer]) -> float:
    """When the first commit was acknowledged that these steps lack."""
    return min(writer.first_acknowledged_after(steps[name]) for name, writer in writers.items())


def check_order(steps: Steps, writers: Mapping[str, Writer]) -> None:
    """The second condition."""
    latest = max(writer.began[steps[name]] for name, writer in writers.items())
    assert latest < first_lacking(steps, writers), f"{steps} has a commit, and lacks an earlier one"
