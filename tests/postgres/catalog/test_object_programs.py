"""Rarer ways to reach large objects. If this fails, a script or an extension that ran on 0.5.0 stops."""

import subprocess
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from tests.postgres.tables.sessions import outcome, run

from ourodb.postgres import library

FUNCTIONS = {
    "append": "(oid, text, int = 131072) RETURNS oid",
    "make": "(oid) RETURNS oid",
    "discard": "(oid) RETURNS int",
    "make_by_descriptor": "(oid, bytea) RETURNS oid",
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
def functions(postgres_programs):
    """The statements that create the extension's functions."""
    with TemporaryDirectory() as name:
        folder, source = Path(name), Path(__file__).with_name("object_writers.c")
        # conda-forge's headers ask for this one, which newer C libraries lack.
        (folder / "xlocale.h").touch()
        headers = [f"-I{each}" for each in (*library.header_folders(postgres_programs), folder)]
        built = folder / "object_writers.so"
        subprocess.run(["cc", "-shared", "-fPIC", "-D_GNU_SOURCE", *headers, source, "-o", built], check=True)
        for path in (folder, built):
            path.chmod(0o755)
        yield ";".join(
            f"CREATE FUNCTION {name}{rest} AS '{built}' LANGUAGE c" for name, rest in FUNCTIONS.items()
        )


def test_an_extension_writes_objects_in_c(url, plain_url, connect, functions):
    sessions = connect(url), connect(plain_url)
    for session in sessions:
        run(session, functions)
    for statement in (*IN_C, ALL):
        assert outcome(sessions[0], statement) == outcome(sessions[1], statement), statement
    assert [oid for oid, *_ in run(connect(url), ALL)] == [1, 4, 5]


def test_samples_of_the_catalogs_answer_as_in_postgresql(url, plain_url, connect):
    session, plain = connect(url), connect(plain_url)
    for statement in SAMPLES:
        assert run(session, statement) == run(plain, statement), statement
