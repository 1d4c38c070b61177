"""Were this to fail, an upgrade would change the values that an operator's plan of a file imports."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
from tests.harness import released

from ourodb.connectors.importing import planner
from ourodb.connectors.importing.source import open_source

FILES = {
    "lists.csv": 'id,groups,weight\n1,"3,7",1.250\n2,12,2.500\n',
    "codes.csv": "id,length,dial,parcel,kind\n1,3:45,+44,4711-3-12,T\n2,12:07,+1,5230-10-2,N\n",
    "nulls.csv": 'id,n,x,name\n1,,NaN,NULL\n2,5,1.5,""\n3,-,2,\\N\n4,6,3,Ann\n',
    "doubles.csv": "id,x\n1,inf\n2,9007199254740993\n",
    "units.csv": "Sales\n\nid;sum;share;day\n1;1.234,50 €;5 %;01.02.24\n2;7,00 €;6 %;03.04.24\nTotal;1.241,50 €;;\n",
    "copy.tsv": '1\t\\N\t"a"\n2\t5\tb\\nc\\b\n3\t6\t\n4\t7\t\\\\N\n',
    "escapes.tsv": "id\tname\n1\ta\\nb\n2\tc\\\\d\n",
    "first.csv": "Ann,NA\nBob,5\nCy,6\n,\nDee,7\nAverage,9\n",
    "padded.csv": 'id, name\n1, Ann\nid, name\n2, ="007"\n',
    "objects.jsonl": '{"id": 1, "at": "3:45", "name": ""}\n{"id": 2, "at": "4:00", "name": null}\n',
}
PLAN_AND_READ = """
import json, sys
from pathlib import Path
from ourodb.importing import addresses, planning, sources

found = {}
for name in sys.argv[1:]:
    plan = planning.make(addresses.parse(name), planning.Wishes(Path(name + ".toml"), "old", (), {}), None).plan
    source, [table] = sources.open_source(plan.source, "", plan.options), plan.tables
    batches = [batch for part in source.parts(table, 2) for batch in source.read(table, part)]
    found[name] = [repr(list(row)) for batch in batches for row in batch]
print(json.dumps(found))
"""


@pytest.mark.slow
def test_a_plan_of_release_3_reads_what_it_read(tmp_path: Path) -> None:
    for name, text in FILES.items():
        (tmp_path / name).write_text(text, encoding="utf-8")
    old = subprocess.run(
        [sys.executable, "-c", PLAN_AND_READ, *(tmp_path / name for name in FILES)],
        env={**os.environ, "PYTHONPATH": str(released.sources(tmp_path / "old", released.RELEASE_3))},
        stdout=subprocess.PIPE,
        check=True,
    )
    expected = json.loads(old.stdout)
    assert expected[str(tmp_path / "lists.csv")][0] == "[1, Decimal('3.7'), Decimal('1250')]"
    for name, rows in expected.items():
        plan = planner.read(Path(name + ".toml"), "", None).plan
        source, [table] = open_source(plan.source, "", plan.options), plan.tables
        batches = [batch for part in source.parts(table, 2) for batch in source.read(table, part)]
        assert [repr(list(row)) for batch in batches for row in batch] == rows, name


@pytest.mark.slow
def test_a_plan_of_release_3_has_no_partitions(tmp_path: Path) -> None:
    (tmp_path / "sales" / "year=2023").mkdir(parents=True)
    (tmp_path / "sales" / "year=2023" / "a.csv").write_text("n,m\n1,2\n1,2\n")
    pattern = tmp_path / "sales" / "*" / "a.csv"
    (tmp_path / "sales" / "*").mkdir()  # The plan goes there.
    subprocess.run(
        [sys.executable, "-c", PLAN_AND_READ, pattern],
        env={**os.environ, "PYTHONPATH": str(released.sources(tmp_path / "old", released.RELEASE_3))},
        check=True,
    )
    plan = planner.read(Path(f"{pattern}.toml"), "", None).plan
    source, [table] = open_source(plan.source, "", plan.options), plan.tables
    [batch] = source.read(table, *source.parts(table, 2))
    assert list(map(list, batch)) == [[1, 2, 1], [1, 2, 2]]
