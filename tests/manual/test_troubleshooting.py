"""Were these to fail, a user who searches the manual for a message wouldn't find it."""

from __future__ import annotations

import re

from tests.manual.pages import QUOTED, ROOT, text_of

TABLE = re.compile(r"(?:^\|.*\n)+", re.MULTILINE)
BETWEEN_LITERALS = re.compile(r'"\n\s*f?"')


def messages() -> list[str]:
    """What the page quotes in its columns "message", or else "cause"."""
    found = []
    for table in TABLE.findall(text_of("docs/operations/troubleshooting.md")):
        head, _, *rows = (line.split("|") for line in table.splitlines())
        for row in rows:
            quoted = QUOTED.findall(row[head.index(" message " if " message " in head else " cause ")])
            assert quoted, row
            found += quoted
    return found


def test_each_quoted_message_is_in_the_source() -> None:
    files = [path for path in (ROOT / "src/ourodb").rglob("*") if path.suffix in (".py", ".c", ".h")]
    source = "".join(path.read_text(encoding="utf-8") for path in files)
    source = BETWEEN_LITERALS.sub("", source).replace('\\"', '"')
    patterns = {text: r"(?:%\w+|\{.+?\})".join(map(re.escape, text.split("…"))) for text in messages()}
    assert patterns
    assert [text for text, pattern in patterns.items() if not re.search(pattern, source)] == []
