"""The commands of the manual, typed as they stand, in order, in a fresh folder.

Were these to fail, a reader would get an error from an example, or another result than its page tells.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from tests.harness import postgres
from tests.manual.expected import ELECTED, Does, expected_of
from tests.manual.pages import (
    ON_POSTGRESQL,
    README,
    STANDBY_GUIDES,
    THREE_MACHINES,
    Command,
    pages,
    rows,
)
from tests.manual.reader import Reader, typed
from tests.manual.terminal import Terminal

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

WITH_POSTGRESQL = ("docs/cql/moving-in.md",)
PAGES = [page for page in pages() if not page.startswith((*ON_POSTGRESQL, *STANDBY_GUIDES, THREE_MACHINES))]


def _takes_any_ring(row: Command) -> bool:
    does = expected_of(row)
    assert isinstance(does, Does)
    return does.has_ring and not does.before


ROWS = [row for page in pages() for row in typed(rows(page))]


@pytest.fixture
def reader(tmp_path: Path) -> Iterator[Reader]:
    with closing(Terminal(tmp_path, is_forked=True)) as terminal:
        yield Reader(terminal)


@pytest.mark.smoke
def test_the_readme(tmp_path: Path) -> None:
    """Each command and node is a new interpreter."""
    with closing(Terminal(tmp_path)) as terminal:
        Reader(terminal).read(README)


def test_pages_one_after_the_other(reader: Reader) -> None:
    for page in PAGES:
        if page not in WITH_POSTGRESQL or postgres.is_here():
            reader.read(page)
    if not postgres.is_here():
        pytest.skip(f"PostgreSQL isn't installed, so nobody typed {WITH_POSTGRESQL}")


def test_rows_of_tables_that_take_any_ring(reader: Reader) -> None:
    reader.begin()
    for row in filter(_takes_any_ring, ROWS):
        for step in ("ouro up", ELECTED):
            reader.step(step, f"before {row}")
        reader.follow(row)


@pytest.mark.parametrize(
    "command", [row for row in ROWS if not _takes_any_ring(row)], ids=lambda row: row.text
)
def test_a_row_of_a_table(reader: Reader, command: Command) -> None:
    does = expected_of(command)
    assert isinstance(does, Does)
    if does.has_ring:
        reader.begin()
    reader.follow(command)
