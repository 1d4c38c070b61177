"""If this fails, ``make long`` leaves out a test, or an area that a change can break."""

from pathlib import Path

import pytest
from tests.long.areas import AREAS, FOLDERS, area_of, chosen_by
from tests.long.plan import RUNS, TARGETS

PROJECT = Path(__file__).parents[2]
STARTS = [start for starts in FOLDERS.values() for start in starts]


def test_every_file_of_tests_has_exactly_one_area():
    assert len(STARTS) == len(set(STARTS))
    files = [str(path.relative_to(PROJECT)) for path in PROJECT.glob("tests/**/test_*.py")]
    assert files
    assert [file for file in files if area_of(file) is None] == []


def test_the_tables_name_only_what_exists():
    """A package needn't have a folder of tests."""
    named = [*STARTS, *(start for starts in RUNS.values() for start in starts)]
    missing = [start for start in named if not any(PROJECT.glob(f"{start}*"))]
    assert [
        start for start in missing if start.replace("tests/", "src/ourodb/") not in set(named) - set(missing)
    ] == []
    rules = [
        line.partition(":")[0]
        for line in (PROJECT / "Makefile").read_text().splitlines()
        if line[:1].isalpha()
    ]
    assert {*TARGETS, *RUNS} <= {target for rule in rules for target in rule.split()}
    assert set(TARGETS.values()) <= set(AREAS)


@pytest.mark.parametrize(
    ("paths", "areas"),
    [
        ([], []),
        (["src/ourodb/cql/errors.py"], ["wheel", "cql"]),
        (["src/ourodb/replication/ring/hints.py"], ["wheel", "cql"]),
        (["src/ourodb/replication/kv/store.py"], ["wheel", "sql", "backup"]),
        (["src/ourodb/replication/peers.py"], ["wheel", "sql", "backup", "core"]),
        (["src/ourodb/connectors/moving/copy.py", "docs/README.md"], ["wheel", "backup", "operations"]),
        (["tests/storage/test_keys.py"], ["core"]),
        (["tests/postgres/standby/test_promotion.py"], ["backup"]),
        (["tests/postgres/conftest.py"], ["sql", "backup"]),
        (["tests/harness/ring.py"], list(AREAS)),
        (["docs/README.md", "src/ourodb/config.py"], list(AREAS)),
    ],
)
def test_changes_choose_areas(paths, areas):
    assert chosen_by(paths) == areas
