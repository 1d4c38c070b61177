"""The GiST, BRIN and vector indexes of 0.4.0. If this fails, an upgrade changes answers, or the status misleads."""

from __future__ import annotations

import re
from collections import deque

from tests.backup.commands import answer, home, ouro_here
from tests.harness import conda
from tests.harness.released import RELEASE_5
from tests.postgres.indexes.twins import plan_of
from tests.postgres.indexes.vectors import install_vectors, nearest
from tests.postgres.servers.test_trainer import FILL, SEARCH, TABLE
from tests.postgres.stored.released import released_cluster, upgrade
from tests.postgres.tables.sessions import TIMEOUT_S, run

from ourodb.cli.status import format_old_indexes
from ourodb.testing.process import until

EXTENSIONS = ("btree_gist", "cube", "hstore", "intarray", "ltree", "pg_trgm", "postgis", "seg")
INDEX_OF_EACH_CLASS = """DO $$ DECLARE class record; BEGIN
    FOR class IN SELECT amname || '_' || opcname AS name, amname, opcname,
            regexp_replace(replace(opcintype::regtype::text, 'any', 'int4'), '^vector|halfvec', '\\&(3)') AS type
        FROM pg_opclass JOIN pg_am ON pg_am.oid = opcmethod
        WHERE amname IN ('gist', 'spgist', 'brin', 'hnsw', 'ivfflat') AND opcintype <> 'anyenum'::regtype
    LOOP
        EXECUTE format('CREATE TABLE of_%s (v %s)', class.name, class.type);
        EXECUTE format('CREATE INDEX %s ON of_%1$s USING %s (v %s)', class.name, class.amname, class.opcname);
    END LOOP; END $$"""
BOOKINGS = "CREATE TABLE bookings (room int, during daterange, PRIMARY KEY (room, during WITHOUT OVERLAPS))"
REBUILT = {
    "rewritten": "VACUUM FULL rewritten",
    "reloaded": "TRUNCATE reloaded; INSERT INTO reloaded TABLE t",
}
"""By their tables: statements that build all indexes anew, as REINDEX does."""


def unused_by_warning(session) -> set[str]:
    """Index each operator class, and return the indexes of which the server warns."""
    notices = session.notices = deque()
    run(session, INDEX_OF_EACH_CLASS)
    return set(re.findall(r'"(\w+)", but no query', "".join(notices)))


def status(ring, key="indexes", format_lines=format_old_indexes) -> tuple[set[str], str]:
    def current():
        report = answer(ouro_here("status", *home(ring), "--json"))
        return not report["postgres"]["old_format"]["problem"] and report

    report = until(current, seconds=TIMEOUT_S)
    return {one["name"] for one in report["postgres"]["old_format"][key]}, "\n".join(format_lines(report))


def test_the_status_lists_what_a_rebuild_would_put_to_use(postgres_programs, connect):
    conda.need_extension("postgis")
    with released_cluster(1, release=RELEASE_5) as ring:
        session = connect(ring.postgres_url())
        install_vectors(session)
        run(
            session,
            "; ".join(
                [*map("CREATE EXTENSION {}".format, EXTENSIONS), BOOKINGS, TABLE, FILL.format(1, 2000)]
            ),
        )
        for table in REBUILT:
            run(session, f"CREATE TABLE {table} (LIKE t INCLUDING ALL); INSERT INTO {table} TABLE t")
        old, exact = unused_by_warning(session), run(session, SEARCH.format(3))
        ring.nodes[0].stop()
        upgrade(ring)
        session = connect(ring.postgres_url())
        run(session, "BEGIN; CREATE SCHEMA new; SET LOCAL search_path = new, public")
        gaining = old - unused_by_warning(session)
        assert {"gist_range_ops", "brin_date_minmax_ops", "hnsw_halfvec_ip_ops"} < gaining < old
        run(session, "ROLLBACK; CREATE INDEX fresh ON t USING hnsw (v vector_ip_ops)")
        launchers = "SELECT FROM pg_stat_activity WHERE backend_type = 'OuroDB training launcher'"
        until(
            lambda: run(session, f"UPDATE t SET id = -id WHERE abs(id) = 1; {launchers}"), seconds=TIMEOUT_S
        )
        until(lambda: not run(session, launchers), seconds=TIMEOUT_S)
        assert "Order By" not in plan_of(session, SEARCH.format(3))
        listed, advice = status(ring)
        assert listed == gaining | {"near", "bookings_pkey", *(f"{table}_v_idx" for table in REBUILT)}
        assert "`REINDEX INDEX public.bookings_pkey`" in advice
        run(session, "REINDEX INDEX CONCURRENTLY near")
        run(session, "REINDEX INDEX bookings_pkey")
        assert nearest(session, SEARCH.format(3)) == exact
        run(session, "SET enable_seqscan = off")
        for table, statement in REBUILT.items():
            run(session, statement)
            search = SEARCH.format(9999).replace(" t ", f" {table} ")
            until(lambda search=search: "Order By" in plan_of(session, search), seconds=TIMEOUT_S)
            scan = SEARCH.format("ALL").replace(" t ", f" {table} ")
            assert "Order By" not in plan_of(session, scan)
            assert run(session, search) == run(session, scan)
        assert status(ring)[0] == gaining
