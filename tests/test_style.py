"""Reads the sources and holds the habits that no linter knows.

Each rule is one test; its message says where it is broken. After TigerBeetle's `tidy.zig`.
"""

from __future__ import annotations

import ast
import re
import tomllib
from collections import Counter
from collections.abc import Iterator
from fnmatch import fnmatch
from functools import cache
from graphlib import CycleError, TopologicalSorter
from pathlib import Path

import grimp
import pytest

ROOT = Path(__file__).resolve().parent.parent
PACKAGE = ROOT / "src" / "ourodb"
PACKAGES_MAX = 17

SOURCES = sorted(PACKAGE.rglob("*.py"))
FOLDERS_FORBIDDEN = set("utils util common helpers helper manager managers service impl misc".split())

CONTRACTS = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["importlinter"]["contracts"]
(DETERMINISM,) = [contract for contract in CONTRACTS if contract["name"] == "The core is deterministic"]
OUTSIDE_THE_CORE = [line.partition(" -> ")[0] for line in DETERMINISM["ignore_imports"]]
CLOCKS_AND_DRAWS = set(
    """
    time.time time.time_ns time.monotonic time.monotonic_ns time.perf_counter time.perf_counter_ns time.sleep
    datetime.now datetime.utcnow datetime.today date.today uuid.uuid1 uuid.uuid4 random.random os.urandom
    """.split()
)

TEXT_SUFFIXES = set(".py .toml .txt .md .cfg .ini .yml .yaml .html .js .css .cql .out".split())
TEXT_NAMES = {"Makefile", "run"}
FOLDERS_NOT_OURS = {".git", "__pycache__", "build", "dist", "reports"}
MACHINE_PATH = re.compile(r"(?<![\w.<*])/(?:root|home/[a-z]|Users|work|opt)/")
REGISTRY_HOST = re.compile(r"pypi\.org|pythonhosted|maven\.org|repo\.maven|npmjs\.|crates\.io")


def named(path: Path) -> str:
    return path.relative_to(ROOT).as_posix()


def in_core(path: Path) -> bool:
    module = ".".join(path.relative_to(PACKAGE.parent).with_suffix("").parts)
    return not any(fnmatch(module, pattern) for pattern in OUTSIDE_THE_CORE)


@cache
def tree_of(path: Path) -> ast.Module:
    return ast.parse(path.read_text(), str(path))


@cache
def nodes() -> list[tuple[Path, list[ast.AST]]]:
    """Of each source's tree."""
    return [(path, list(ast.walk(tree_of(path)))) for path in SOURCES]


def project_texts() -> Iterator[tuple[Path, str]]:
    pending = [ROOT]
    while pending:
        for path in sorted(pending.pop().iterdir()):
            if path.is_dir():
                ours = path.name not in FOLDERS_NOT_OURS and not path.name.endswith(".egg-info")
                if ours and (not path.name.startswith(".") or path.name == ".ci"):
                    pending.append(path)
            elif path.suffix in TEXT_SUFFIXES or path.name in TEXT_NAMES:
                yield path, path.read_text(errors="replace")


def test_sources_are_found() -> None:
    """Without sources every other rule here would pass for nothing."""
    assert SOURCES


def test_each_module_has_one_subject_that_its_docstring_tells() -> None:
    silent = [named(path) for path in SOURCES if not ast.get_docstring(tree_of(path))]
    assert silent == [], "the module docstring is the book; write it"


def test_no_modules_import_each_other() -> None:
    """Imports inside functions and under TYPE_CHECKING count. `make check` runs this after the layers' contracts."""
    graph = grimp.build_graph("ourodb", cache_dir=None)
    imports = {module: graph.find_modules_directly_imported_by(module) - {module} for module in graph.modules}
    assert imports["ourodb.node.node"]
    try:
        TopologicalSorter(imports).prepare()
    except CycleError as error:
        pytest.fail(f"{' imports '.join(reversed(error.args[1]))}: move what they share to the lower one")


def test_no_two_limits_share_a_name() -> None:
    """The interpreter would take the last, and compiled code the first."""
    declared = "".join(path.read_text() for path in (PACKAGE / "base" / "limits").glob("*.py"))
    names = Counter(re.findall(r"^([A-Z]\w+)(?::.*)? = ", declared, re.MULTILINE))
    assert names["PIECE_BYTES"]
    assert [name for name, count in names.items() if count > 1] == []


def test_the_top_has_few_packages() -> None:
    packages = sorted(path.parent.name for path in PACKAGE.glob("*/__init__.py"))
    assert len(packages) <= PACKAGES_MAX, f"put the new package inside one of {packages}"


def test_folder_names_are_words_of_the_domain() -> None:
    bad = {
        named(path)
        for path in SOURCES
        if FOLDERS_FORBIDDEN & set(path.relative_to(PACKAGE).with_suffix("").parts)
    }
    assert not bad, f"call them by what they are: {sorted(bad)}"


def test_core_asks_no_clock_and_draws_no_chance() -> None:
    bad = [
        f"{named(path)}:{node.lineno}: {node.value.id}.{node.attr}"
        for path, found in nodes()
        if in_core(path)
        for node in found
        if isinstance(node, ast.Attribute)
        and isinstance(node.value, ast.Name)
        and f"{node.value.id}.{node.attr}" in CLOCKS_AND_DRAWS
    ]
    assert not bad, f"time and chance come in through ports.py: {bad}"


def test_core_awaits_nothing() -> None:
    bad = [
        f"{named(path)}:{node.lineno}"
        for path, found in nodes()
        if in_core(path)
        for node in found
        if isinstance(node, ast.AsyncFunctionDef | ast.Await | ast.AsyncFor | ast.AsyncWith)
    ]
    assert not bad, f"the core is plain functions and state machines: {bad}"


def test_sessions_do_not_ask_which_kind_a_keyspace_is() -> None:
    telling = {"has_leaders", "range_client", "range_writes", "RangeRoute", "RangeRoutes", "PaxosContext"}
    bad = [
        f"{named(path)}:{node.lineno}"
        for path, found in nodes()
        if path.is_relative_to(PACKAGE / "query" / "session")
        for node in found
        if (isinstance(node, ast.Attribute) and node.attr in telling)
        or (isinstance(node, ast.alias) and node.name in telling)
    ]
    assert not bad, f"the coordinator has one interface for the ring and for leaders: {bad}"


def test_no_exception_is_swallowed_blindly() -> None:
    bad = [
        f"{named(path)}:{node.lineno}"
        for path, found in nodes()
        for node in found
        if isinstance(node, ast.ExceptHandler) and node.type is None
    ]
    assert not bad, f"name what you catch: {bad}"


def test_no_work_is_left_to_a_reader() -> None:
    bad = [
        f"{named(path)}:{number}"
        for path in SOURCES
        for number, line in enumerate(path.read_text().splitlines(), 1)
        if re.search(r"#.*\b(TODO|FIXME|XXX|HACK)\b", line)
    ]
    assert not bad, f"do it, or open an issue: {bad}"


def test_nothing_names_a_machine_or_a_registry() -> None:
    """The project runs on any machine and installs from whatever registry the reader has."""
    bad = [
        f"{named(path)}:{number}: {line.strip()[:80]}"
        for path, text in project_texts()
        if path != Path(__file__).resolve()
        for number, line in enumerate(text.splitlines(), 1)
        if MACHINE_PATH.search(line) or REGISTRY_HOST.search(line)
    ]
    assert not bad, "\n".join(bad)
