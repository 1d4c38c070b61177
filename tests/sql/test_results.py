"""Results whose later pages are still to be given: the newest ones are kept, as far as there is room.

Were this to fail, reports that nobody reads to the end would fill the memory, or pages would be missing.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import pytest

from ourodb.errors import InvalidRequest, Overloaded
from ourodb.query.sql_messages import Answer
from ourodb.sql.engine import results
from ourodb.sql.engine.results import Head, Results, Rows

pytestmark = pytest.mark.slow

ROWS = [number.to_bytes(10, "big") for number in range(30)]
MEMORY = 10_000
HEAD = Head("", [("n", b"")], [])


def first_page(kept: Results, rows: Sequence[bytes]) -> Answer:
    packed = Rows()
    packed.add(rows)
    return kept.first_page(HEAD, packed, 7)


def read_on(kept: Results, page: Answer) -> list[bytes]:
    rows = list(page.rows)
    while page.state:
        page = kept.page(page.state, 7, "")
        rows += page.rows
    return rows


@pytest.mark.parametrize("is_on_disk", [True, False])
def test_the_oldest_results_go_first(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, is_on_disk: bool
) -> None:
    monkeypatch.setattr(results, "RESULTS_BYTES_MAX", 3 * 600)
    kept = Results(tmp_path / "results" if is_on_disk else None, MEMORY)
    firsts = [first_page(kept, ROWS) for _ in range(8)]
    for page in firsts[:5]:
        with pytest.raises(InvalidRequest, match="isn't kept any more"):
            read_on(kept, page)
    assert [read_on(kept, page) for page in firsts[5:]] == [ROWS] * 3

    # One that is larger than all room together is kept alone.
    large = first_page(kept, ROWS * 4)
    assert read_on(kept, large) == ROWS * 4
    with pytest.raises(InvalidRequest):
        read_on(kept, firsts[7])

    # Old ones go as soon as there is another.
    monkeypatch.setattr(results, "KEPT_S", -1)
    first_page(kept, ROWS[:8])
    with pytest.raises(InvalidRequest):
        read_on(kept, large)


def test_the_next_process_has_them(tmp_path: Path) -> None:
    """One statement that is ended with its process takes nothing from those who read other results."""
    page = first_page(Results(tmp_path, MEMORY), ROWS)
    assert read_on(Results(tmp_path, MEMORY), page) == ROWS


def test_what_the_disk_does_not_take_counts_as_memory(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    kept = Results(tmp_path / "results", 2 * 600)
    written = first_page(kept, ROWS)
    assert kept.memory_bytes == 0

    (tmp_path / "results").rename(tmp_path / "away")
    firsts = [first_page(kept, ROWS) for _ in range(3)]
    assert 2 * len(b"".join(ROWS)) < kept.memory_bytes <= 2 * 600
    with pytest.raises(Overloaded, match="make room on the disk"):
        first_page(kept, ROWS * 3)
    with pytest.raises(InvalidRequest, match="isn't kept any more"):
        read_on(kept, firsts[0])
    (tmp_path / "away").rename(tmp_path / "results")
    assert [read_on(kept, page) for page in (written, *firsts[1:])] == [ROWS] * 3

    monkeypatch.setattr(results, "KEPT_S", -1)
    assert kept.memory_bytes == 0
    assert list((tmp_path / "results").iterdir()) == []


def test_where_rows_end_counts_too(monkeypatch: pytest.MonkeyPatch) -> None:
    """For rows of one null that is twice what they have."""
    monkeypatch.setattr(results, "RESULT_BYTES_MAX", 1_000)
    with pytest.raises(InvalidRequest, match="ask for less"):
        Rows().add([bytes(4)] * 100)


@pytest.mark.parametrize("row", [31, 1 << 40])
def test_states_that_were_made_up(tmp_path: Path, row: int) -> None:
    kept = Results(tmp_path, MEMORY)
    name = first_page(kept, ROWS).state[:16]
    for state in (name + row.to_bytes(8, "big"), bytes(24), name[:3], name[:8] + bytes(8)):
        with pytest.raises(InvalidRequest, match="isn't kept any more"):
            kept.page(state, 7, "")
    with pytest.raises(InvalidRequest, match="isn't kept any more"):
        kept.page(name + bytes(8), 7, "somebody else")
