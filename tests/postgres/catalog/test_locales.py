"""The dump of a server with the usual locales restores, and its text sorts and folds as before."""

import re
import subprocess
from contextlib import closing
from pathlib import Path

import psycopg2
import pytest
from tests.backup.commands import answer, home, ouro_here
from tests.harness.postgres import Postgres
from tests.postgres.catalog.servers import dump, new_seat, rows, run, value
from tests.postgres.rings import postgres_ring

DATABASES = {
    "usual": "",
    "western": "LOCALE 'de_DE@euro' ENCODING 'LATIN9'",
    "cloud": "LOCALE 'C.UTF-8'",
    "icu": "LOCALE_PROVIDER icu ICU_LOCALE 'sv'",
    "raw": "LOCALE 'C' ENCODING 'SQL_ASCII'",
}
PEOPLE = """
    CREATE TABLE people (name text PRIMARY KEY);
    CREATE UNIQUE INDEX ON people (lower(name));
    INSERT INTO people VALUES ('Zoe'), ('adam'), ('Émile'), ('Örjan'), ('o''Neil'), ('de Vries'), ('Bo')
"""
QUERIES = (
    "SET enable_seqscan = off; SELECT name, upper(name) FROM people ORDER BY name",
    "SELECT name FROM people WHERE name > 'c' ORDER BY name DESC LIMIT 3",
    "SELECT name FROM people WHERE lower(name) = 'émile'",
    "SELECT name FROM people WHERE name LIKE 'de%'",
    "SELECT min(name), max(name), 1234.5::money::text FROM people",
    "BEGIN; INSERT INTO people VALUES ('örjan') ON CONFLICT DO NOTHING RETURNING name",
)
SMALL_FIRST = "SELECT 'a' < 'B'"


@pytest.fixture
def ordinary(postgres_programs, monkeypatch):
    """A plain PostgreSQL in en_US.UTF-8."""
    server = Postgres(programs=postgres_programs)
    server.initdb_options = ("-U", "postgres", "--locale=en_US.UTF-8", "--lc-monetary=C", "--no-sync")
    run("localedef", "-i", "en_US", "-f", "UTF-8", server.folder / "en_US.UTF-8")
    run("localedef", "-i", "de_DE@euro", "-f", "ISO-8859-15", server.folder / "de_DE@euro")
    monkeypatch.setenv("LOCPATH", str(server.folder))
    with server:
        monkeypatch.delenv("LOCPATH")
        yield server


def answers(url_of):
    found = {}
    for name in DATABASES:
        with closing(psycopg2.connect(url_of(name), client_encoding="UTF8")) as session:
            session.autocommit = True
            found[name] = [*(rows(session, query) for query in QUERIES), session.notices]
    return found


def unpacked(ring):
    return {path.name for path in Path(ring.psql("SHOW data_directory"), "ourodb_locales").iterdir()}


def test_a_server_moves_in_and_survives_a_restore(ordinary, postgres_programs, tmp_path):
    pg_dumpall, script = postgres_programs / "pg_dumpall", tmp_path / "all.sql"
    for name, options in DATABASES.items():
        ordinary.run("postgres", f"CREATE DATABASE {name} TEMPLATE template0 {options}")
        ordinary.run(name, PEOPLE)
    ordinary.run("postgres", "ALTER DATABASE usual SET lc_monetary = 'en_US.UTF-8'")
    run(pg_dumpall, "--clean", f"--file={script}", f"--dbname={ordinary.url()}")
    with postgres_ring() as old:
        psql = [postgres_programs / "psql", "-X", f"--file={script}", old.postgres_url()]
        said = subprocess.run(psql, capture_output=True, text=True, check=True).stderr
        assert re.findall("(?:ERROR|WARNING): +(?! |database .* does not exist)(.*)", said) == [
            "current user cannot be dropped",
            'role "postgres" already exists',
        ]
        assert answers(old.postgres_url) == answers(ordinary.url)
        answer(ouro_here("backup", str(tmp_path / "backup"), *home(old), "--json"))
    with postgres_ring() as new:
        answer(ouro_here("restore", str(tmp_path / "backup"), *home(new), "--replace", "--json"))
        new.wait_for_postgres()
        assert unpacked(new) >= {"en_US.utf8", "de_DE@euro", "C.utf8"}
        assert answers(new.postgres_url) == answers(ordinary.url)
        options = "--clean", "--schema-only"
        assert dump(pg_dumpall, new.postgres_url(), *options) == dump(pg_dumpall, ordinary.url(), *options)


@pytest.mark.parametrize(
    ("options", "provider", "has_language"),
    [
        ("TEMPLATE template0 LOCALE 'en_US.utf8'", "c", True),
        ("TEMPLATE template0 ENCODING UTF8 LC_COLLATE 'en_US.UTF8' LC_CTYPE 'en_US.utf-8'", "c", True),
        ("LC_COLLATE 'en_US.UTF-8'", "c", True),
        ("TEMPLATE template0 ENCODING LATIN1 LOCALE 'en_US.ISO-8859-1'", "c", True),
        ("TEMPLATE template0 ENCODING LATIN1 LC_COLLATE 'C' LC_CTYPE 'C'", "c", False),
        ("TEMPLATE template0 LOCALE 'C.UTF-8'", "b", False),
        ("TEMPLATE template0 LOCALE 'en_US.UTF-8' BUILTIN_LOCALE 'C.UTF-8'", "b", False),
    ],
)
def test_a_locale_needs_no_provider(options, provider, has_language, postgres_node, connect):
    postgres_node.psql(f"CREATE DATABASE spelled {options}")
    try:
        session = connect(postgres_node.postgres_url("spelled"))
        found = rows(session, f"{SMALL_FIRST}, datlocprovider FROM pg_database WHERE datname = 'spelled'")
        assert found == [(has_language, provider)]
    finally:
        postgres_node.psql("DROP DATABASE spelled WITH (FORCE)")


@pytest.mark.parametrize("locale", ["xx_XX.UTF-8", "English_United States.1252", "../base", "-h", "x" * 300])
def test_an_unknown_locale_is_refused_with_advice(locale, postgres_node, connect):
    with pytest.raises(psycopg2.errors.WrongObjectType, match="ouro install-postgres"):
        rows(connect(postgres_node.postgres_url()), f"CREATE DATABASE d LOCALE '{locale}'")


def test_a_locale_with_sources_on_the_machine_sorts_as_its_glibc_does(url, connect, tmp_path):
    """The fetched locales are of glibc 2.28, whose Swedish takes w for v."""
    run("localedef", "-i", "sv_SE", "-f", "UTF-8", tmp_path / "sv_SE.UTF-8")
    variables = {"LOCPATH": str(tmp_path), "LC_ALL": "sv_SE.UTF-8"}
    expected = subprocess.check_output(["sort"], input="Wallin\nVik\n", text=True, env=variables).split()
    names = "unnest('{Wallin,Vik}'::text[]) name"
    assert (
        value(connect(url), f'SELECT array_agg(name ORDER BY name COLLATE "sv_SE.utf8") FROM {names}')
        == expected
    )


@pytest.mark.gate
def test_collations_and_settings_bring_their_locales(postgres_node, url, connect):
    session = connect(url)
    rows(session, 'CREATE TABLE t (v text COLLATE pg_catalog."sv_SE")')
    rows(session, "CREATE COLLATION turkish (locale = 'tr_TR.UTF-8')")
    assert value(session, "SET lc_time = 'fr_FR'; SELECT to_char(date '2020-08-01', 'TMmonth')") == "août"
    new_seat(postgres_node)
    assert unpacked(postgres_node) >= {"sv_SE.utf8", "tr_TR.utf8", "fr_FR"}
    session = connect(url)
    rows(session, "INSERT INTO t VALUES ('ä'), ('Z'), ('b')")
    assert value(session, "SELECT string_agg(v, '' ORDER BY v) FROM t") == "bZä"
    assert value(session, "SELECT upper('i' COLLATE turkish)") == "İ"
    for name in "en_US", "en_US.utf8", "en_US.UTF-8":
        assert value(session, f'{SMALL_FIRST} COLLATE "{name}"')
    assert session.notices == []
