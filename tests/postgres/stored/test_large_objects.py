"""The large objects that 0.5.0 has kept in the catalog move into the store after an upgrade.

If this fails, an upgrade loses objects or their rights, or leaves a database with its old limit.
"""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial

import psycopg2
import pytest
from tests.harness.released import RELEASE_6
from tests.postgres.catalog.servers import open_store, prefix_of, rows, value
from tests.postgres.stored.released import released_cluster, upgrade

from ourodb.cli.status import format_old_objects
from ourodb.testing.process import until

OBJECTS = """
    SELECT count(lo_from_bytea(n, n::text::bytea)) FROM generate_series(100001, 103000) n;
    SELECT lo_from_bytea(7, repeat('logo', 3000)::bytea), lo_put(7, 50000, 'far'), lo_create(8);
    GRANT SELECT ON LARGE OBJECT 7 TO PUBLIC; COMMENT ON LARGE OBJECT 7 IS 'a logo'
"""
CHANGES = (
    "SELECT lo_put(7, 1, 'new'), lo_unlink(8), lo_from_bytea(9, 'late'); ALTER LARGE OBJECT 9 OWNER TO keeper"
)
ALL = """SELECT oid, md5(lo_get(oid)), lomowner::regrole::text, lomacl::text, obj_description(oid, 'pg_largeobject')
    FROM pg_largeobject_metadata WHERE oid NOT IN (SELECT body FROM events) ORDER BY oid"""
PIECES = """SELECT loid, pageno FROM pg_largeobject, generate_series(0, 99) n
    WHERE loid NOT IN (SELECT body FROM events)
    AND ctid >= format('(%s,0)', n)::tid AND ctid < format('(%s,0)', n + 1)::tid ORDER BY 1, 2"""
KEPT = "SELECT objid, deptype FROM pg_shdepend WHERE refobjid = 'keeper'::regrole ORDER BY 1"
# A sample has only the rows of the local catalog.
SHARED_ROWS = (
    "SELECT count(*) FROM pg_shdepend TABLESAMPLE SYSTEM (100) WHERE classid = 'pg_largeobject'::regclass"
)


def advice(ring):
    """What ``ouro status`` says of large objects; None while the node's list may be outdated."""
    old = ring.nodes[0].status("/old-tables")
    return None if old["problem"] else format_old_objects({"postgres": {"old_format": old}})


def write_events(session, over):
    """Two of these overlap without a gap, so a migration that waited for a pause would never begin."""
    count = 0
    while not over.is_set():
        rows(session, "INSERT INTO events SELECT lo_from_bytea(0, 'event'); SELECT pg_sleep(0.05)")
        count += 1
    return count


def test_objects_move_under_writers(plain_url, connect):
    plain = connect(plain_url)
    with released_cluster(3, release=RELEASE_6) as ring:
        ring.let_all_serve()

        def try_to_connect(node):
            with suppress(psycopg2.OperationalError):
                return connect(ring.postgres_url(node=node))
            return None

        def session(node):
            return until(partial(try_to_connect, node), ring.nodes[node].last_words, pause_s=0.2)

        for each in (plain, session(0)):
            rows(each, "CREATE ROLE keeper; CREATE TABLE events (body oid)")
            rows(each, f"SET ROLE keeper; {OBJECTS}; RESET ROLE")
            rows(each, CHANGES)
        expected, pieces, kept = rows(plain, ALL), rows(plain, PIECES), rows(plain, KEPT)
        assert value(session(2), SHARED_ROWS) > 0
        for node in ring.nodes:
            assert node.stop() == 0
        upgrade(ring)
        last, over = session(2), threading.Event()
        assert rows(last, ALL) == expected
        with ThreadPoolExecutor() as pool:
            writers = [pool.submit(write_events, session(node), over) for node in range(2)]
            try:
                until(lambda: value(last, SHARED_ROWS) == 0, ring.nodes[0].last_words, pause_s=0.2)
            finally:
                over.set()
        until(lambda: advice(ring) == [], pause_s=0.2)
        written = sum(writer.result() for writer in writers)
        assert value(last, "SELECT count(*) FROM events WHERE lo_get(body) = 'event'") == written
        assert [rows(session(node), ALL) for node in range(3)] == [expected] * 3
        assert [rows(last, query) for query in (PIECES, KEPT)] == [pieces, kept]
        with pytest.raises(psycopg2.errors.DependentObjectsStillExist, match="owner of large object 7"):
            rows(last, "DROP ROLE keeper")
        pages = prefix_of(last)[:-1] + b"r" + (2613).to_bytes(4)
        with open_store(ring) as store:
            until(lambda: all(row == b"-" for _, row in store.scan(pages, pages + b"\xff")), pause_s=0.2)
    rows(plain, "REASSIGN OWNED BY keeper TO SESSION_USER; DROP ROLE keeper")
