"""If these fail, ``make demo`` stops, gives a wrong answer, or leaves a newcomer without a tour."""

from __future__ import annotations

import csv
import os
import re
import runpy
import sqlite3
import subprocess
import sys
import time
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace
from zipfile import ZipFile

import pytest
from tests.harness import conda, fork

from ourodb.postgres import programs

pytestmark = pytest.mark.slow

JOINS_OF_FILES = """
SELECT name, count(*), round(avg(arr_delay), 1)
  FROM flights NATURAL JOIN airlines GROUP BY 1 ORDER BY 3 DESC, 1 LIMIT 3;
SELECT name, sum(seats), count(DISTINCT model)
  FROM flights JOIN planes USING (tailnum) JOIN airports ON faa = dest GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 3;
SELECT iif(visib < 1, 't', 'f'), count(*), round(avg(dep_delay), 1)
  FROM flights JOIN weather USING (origin, time_hour) GROUP BY 1 ORDER BY 1
""".split(";")


def answers_of_sqlite(folder: Path) -> list[str]:
    with ZipFile(folder / "flights.csv.zip") as archive, closing(sqlite3.connect(":memory:")) as database:
        archive.extractall(folder)
        for file in folder.glob("*.csv"):
            names, *rows = csv.reader(file.read_text().splitlines())
            database.execute(f"CREATE TABLE {file.stem} ({', '.join(f'{name} numeric' for name in names)})")
            values = ", ".join(["nullif(?, 'NA')"] * len(names))
            database.executemany(f"INSERT INTO {file.stem} VALUES ({values})", rows)
        return [
            " ".join(" | ".join(map(str, row)) for row in database.execute(join)) for join in JOINS_OF_FILES
        ]


@pytest.mark.timeout(600)
def test_joins_are_right_and_no_commit_is_lost(small_demo: Path) -> None:
    conda.programs("postgresql")
    # The server's user can't enter pytest's folders.
    with TemporaryDirectory() as temporary:
        Path(temporary).chmod(0o755)
        command, environment = [*fork.PYTHON, small_demo / "sql_tour.py"], os.environ | {"TMPDIR": temporary}
        done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        # The watchdog of each killed server deletes that server's folder.
        while list(Path(temporary).iterdir()):
            time.sleep(0.1)
    said = " ".join(done.stdout.split())
    assert re.findall(r"-- ([^{+]*?) Node \d answered", said) == answers_of_sqlite(small_demo)
    ranges = re.findall(r"(\d+) \|[^{A-Z]*\{\d,\d,\d\}", said.partition("Joins over")[0])
    assert len(set(ranges)) == 4, done.stdout
    kept = r"acknowledged [\d,]+ sales: [^.]* on node 4\. Each of them is in"
    assert re.search(rf"33,677 flights.*Node 4 has joined.*{kept}.*Killed node.*{kept}.*same answers", said)


def test_the_tour_in_cql_runs_if_the_download_fails(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def fail(*_: object) -> None:
        raise OSError("no route to the host")

    demo = Path(__file__).resolve().parents[2] / "demo"
    monkeypatch.syspath_prepend(demo)
    monkeypatch.setattr(programs, "_usual_folders", list)
    monkeypatch.setattr(programs, "cache_folder", lambda: tmp_path)
    monkeypatch.setattr(programs, "_install", fail)
    monkeypatch.setitem(sys.modules, "flights", SimpleNamespace(main=lambda: 7))
    assert runpy.run_path(str(demo / "sql_tour.py"))["main"]() == 7
    assert re.search("`make demo-cql` runs instead: .*no route to the host", capsys.readouterr().out)
