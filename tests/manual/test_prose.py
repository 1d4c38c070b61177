"""Were these to fail, the manual would outgrow its readers, or send them to files that aren't there."""

from __future__ import annotations

import re

import pytest
from tests.manual.pages import ROOT, pages, text_of

WORDS_MAX = 60_000


def test_the_manual_keeps_to_its_length() -> None:
    words = sum(len(text_of(page).split()) for page in [*pages(), "ARCHITECTURE.md"])
    assert words <= WORDS_MAX


@pytest.mark.parametrize(
    "page",
    [
        "ARCHITECTURE.md",
        "docs/internals/postgresql.md",
        "docs/internals/servers.md",
        "docs/internals/sql-indexes.md",
    ],
)
def test_the_design_names_files_that_are_there(page: str) -> None:
    sources = "".join(f"{path}\n" for path in (ROOT / "src/ourodb").rglob("*"))
    named = re.findall(r"`([\w/]+\.(?:py|c|h))`", text_of(page))
    assert named
    assert [name for name in named if f"/{name}\n" not in sources and not (ROOT / name).exists()] == []
