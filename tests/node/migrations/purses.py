"""The data and the requests that use keyspaces with leaders before and after an upgrade."""

from __future__ import annotations

from cassandra import ConsistencyLevel as Level
from cassandra import Unavailable
from cassandra.cluster import Session
from cassandra.query import SimpleStatement
from tests.harness.moving import MOVE_SECONDS_MAX
from tests.harness.nodes import NodeProcess
from tests.harness.ring import SIMPLE_3, Ring, connect_to, eventually
from tests.replication.ranges.payers import is_settled, ranges

ROWS = 100
PURSES = 8
CENTS = 1_000
OPTIONS = ("--auth", "optional", "--functions", "on", "--durability", "periodic")
STORED = [
    f"CREATE KEYSPACE shop WITH replication = {{{SIMPLE_3}}}",
    "CREATE TABLE bank.purses (id int PRIMARY KEY, cents int)",
    "CREATE TABLE bank.counts (id int PRIMARY KEY, n counter)",
    "CREATE TABLE bank.items (id int PRIMARY KEY, color text, marks list<int>)",
    "CREATE TABLE shop.items (id int PRIMARY KEY, color text)",
    "CREATE INDEX ON bank.items (color)",
    "CREATE INDEX ON shop.items (color)",
    (
        "CREATE MATERIALIZED VIEW shop.by_color AS SELECT id, color FROM shop.items"
        " WHERE color IS NOT NULL AND id IS NOT NULL PRIMARY KEY (color, id)"
    ),
    "CREATE FUNCTION shop.twice (n int) RETURNS NULL ON NULL INPUT RETURNS int LANGUAGE python AS $$ return 2 * n $$",
    "CREATE ROLE teller WITH PASSWORD = 'pw' AND LOGIN = true",
    "GRANT SELECT ON KEYSPACE bank TO teller",
    "GRANT MODIFY ON KEYSPACE bank TO teller",
    "INSERT INTO shop.items (id, color) VALUES (0, 'red')",
    "INSERT INTO bank.items (id, color, marks) VALUES (0, 'red', [0])",
    "INSERT INTO bank.items (id, color) VALUES (-1, 'old')",
    *(f"INSERT INTO bank.purses (id, cents) VALUES ({purse}, {CENTS})" for purse in range(PURSES)),
]


def transfer(*purses: int) -> str:
    """The first purse pays a cent to each of the others."""
    payer, *payees = purses
    return (
        f"BEGIN TRANSACTION LET payer = (SELECT cents FROM bank.purses WHERE id = {payer});"
        f" IF payer.cents IS NOT NULL THEN UPDATE bank.purses SET cents -= {len(payees)} WHERE id = {payer};"
        + "".join(f" UPDATE bank.purses SET cents += 1 WHERE id = {payee};" for payee in payees)
        + " END IF COMMIT TRANSACTION"
    )


def rows(session: Session, text: str, level: int = Level.QUORUM) -> list[tuple[object, ...]]:
    return sorted(map(tuple, session.execute(SimpleStatement(text, consistency_level=level, fetch_size=3))))


def is_done(session: Session, text: str) -> bool:
    """Whether a transaction committed. One is refused if a restarted node takes over one of its ranges meanwhile."""
    try:
        session.execute(text)
    except Unavailable:
        return False
    return True


def stop_and_upgrade(ring: Ring) -> None:
    """Stop all nodes, and start today's code on their folders."""
    for node in ring.nodes:
        assert node.stop() == 0
        node.environment = {}
    ring.heal()


def use_everything(node: NodeProcess, step: int, moment_ms: int) -> None:
    """Through this node, send each kind of request to leaders, and read what the older release stored."""
    session = connect_to(node)
    try:
        for keyspace in ("bank", "shop"):
            rows(session, f"INSERT INTO {keyspace}.items (id, color) VALUES ({step}, 'red')")
        red = [(number,) for number in range(step + 1)]
        for table in ("bank.items", "shop.items", "shop.by_color"):
            assert rows(session, f"SELECT id FROM {table} WHERE color = 'red'") == red, table
        assert rows(session, f"SELECT id FROM bank.items WHERE id = {step}", Level.ONE) == [(step,)]

        changed = session.execute(f"UPDATE bank.items SET marks[0] = {step} WHERE id = 0 IF color = 'red'")
        assert changed.was_applied
        assert not session.execute("INSERT INTO bank.items (id) VALUES (0) IF NOT EXISTS").was_applied
        assert rows(session, "SELECT marks FROM bank.items WHERE id = 0") == [([step],)]
        session.execute("UPDATE bank.counts SET n = n + 1 WHERE id = 0")
        assert rows(session, "SELECT n FROM bank.counts WHERE id = 0") == [(step,)]
        eventually(lambda: is_done(session, transfer(*range(PURSES))), "all purses pay")
        assert rows(session, "SELECT sum(cents) FROM bank.purses") == [(PURSES * CENTS,)]

        assert rows(session, f"SELECT id, color FROM bank.items AS OF {moment_ms}") == [
            (-1, "old"),
            (0, "red"),
        ]
    finally:
        session.cluster.shutdown()


def split(node: NodeProcess, at: str, holders: set[int]) -> None:
    """Split the first range, and wait until both halves have leaders."""
    before = ranges(node)
    node.admin("split", {"range": before[0]["id"], "at": at})
    eventually(
        lambda: len(ranges(node)) == len(before) + 1 and is_settled(node, holders),
        "both halves are led",
        MOVE_SECONDS_MAX,
    )
