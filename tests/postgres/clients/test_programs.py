"""psql, Django and the drivers of Java and JavaScript do their main job, with nothing changed but the address."""

from __future__ import annotations

import json
import sys
from pathlib import Path

import pytest
from tests.clients import BUILD_S, output_of
from tests.clients.programs import java, javascript
from tests.harness import conda
from tests.postgres.packages import python_clients

pytestmark = [pytest.mark.slow, pytest.mark.timeout(2 * BUILD_S)]

HERE = Path(__file__).parent
LAMPS = '1,brass,4.99\n2,"glass, 青",\n'


def test_psql_copies_and_describes_as_on_postgresql(url, plain_url, postgres_programs, tmp_path):
    (tmp_path / "lamps.csv").write_text(LAMPS)
    commands = [
        "CREATE TABLE lamps (id serial PRIMARY KEY, name text UNIQUE, price numeric CHECK (price > 0))",
        "CREATE TABLE sales (lamp int REFERENCES lamps, day date); CREATE INDEX ON sales (day DESC)",
        r"\copy lamps FROM lamps.csv CSV",
        r"\copy lamps TO pstdout CSV",
        *(r"\d", r"\di", r"\d+ lamps", r"\d sales"),
    ]
    psql = [postgres_programs / "psql", "-X", "-v", "ON_ERROR_STOP=1", *(f"-c{one}" for one in commands)]
    printed = output_of([*psql, url], tmp_path)
    assert LAMPS in printed
    assert printed == output_of([*psql, plain_url], tmp_path)


def test_a_django_project_migrates_and_serves_its_admin(url):
    printed = output_of([sys.executable, "django_project.py", url], HERE, PYTHONPATH=str(python_clients()))
    assert printed.split() == ["django_migrations", "django_session"]


def test_geodjango_searches_by_its_indexes(url, plain_url, postgres_programs):
    conda.need_extension("postgis")
    libraries = str(postgres_programs.parent / "lib")
    ours, plain = (
        output_of(
            [sys.executable, "geodjango_project.py", one, libraries],
            HERE,
            LD_LIBRARY_PATH=libraries,
            PYTHONPATH=str(python_clients()),
        )
        for one in (url, plain_url)
    )
    assert ours == plain
    assert ours.count("by index") == 4
    assert "[]" not in ours


def test_pgjdbc_writes_batches_and_reads_cursors_and_metadata(url, tmp_path):
    printed = output_of([*java(HERE / "pgjdbc")(tmp_path), f"jdbc:{url.replace('postgres@', '')}"], HERE)
    assert printed.splitlines() == ["1 2 3 4 5 6", "23505", "f e d c b a", "lamps_name_key lamps_pkey"]


def test_a_pool_of_node_postgres_loses_no_upsert(url, tmp_path):
    printed = output_of([*javascript(tmp_path, HERE / "node"), url], HERE)
    assert json.loads(printed) == [{"page": "home", "count": 20, "details": {"tags": ["new"]}}]
