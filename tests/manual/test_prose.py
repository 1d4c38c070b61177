"""Were these to fail, the manual would send its readers to files that aren't there."""

from __future__ import annotations

import re

import pytest
from tests.manual.pages import ROOT, text_of


@pytest.mark.parametrize(
    "page",
    [
        "ARCHITECTURE.md",
        "docs/internals/postgresql.md",
        "docs/internals/servers.md",
        "docs/internals/commit.md",
        "docs/internals/cache.md",
        "docs/internals/change-log.md",
        "docs/internals/catalog.md",
        "docs/internals/sql-feed.md",
        "docs/internals/sql-indexes.md",
        "docs/internals/large-transactions.md",
        "docs/internals/plans.md",
        "docs/internals/formats.md",
    ],
)
def test_the_design_names_files_that_are_there(page: str) -> None:
    sources = "".join(f"{path}\n" for path in (ROOT / "src/ourodb").rglob("*"))
    named = re.findall(r"`([\w/]+\.(?:py|c|h))`", text_of(page))
    assert named
    assert [name for name in named if f"/{name}\n" not in sources and not (ROOT / name).exists()] == []
