"""Rarer ways to reach large objects. If this fails, a script or an extension that ran on 0.5.0 stops."""

import subprocess
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from tests.postgres.differential.comparison import assert_same
from tests.postgres.tables.sessions import blocked, outcome, run

from ourodb.postgres import library

FUNCTIONS = {
    "append": "(oid, text, int = 131072) RETURNS oid",
    "make": "(oid) RETURNS oid",
    "discard": "(oid) RETURNS int",
    "make_by_descriptor": "(oid, bytea) RETURNS oid",
}
CATALOG_FUNCTIONS = {
    "create_row": "(oid) RETURNS bool",
    "drop_rows": "(oid) RETURNS bool",
    "drop_by_address": "(oid) RETURNS bool",
    "insert_object": "(oid, regrole) RETURNS oid",
    "insert_page": "(oid, int, bytea) RETURNS bool",
    "update_owner": "(oid, regrole, text = 'SELECT') RETURNS bool",
    "delete_pages": "(oid) RETURNS int",
    "give_and_grant": "(oid, regrole) RETURNS bool",
}
ALL = (
    "SELECT oid, md5(lo_get(oid)), lomowner = 'pg_monitor'::regrole FROM pg_largeobject_metadata ORDER BY oid"
)
IN_C = (
    "SELECT append(make(1), repeat('page', 700)), append(lo_from_bytea(2, 'sql'), 'c'); SELECT md5(lo_get(2))",
    "SELECT make(1)",
    "SELECT append(1, 'read only', 262144)",
    "SELECT append(1, 'undone'), make(3); SELECT 1 / 0",
    "SET LOCAL ROLE pg_monitor; SELECT make_by_descriptor(4, 'some'), append(make(5), 'own')",
    "SET LOCAL ROLE pg_monitor; SELECT append(1, 'foreign')",
    "COMMENT ON LARGE OBJECT 2 IS 'two'; SELECT discard(2), discard(make(0))",
    "SELECT obj_description(2, 'pg_largeobject')",
    "SELECT discard(2)",
)
CONTENTS = """SELECT oid, lomowner = 'pg_monitor'::regrole, (SELECT count(*) FROM aclexplode(lomacl)), pageno, md5(data)
    FROM pg_largeobject_metadata FULL JOIN pg_largeobject ON loid = oid ORDER BY oid, pageno"""
IN_CATALOGS = (
    "SELECT create_row(1), create_row(2), insert_object(3, 'pg_monitor'), drop_rows(insert_object(0, 'pg_monitor'))",
    "SELECT create_row(1)",
    "SELECT insert_object(1, 'pg_monitor')",
    "SELECT insert_page(1, n, 'page') FROM unnest('{0, 1, 5000, 40000}'::int[]) n",
    "SELECT insert_page(1, 1, 'again')",
    "SELECT lo_put(2, 0, repeat('x', 5000)::bytea), insert_page(3, 0, 'three'), md5(lo_get(3))",
    "SELECT create_row(4), delete_pages(1), drop_rows(2); SELECT 1 / 0",
    "SELECT update_owner(1, 'pg_monitor'), give_and_grant(2, 'pg_monitor')",
    "SET TRANSACTION READ ONLY; SELECT create_row(5), insert_page(5, 0, 'read only')",
    "SELECT delete_pages(1), delete_pages(1)",
    "COMMENT ON LARGE OBJECT 3 IS 'three'; SELECT drop_by_address(3), drop_rows(2)",
    "SELECT obj_description(3, 'pg_largeobject')",
    "SELECT drop_rows(2)",
    "SELECT drop_by_address(2)",
    "CREATE ROLE maker; SET LOCAL ROLE maker; SELECT create_row(6), insert_object(7, 'maker'), create_row(8)",
    "DROP ROLE maker",
    "SELECT drop_rows(6), update_owner(7, 'pg_monitor'), lo_unlink(8); DROP ROLE maker",
)
# Objects at both ends of the OIDs, and one with pages whose ctids only a session knows.
SPREAD = """
    SELECT lo_from_bytea(n, 'x') FROM generate_series(1, 700) n;
    SELECT lo_from_bytea(4294967295, 'last'), lo_put(1, 0, repeat('x', 9000)::bytea), lo_put(2, 2048 * 3583, 'near')
"""
FAR = "SELECT lo_put(3, 2048 * 3584, 'far'), lo_put(3, 2048 * 70000, 'farther')"
KEYS = {"pg_largeobject": "loid, pageno", "pg_largeobject_metadata": "oid"}
HERE = "(SELECT oid FROM pg_database WHERE datname = current_database())"
DEPENDENCIES = (
    f"""SELECT classid::regclass::text, objsubid, refclassid, refobjid::regrole::text, deptype, dbid = {HERE}, count(*),
        tableoid FROM pg_shdepend WHERE refobjid::regrole::text IN ('holder', 'guest') GROUP BY 1, 2, 3, 4, 5, 6, 8
        ORDER BY 1, 4, 5, 6""",
    f"SELECT objid, deptype FROM pg_shdepend WHERE refobjid = 'guest'::regrole AND dbid = {HERE} ORDER BY 1",
    "SELECT count(*) FROM pg_shdepend WHERE refobjid = 'holder'::regrole AND classid = 'pg_namespace'::regclass",
    """SELECT rolname, (SELECT count(*) FROM pg_shdepend WHERE refobjid = r.oid AND classid = 2613) FROM pg_roles r
        WHERE rolname IN ('holder', 'guest') ORDER BY 1""",
    f"""SELECT m.oid, d.deptype FROM pg_largeobject_metadata m LEFT JOIN pg_shdepend d
        ON (d.dbid, d.classid, d.objid) = ({HERE}, 2613, m.oid) WHERE m.oid < 4 OR m.oid = 9999 ORDER BY 1, 2""",
    """SELECT n, count(d.*), max(shown) FROM generate_series(1, 2) n LEFT JOIN LATERAL (SELECT n AS shown, deptype
        FROM pg_shdepend WHERE objid = n::oid AND refobjid = 'guest'::regrole) d ON true GROUP BY n ORDER BY n""",
    """DECLARE c SCROLL CURSOR FOR SELECT deptype FROM pg_shdepend WHERE refobjid = 'guest'::regrole AND objid = 2;
        MOVE ALL c; FETCH BACKWARD ALL c""",
    """CREATE TABLE kept AS SELECT 2::oid AS body;
        DELETE FROM kept USING pg_shdepend WHERE objid = body AND refobjid = 'guest'::regrole""",
    f"""SELECT lo_unlink(objid) FROM pg_shdepend WHERE refobjid = 'guest'::regrole AND dbid = {HERE};
        SELECT count(*) FROM pg_shdepend WHERE refobjid = 'guest'::regrole""",
)
COUNT = "SELECT count(*), count(DISTINCT {1}) FROM {0} TABLESAMPLE {2}"
SAMPLES = (
    "CREATE EXTENSION tsm_system_rows",
    COUNT.format("pg_largeobject", "loid", "SYSTEM (100)"),
    "SELECT count(lo_from_bytea(n, 'x')), lo_put(1, 0, repeat('x', 9000)::bytea) FROM generate_series(1, 1100) n",
    *(
        COUNT.format(*catalog, method)
        for catalog in (("pg_largeobject", "(loid, pageno)"), ("pg_largeobject_metadata", "oid"))
        for method in ("SYSTEM (100)", "BERNOULLI (100)", "SYSTEM (0)", "SYSTEM_ROWS (200)")
    ),
    "SELECT count(*) BETWEEN 400 AND 700 FROM pg_largeobject TABLESAMPLE BERNOULLI (50) REPEATABLE (1)",
    """SELECT count(DISTINCT (SELECT sum(loid::bigint) FROM pg_largeobject TABLESAMPLE SYSTEM (50) REPEATABLE (1)
        WHERE n > 0)) FROM generate_series(1, 3) n""",
)


@pytest.fixture
def build(postgres_programs):
    """``build(name)`` compiles a library of this folder, and returns its path."""

    def built(name):
        source, path = Path(__file__).with_name(f"{name}.c"), folder / f"{name}.so"
        options = ["-shared", "-fPIC", "-D_GNU_SOURCE", f'-DOWN_PATH="{path}"', *headers]
        subprocess.run(["cc", *options, source, "-o", path], check=True)
        path.chmod(0o755)
        return path

    with TemporaryDirectory() as temporary:
        folder = Path(temporary)
        folder.chmod(0o755)
        # conda-forge's headers ask for this one, which newer C libraries lack.
        (folder / "xlocale.h").touch()
        headers = [f"-I{each}" for each in (*library.header_folders(postgres_programs), folder)]
        yield built


def definitions(functions, path):
    return ";".join(
        f"CREATE FUNCTION {name}{rest} AS '{path}' LANGUAGE c" for name, rest in functions.items()
    )


@pytest.mark.gate
def test_an_extension_writes_objects_in_c(url, plain_url, connect, build):
    sessions = connect(url), connect(plain_url)
    functions = definitions(FUNCTIONS, build("object_writers"))
    for session in sessions:
        run(session, functions)
    for statement in (*IN_C, ALL):
        assert outcome(sessions[0], statement) == outcome(sessions[1], statement), statement
    assert [oid for oid, *_ in run(connect(url), ALL)] == [1, 4, 5]


def test_an_extension_writes_the_catalogs_in_c(url, plain_url, connect, build):
    sessions = connect(url), connect(plain_url)
    functions = definitions(CATALOG_FUNCTIONS, build("object_catalogs"))
    for session in sessions:
        run(session, functions)
    for statement in IN_CATALOGS:
        assert outcome(sessions[0], statement) == outcome(sessions[1], statement), statement
        assert run(sessions[0], CONTENTS) == run(sessions[1], CONTENTS), statement
    assert [oid for oid, *_ in run(connect(url), CONTENTS)] == [1, 5, 7]

    # The function must not undo a grant that commits between its read and its write.
    for session, other in zip(sessions, (connect(url), connect(plain_url)), strict=True):
        run(other, "SELECT pg_advisory_lock(1)")
        pause = "SELECT pg_advisory_xact_lock(1); SELECT lo_get(5)"
        update = blocked(session, f"SELECT update_owner(5, 'pg_monitor', '{pause}')", other)
        run(other, "GRANT SELECT ON LARGE OBJECT 5 TO PUBLIC")
        run(other, "SELECT pg_advisory_unlock(1)")
        assert update.result() == "XX000"
    assert run(sessions[0], CONTENTS) == run(sessions[1], CONTENTS)


@pytest.mark.gate("ours")
def test_a_library_without_sql_functions_writes_objects(anywhere, build):
    run(anywhere.a, f"LOAD '{build('object_hooks')}'")
    run(anywhere.a, "SELECT lo_create(10), lo_create(11), lo_unlink(10)")
    contents = "SELECT encode(lo_get(oid), 'escape') FROM pg_largeobject_metadata ORDER BY oid"
    assert run(anywhere.b, contents) == [("worker",), ("loading",), ("+10+11-10",), ("",)]


@pytest.mark.parametrize("plans", ["force_custom_plan", "force_generic_plan"])
def test_pieces_by_ctid_return_each_row_once(either_url, connect, plans):
    sessions = connect(either_url), connect(either_url)
    run(sessions[0], f"{SPREAD}; {FAR}")
    for catalog, key in KEYS.items():
        select = f"SELECT {key} FROM {catalog}"
        whole = sorted(run(sessions[0], select))
        [(pages,)] = run(sessions[0], f"SELECT pg_relation_size('{catalog}') / 8192 + 2")
        for condition, bounds in (
            ("ctid >= $1 AND ctid < $2", [(f"({n},0)", f"({n + 1},0)") for n in range(pages)]),
            ("ctid BETWEEN $1 AND $2", [(f"({n},1)", f"({n},65535)") for n in range(pages)]),
            ("ctid > $1 AND ctid <= $2", [("(0,0)", "(2,0)"), ("(2,0)", "(4294967295,0)")]),
        ):
            for session in sessions:
                run(session, f"SET plan_cache_mode = {plans}; DEALLOCATE ALL")
                run(session, f"PREPARE piece (tid, tid) AS {select} WHERE {condition}")
            pieces = [run(sessions[n % 2], f"EXECUTE piece{bound}") for n, bound in enumerate(bounds)]
            assert sorted(row for piece in pieces for row in piece) == whole, (catalog, condition)
        joined = f"""{select}, generate_series(0, {pages}) n
            WHERE ctid >= format('(%s,0)', n)::tid AND ctid < format('(%s,0)', n + 1)::tid"""
        assert sorted(run(sessions[0], joined)) == whole


@pytest.mark.gate("url-near", "url-far")
@pytest.mark.parametrize(
    ("objects", "session_count"), [(SPREAD, 2), (f"{SPREAD}; {FAR}", 1)], ids=["near", "far"]
)
def test_a_client_resumes_behind_a_saved_ctid(either_url, connect, objects, session_count):
    sessions = [connect(either_url) for _ in range(session_count)]
    run(sessions[0], objects)
    for catalog, key in KEYS.items():
        found, last = [], "(0,0)"
        page = f"SELECT ctid, {key} FROM {catalog} WHERE ctid > '{{}}' ORDER BY ctid LIMIT 101"
        while batch := run(sessions[len(found) % session_count], page.format(last)):
            found += [row[1:] for row in batch]
            last = batch[-1][0]
        assert sorted(found) == sorted(run(sessions[0], f"SELECT {key} FROM {catalog}"))
    tenth = "(SELECT ctid FROM pg_largeobject ORDER BY ctid OFFSET 9 LIMIT 1)"
    assert run(sessions[0], f"DELETE FROM pg_largeobject WHERE ctid <= {tenth}") == 10


@pytest.mark.gate
def test_ranges_that_would_miss_or_destroy_rows_are_refused(url, connect):
    session, other = connect(url), connect(url)
    run(session, f"{SPREAD}; {FAR}")
    [(far,)] = run(other, "SELECT max(ctid) FROM pg_largeobject")
    for statement in (
        "DELETE FROM pg_largeobject WHERE ctid < '(1,0)'",
        "SELECT FROM pg_largeobject WHERE ctid > '(1,5)'",
        "SELECT FROM pg_largeobject WHERE (ctid::text::point)[0] < 100",
        f"SELECT FROM pg_largeobject WHERE ctid > '{far}'",
        f"DELETE FROM pg_largeobject WHERE ctid = '{far}'",
    ):
        assert outcome(session, statement) == "0A000", statement
    plan = run(session, "EXPLAIN (COSTS OFF) SELECT FROM pg_largeobject WHERE ctid >= '(1,0)'")
    assert "One-Time Filter" in str(plan)


@pytest.mark.gate
def test_a_tool_that_locks_buffers_survives_the_catalogs(url, connect):
    session = connect(url)
    run(session, "SELECT lo_from_bytea(1, 'x'); CREATE EXTENSION pgrowlocks")
    assert run(session, "SELECT * FROM pgrowlocks('pg_largeobject')") == []


@pytest.mark.gate("url")
def test_an_event_trigger_sees_the_objects_that_drop_owned_takes(either_url, connect):
    session = connect(either_url)
    run(
        session,
        """
        CREATE TABLE dropped (type text, identity text, is_original bool);
        CREATE FUNCTION note() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN
            INSERT INTO dropped SELECT object_type, object_identity, original FROM pg_event_trigger_dropped_objects();
        END';
        CREATE EVENT TRIGGER note ON sql_drop EXECUTE FUNCTION note();
        CREATE ROLE leaver;
        SELECT lo_create(1), lo_create(2);
        ALTER LARGE OBJECT 1 OWNER TO leaver;
        GRANT SELECT ON LARGE OBJECT 2 TO leaver;
        CREATE SCHEMA own AUTHORIZATION leaver
        """,
    )
    run(session, "DROP OWNED BY leaver; DROP ROLE leaver")
    assert run(session, "TABLE dropped ORDER BY 1") == [("large object", "1", True), ("schema", "own", True)]


@pytest.mark.gate
def test_pg_shdepend_has_the_roles_of_objects_in_all_databases(
    postgres_node, plain_postgres, url, plain_url, connect
):
    with postgres_node.postgres_database() as other_url:
        sessions = connect(url), connect(plain_url)
        others = connect(other_url), connect(plain_postgres.url(plain_postgres.new_database()))
        for session, other in zip(sessions, others, strict=True):
            run(session, "CREATE ROLE holder; CREATE ROLE guest; CREATE SCHEMA own AUTHORIZATION holder")
            run(
                session,
                "SELECT lo_create(9999); SET ROLE holder; SELECT lo_create(n) FROM generate_series(1, 2500) n",
            )
            run(session, "GRANT SELECT ON LARGE OBJECT 2, 3 TO guest; RESET ROLE")
            run(other, "SET ROLE guest; SELECT lo_create(1); RESET ROLE")
        for statement in DEPENDENCIES:
            assert run(sessions[0], statement) == run(sessions[1], statement), statement
        for session in (*others, *sessions):
            run(session, "DROP OWNED BY holder, guest")
        for session in sessions:
            run(session, "DROP ROLE holder, guest")


JOINED_TO_OWNERS = (
    "UPDATE files SET n = n + 1 FROM pg_shdepend WHERE objid = content AND classid = 2613 RETURNING n, deptype",
    "SELECT n, deptype FROM files LEFT JOIN pg_shdepend ON objid = content AND classid = 2613 FOR UPDATE OF files",
    """SELECT n, deptype FROM files, pg_shdepend WHERE objid = 'files'::regclass
        AND refobjid = '$schema'::regrole FOR SHARE OF files""",
    "DELETE FROM files WHERE content IN (SELECT objid FROM pg_shdepend WHERE refobjid = '$schema'::regrole)",
)


def test_a_join_with_pg_shdepend_follows_a_concurrent_update(url, plain_url):
    steps = [
        "CREATE ROLE $schema; CREATE TABLE files (content oid PRIMARY KEY, n int); ALTER TABLE files OWNER TO $schema",
        "INSERT INTO files VALUES (lo_create(1), 0), (lo_create(2), 0); ALTER LARGE OBJECT 1 OWNER TO $schema",
    ]
    for statement in JOINED_TO_OWNERS:
        steps += ["B> BEGIN; UPDATE files SET n = n + 10", statement, "B> COMMIT"]
    outcomes = assert_same(url, plain_url, "\n".join(steps))
    assert all(each.has_waited and not each.error for each in outcomes[3::3])


def test_samples_of_the_catalogs_answer_as_in_postgresql(url, plain_url, connect):
    session, plain = connect(url), connect(plain_url)
    for statement in SAMPLES:
        assert run(session, statement) == run(plain, statement), statement
