"""The extension's C keeps its layers and its lists. These tests read the sources, and need no compiler."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator

import pytest
from tests.postgres import protocol_header

from ourodb.postgres.library import SOURCES

INCLUDE = re.compile(r'^#include "(.*)"', re.MULTILINE)
NO_CODE = re.compile(r"""/\*.*?\*/|"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])'""", re.DOTALL)
# clang-format starts only definitions in the first column.
EXPORT = re.compile(r"^(?!.*\b(?:static|typedef|extern) )\w[\w *]*[ *](\w+)(?:\([^;{]*\{| =|;)", re.MULTILINE)


def sources() -> dict[str, str]:
    return {str(path.relative_to(SOURCES)): path.read_text() for path in sorted(SOURCES.rglob("*.[ch]"))}


def layers() -> list[str]:
    """The paths without their endings, from the lowest up."""
    rows = re.findall(r"^(\w+): (.*)", (SOURCES / "layers.txt").read_text(), re.MULTILINE)
    return [f"{folder}/{name}" for folder, names in rows for name in names.split()]


def upward_uses(texts: dict[str, str]) -> Iterator[str]:
    order = layers()
    rank = {name: order.index(name[:-2]) for name in texts}
    code = {name: NO_CODE.sub("", text) for name, text in texts.items()}
    homes = {symbol: name for name in code if name.endswith(".c") for symbol in EXPORT.findall(code[name])}
    for name, text in texts.items():
        for included in INCLUDE.findall(text):
            header = posixpath.normpath(f"{name}/../{included}")
            if rank.get(header, 0) > rank[name]:
                yield f"{name} includes {header}"
        for symbol in sorted(homes.keys() & re.findall(r"\w+", code[name])):
            if rank[homes[symbol]] > rank[name]:
                yield f"{name} uses {symbol} of {homes[symbol]}"


def test_each_file_has_one_place_in_the_layers():
    assert sorted({name[:-2] for name in sources()}) == sorted(layers())


def test_a_file_includes_and_calls_only_those_before_it():
    assert list(upward_uses(sources())) == []


@pytest.mark.parametrize(
    ("line", "complaint"),
    [
        ('#include "../scan/cursor.h"', "includes scan/cursor.h"),
        ('#include "keys.h"', "includes format/keys.h"),
        ("bool claims_settle(void);", "uses claims_settle of write/unique_checks.c"),
        ("extern void *current_statement;", "uses current_statement of transaction/statement.c"),
    ],
)
def test_a_use_of_a_later_file_is_found(line, complaint):
    texts = sources()
    texts["format/rows.c"] += line
    assert list(upward_uses(texts)) == [f"format/rows.c {complaint}"]


def test_c_has_the_constants_of_python():
    assert protocol_header.PATH.read_text() == protocol_header.header(), protocol_header.__doc__


@pytest.mark.parametrize(
    "use",
    [
        r'#include "(\w+/(?:\w+_(?:internals?|private)|fmgrtab|guc_\w+)\.h)"',
        r'import_replace\(("\w+")',
        r'setting\(("\w+")\)\)->check_hook',
    ],
    ids=["headers", "imports", "settings"],
)
def test_one_file_lists_what_is_private_to_postgresql(use):
    """The server itself refuses to replace a built-in function that isn't listed."""
    texts = sources()
    listed = INCLUDE.sub("", texts["base/internals.c"])
    used = re.findall(use, "".join(texts.values()))
    assert used
    assert [name for name in used if name not in listed] == []
