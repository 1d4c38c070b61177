"""Paced clients that number their writes, and can tell from a cluster's rows which of them it has.

Each write changes several rows that must agree, so ``stored`` also notices one that is there only in part.
"""

from __future__ import annotations

import hashlib
import threading
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager

import psycopg2
from cassandra import ConsistencyLevel as Level
from cassandra import DriverException, InvalidRequest
from cassandra.cluster import NoHostAvailable
from cassandra.connection import ConnectionException
from cassandra.protocol import IsBootstrappingErrorMessage
from cassandra.query import SimpleStatement
from tests.harness.keyspaces import LEADERS, keyspace_cql
from tests.postgres.tables.sessions import connected, run

from ourodb.testing.process import until

PAUSE_S = 0.2
PURSES = 6
LOST = (
    DriverException,
    NoHostAvailable,
    ConnectionException,
    IsBootstrappingErrorMessage,
    psycopg2.OperationalError,
    psycopg2.InterfaceError,
)
"""The errors after which a client doesn't know whether it has written."""


def rows(session, text: str, level: int = Level.ALL) -> list[tuple]:
    return sorted(map(tuple, session.execute(SimpleStatement(text, consistency_level=level))))


def payment(number: int) -> tuple[int, int]:
    """The purse that pays ``number`` cents in this write, and the one that gets them."""
    return number % PURSES, (number + PURSES // 2) % PURSES


def balances(numbers) -> list[tuple[int, int]]:
    cents = Counter()
    for number in numbers:
        payer, payee = payment(number)
        cents[payer] -= number
        cents[payee] += number
    return [(purse, cents[purse]) for purse in range(PURSES)]


class Client:
    """Attributes:
    sent: the number of its last write.
    acknowledged: the numbers of those that have succeeded.
    """

    def __init__(self, ring) -> None:
        self.ring = ring
        self.sent = 0
        self.acknowledged: set[int] = set()
        self.last_error: Exception | None = None

    def set_up(self) -> None:
        raise NotImplementedError

    def send(self, number: int) -> None:
        raise NotImplementedError

    def stored(self) -> set[int]:
        """The numbers of the writes that the cluster has. Asserts that each is whole."""
        raise NotImplementedError

    def write(self, *where: int) -> None:
        self.sent += 1
        self.send(self.sent, *where)
        self.acknowledged.add(self.sent)

    def check(self, acknowledged: set[int] | None = None) -> set[int]:
        """The cluster has these writes, or all that were acknowledged, and none that wasn't sent. Returns all."""
        stored = self.stored()
        lost = (self.acknowledged if acknowledged is None else acknowledged) - stored
        assert not lost, f"{type(self).__name__} has lost {sorted(lost)}"
        assert stored <= set(range(1, self.sent + 1))
        return stored


class CqlClient(Client):
    session = None

    def connect(self, node: int) -> None:
        self.disconnect()
        self.session = self.ring.connect(node=node, idle_heartbeat_interval=0)

    def disconnect(self) -> None:
        """Also ends a request that waits for a dead node."""
        if self.session is not None:
            self.session.cluster.shutdown()


class RingClient(CqlClient):
    """Writes at QUORUM to a keyspace on the ring: a row, a counter, and in turns a condition or a logged batch."""

    def set_up(self) -> None:
        for statement in (
            keyspace_cql("shop", 3),
            "CREATE TYPE shop.part (name text)",
            "CREATE TABLE shop.items (id int PRIMARY KEY, name text, parts set<frozen<part>>)",
            "CREATE TABLE shop.halves (id int PRIMARY KEY)",
            "CREATE TABLE shop.claims (id int PRIMARY KEY)",
            "CREATE TABLE shop.counts (id int PRIMARY KEY, n counter)",
        ):
            self.session.execute(statement)

    def send(self, number: int) -> None:
        half = "INSERT INTO shop.halves (id) VALUES ({});"
        claim = f"INSERT INTO shop.claims (id) VALUES ({number}) IF NOT EXISTS"
        batch = f"BEGIN BATCH {half.format(number)} {half.format(-number)} APPLY BATCH"
        for statement in (
            claim if number % 2 else batch,
            f"UPDATE shop.counts SET n = n + {number} WHERE id = {number}",
            f"INSERT INTO shop.items (id, name, parts) VALUES ({number}, 'item {number}', {{{{name: 'bell'}}}})",
        ):
            self.session.execute(statement, timeout=5)

    def stored(self) -> set[int]:
        items = self.session.execute(SimpleStatement("SELECT * FROM shop.items", consistency_level=Level.ALL))
        found = {item.id: (item.name, [part.name for part in item.parts]) for item in items}
        assert found == {number: (f"item {number}", ["bell"]) for number in found}
        # A write's row comes last, so all else was acknowledged before.
        counts = dict(rows(self.session, "SELECT id, n FROM shop.counts"))
        assert found.keys() <= counts.keys() == {number for number, n in counts.items() if n == number}
        assert {(number,) for number in found if number % 2} <= set(
            rows(self.session, "SELECT id FROM shop.claims")
        )
        assert {sign * number for number in found if not number % 2 for sign in (1, -1)} <= self._halves()
        return set(found)

    def wait_for_batches(self) -> None:
        """A batch whose coordinator died is completed from the batch log."""
        until(lambda: (halves := self._halves()) == {-half for half in halves}, lambda: "a batch is partial")

    def held_by(self, node: int) -> set[int]:
        """The writes that a node has itself. Such a read repairs nothing."""
        self.connect(node)
        return {number for (number,) in rows(self.session, "SELECT id FROM shop.items", Level.ONE)}

    def _halves(self) -> set[int]:
        return {half for (half,) in rows(self.session, "SELECT id FROM shop.halves")}


class LedClient(CqlClient):
    """Pays from one purse into another, and notes that, in a transaction over the ranges of a keyspace with leaders."""

    def set_up(self) -> None:
        for statement in (
            keyspace_cql("bank", 3, LEADERS),
            "CREATE TABLE bank.purses (id int PRIMARY KEY, cents int)",
            "CREATE TABLE bank.payments (id int PRIMARY KEY)",
            *(f"INSERT INTO bank.purses (id, cents) VALUES ({purse}, 0)" for purse in range(PURSES)),
        ):
            self.session.execute(statement)

    def send(self, number: int) -> None:
        payer, payee = payment(number)
        self.session.execute(
            f"BEGIN TRANSACTION LET payer = (SELECT cents FROM bank.purses WHERE id = {payer});"
            f" IF payer.cents IS NOT NULL THEN UPDATE bank.purses SET cents -= {number} WHERE id = {payer};"
            f" UPDATE bank.purses SET cents += {number} WHERE id = {payee};"
            f" INSERT INTO bank.payments (id) VALUES ({number}); END IF COMMIT TRANSACTION",
            timeout=5,
        )

    def stored(self) -> set[int]:
        found = {number for (number,) in rows(self.session, "SELECT id FROM bank.payments", Level.QUORUM)}
        assert rows(self.session, "SELECT id, cents FROM bank.purses", Level.QUORUM) == balances(found)
        return found


class SqlClient(Client):
    """Pays and notes that, with an identity, a sequence's value and a large object, in one transaction of PostgreSQL.

    Some of the transactions also create a table, and some store a value that needs several chunks.
    """

    TABLES = f"""
        CREATE TABLE purses (id int PRIMARY KEY, cents int);
        INSERT INTO purses SELECT generate_series(0, {PURSES - 1}), 0;
        CREATE SEQUENCE tickets;
        CREATE TABLE payments (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, number int UNIQUE,
            ticket bigint UNIQUE DEFAULT nextval('tickets'), receipt oid UNIQUE, story text);
        ALTER TABLE payments ALTER story SET STORAGE EXTERNAL;
        CREATE TABLE shelves AS SELECT generate_series(1, 100) id, 0 cans;
        ALTER TABLE shelves ADD PRIMARY KEY (id)
    """
    LEFT_OPEN = """
        UPDATE shelves SET cans = -1; UPDATE shelves SET cans = -2 WHERE id = 1;
        INSERT INTO payments (number, receipt) VALUES (-1, lo_from_bytea(0, 'open'))
    """
    STORY = "a long story "
    STORY_REPEATS = 4000

    def set_up(self) -> None:
        self.ring.psql(self.TABLES)

    def send(self, number: int, node: int | None = None) -> None:
        payer, payee = payment(number)
        statements = [
            f"UPDATE purses SET cents = cents - {number} WHERE id = {payer}",
            f"UPDATE purses SET cents = cents + {number} WHERE id = {payee}",
            (
                f"INSERT INTO payments (number, receipt, story) VALUES ({number}, lo_from_bytea(0, 'receipt {number}'),"
                f" repeat('{self.STORY}', {self._repeats(number)}))"
            ),
        ]
        if self._makes_table(number):
            statements.append(f"CREATE TABLE made_{number} AS SELECT {number} AS number")
        with connected(self.ring.postgres_url(node=node)) as connection:
            run(connection, "; ".join(statements))

    def write_everywhere(self) -> None:
        """On each node's server, until it has created a table."""
        for node in self.ring.nodes:
            self.write(node.number)
            while not self._makes_table(self.sent):
                self.write(node.number)

    @contextmanager
    def left_open(self, node: int, settings: str = "") -> Iterator[None]:
        """A transaction that has written, and never commits."""
        with closing(psycopg2.connect(self.ring.postgres_url(node=node))) as connection:
            run(connection, f"{settings}; {self.LEFT_OPEN}")
            yield

    def stored(self, node: int | None = None) -> set[int]:
        with connected(self.ring.postgres_url(node=node)) as connection:
            run(connection, "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
            payments = run(
                connection,
                "SELECT number, encode(lo_get(receipt), 'escape'), md5(story) FROM payments ORDER BY 1",
            )
            found = [number for number, *_ in payments]
            assert payments == [(number, f"receipt {number}", self._digest(number)) for number in found]
            assert run(connection, "SELECT id, cents FROM purses ORDER BY id") == balances(found)
            assert run(connection, "SELECT cans, count(*) FROM shelves GROUP BY 1") == [(0, 100)]
            objects = run(connection, "SELECT oid FROM pg_largeobject_metadata ORDER BY 1")
            assert objects == run(connection, "SELECT receipt FROM payments ORDER BY 1")
            self._check_tables(connection, found)
            for column in ("id", "ticket", "receipt"):
                assert run(connection, f"SELECT count(DISTINCT {column}) FROM payments") == [(len(found),)]
            run(connection, "SET LOCAL enable_seqscan = off")
            by_index = run(connection, "SELECT number FROM payments WHERE number > -9 ORDER BY number")
            assert [number for (number,) in by_index] == found
        return set(found)

    def _check_tables(self, connection, found: Sequence[int]) -> None:
        made = {f"made_{number}": number for number in found if self._makes_table(number)}
        names = run(connection, "SELECT relname FROM pg_class WHERE relname LIKE 'made%'")
        assert sorted(name for (name,) in names) == sorted(made)
        for name, number in made.items():
            assert run(connection, f"TABLE {name}") == [(number,)]
        for column in ("oid", "relfilenode"):
            shared = f"SELECT {column} FROM pg_class WHERE {column} <> 0 GROUP BY 1 HAVING count(*) > 1"
            assert run(connection, shared) == []

    @staticmethod
    def _makes_table(number: int) -> bool:
        return number % 3 == 0

    def _repeats(self, number: int) -> int:
        return self.STORY_REPEATS if number % 3 == 1 else 1

    def _digest(self, number: int) -> str:
        return hashlib.md5((self.STORY * self._repeats(number)).encode()).hexdigest()


@contextmanager
def writing(clients: Sequence[Client]) -> Iterator[None]:
    """Each client writes in a thread of its own, and goes on when a node fails it."""
    over, faults = threading.Event(), []

    def work(client: Client) -> None:
        while not over.wait(PAUSE_S):
            try:
                client.write()
            except InvalidRequest as error:
                faults.append(error)
            except LOST as error:
                client.last_error = error
            except Exception as error:
                faults.append(error)

    threads = [threading.Thread(target=work, args=(client,), daemon=True) for client in clients]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        over.set()
        for thread in threads:
            thread.join()
    assert faults == []


def wait_for_writes(clients: Sequence[Client], count: int) -> None:
    """Until each client has had so many more acknowledged."""
    wanted = {client: len(client.acknowledged) + count for client in clients}
    until(
        lambda: all(len(client.acknowledged) >= least for client, least in wanted.items()),
        lambda: repr([client.last_error for client in clients]),
    )


def check_once_led(client: Client, acknowledged: set[int] | None = None) -> set[int]:
    """``check``, repeated while a range that has just started has no leader. A wrong answer fails at once."""

    def checked() -> list[set[int]]:
        try:
            return [client.check(acknowledged)]
        except LOST as error:
            client.last_error = error
            return []

    return until(checked, lambda: repr(client.last_error), pause_s=0.5)[0]
