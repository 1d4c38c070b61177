"""What can be said of the manual without typing it.

Were these to fail, a page would have a command that no test knows of, name an option, a file or a target that isn't
there, or link to nowhere.
"""

from __future__ import annotations

import re
import shutil
import subprocess
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import typer
from tests.manual import commands_page
from tests.manual.expected import EXPECTED, NotTyped, can_be_typed, expected_of, meant_by
from tests.manual.pages import (
    CONTENTS,
    README,
    ROOT,
    Command,
    commands,
    listed_pages,
    pages,
    prose_of,
    quoted,
    rows,
    simple_commands,
    text_of,
)
from tests.manual.reader import lines_missing
from typer.core import TyperGroup

from ourodb.cli.application import UsageError, application
from ourodb.cli.nodetool import INSTEAD
from ourodb.cli.serve import parser
from ourodb.config import load
from ourodb.errors import ConfigurationProblem
from ourodb.sim.__main__ import _parser as parser_of_simulator

pytestmark = pytest.mark.slow

OURO = typer.main.get_command(application)
ALL_PAGES = [*pages(), "ARCHITECTURE.md", "CHANGELOG.md"]
PLACEHOLDER = re.compile(r"@?[A-Z][A-Z.:=_]*")
ONLY_NAMED = re.compile(r"Missing (argument|option)|requires an argument|expected one argument")
"""Prose may name a command or an option without what it takes."""
OPTIONS_OF_OTHERS = {
    "--health-cmd",
    "--clean",
    "--create",
    "--table-and-children",
    "--ouro-nodes",
    "--only",
    "--leaders",
    "--sizes",
    "--write",
    "--url",
    "--sanitizers",
    "--tiny",
    "--replay",
    "--plant",
    "--parallel",
}
"""Of Docker, of pg_dump, of the plugin for pytest, of ``ourodb.sim.scale`` and the tools in tests/postgres."""
ONLY_SHOWN = ("toml", "yaml", "ini", "haproxy", "json", "java", "javascript", "c", "make", "diff")
"""Languages of blocks that show a file or a fragment, which a reader doesn't type."""
LINK = re.compile(r"\]\((?!https?:)([^)#]*)(?:#([^)]*))?\)")
SOURCE = re.compile(r"(?<![\w/.-])(?:benchmarks|deploy|docs|requirements|tests)/[\w./-]*\w")

A_PAGE = """# A page

    ouro up        # three
    ouro serve \\
        --cores 2

Text, in which `ouro
status` stands.

    SELECT 1;

    SELECT 2;

```
$ ouro tables
one
$ ouro down
```

```
a line of the log
```
"""


def everywhere() -> Iterator[Command]:
    """All that may be for the shell: in blocks, and in backticks."""
    for page in pages():
        yield from (command for command in commands(page) if command.language == "shell")
        yield from quoted(page)


def runs(*program: str) -> Iterator[tuple[Command, list[str]]]:
    """Where the manual has a program run, and its arguments; 1 stands for placeholders."""
    for command in everywhere():
        if " ".join(program) in command.text:
            for words in simple_commands(
                re.sub(r"[\[\]]|\.\.\.|…", "", command.text.replace("COMMAND", "status"))
            ):
                if (Path(words[0]).name, *words[1 : len(program)]) == program:
                    given = words[len(program) : words.index(">") if ">" in words else None]
                    yield command, ["1" if PLACEHOLDER.fullmatch(word) else word for word in given]


def parse(command: Any, words: list[str], outer: Any = None) -> None:
    """Read a command line as ``ouro`` does, and run nothing.

    Raises:
        UsageError, ConfigurationProblem: it is refused.
    """
    context = command.make_context(command.name, list(words), parent=outer)
    if isinstance(command, TyperGroup) and context._protected_args:
        _, inner, rest = command.resolve_command(context, [*context._protected_args, *context.args])
        parse(inner, rest, context)
    elif command.name == "serve":
        parser().parse_args(words)
    elif "serve_options" in context.params:
        parser().parse_args(context.params["serve_options"] or ())


@pytest.mark.smoke
def test_commands_are_found_in_every_kind_of_block() -> None:
    assert [(one.line, one.language, one.text, one.printed) for one in commands("", A_PAGE)] == [
        (3, "shell", "ouro up        # three", ""),
        (4, "shell", "ouro serve \\\n    --cores 2", ""),
        (10, "cql", "SELECT 1;\n\nSELECT 2;\n", ""),
        (15, "shell", "ouro tables", "one\n"),
        (17, "shell", "ouro down", ""),
    ]


@pytest.mark.smoke
def test_a_transcript_may_differ_in_numbers_alone() -> None:
    printed = "shop.orders   68 B   1   just now\nall is\nwell\n"
    assert lines_missing("shop.orders 5.6 MiB ~40,000 5 h ago\nall is well", printed) == []
    assert lines_missing("shop.orders 5.6 MiB\nshop.queue 1 B", printed) == ["shop.queue 1 B"]


@pytest.mark.smoke
@pytest.mark.parametrize(
    "text", ["useradd ourodb", "ouro status | ssh db1", "cp secret /etc/secret", "A=1 make", "now=$(hwclock)"]
)
def test_what_reaches_beyond_the_folder_is_not_typed(text: str) -> None:
    assert not can_be_typed(Command("", 1, "shell", text))


@pytest.mark.smoke
def test_each_command_is_typed_or_has_a_reason() -> None:
    found = [command for page in pages() for command in (*commands(page), *rows(page))]
    assert {command.language for command in found} <= {"shell", "cql", "postgresql", "python", *ONLY_SHOWN}
    left = [str(one) for one in found if not can_be_typed(one) and not isinstance(expected_of(one), NotTyped)]
    assert not left, "add them to tests/manual/expected.py, as NotTyped, or their programs to PROGRAMS"


@pytest.mark.smoke
def test_each_entry_is_about_one_command() -> None:
    meant = {(page, key): meant_by(page, key) for page, entries in EXPECTED.items() for key in entries}
    assert {entry: list(map(str, found)) for entry, found in meant.items() if len(found) != 1} == {}
    assert len({found[0] for found in meant.values()}) == len(meant), "two entries are about the same command"


@pytest.mark.smoke
def test_what_stands_in_for_a_command_is_there() -> None:
    for entries in EXPECTED.values():
        for entry in entries.values():
            if isinstance(entry, NotTyped) and entry.instead.startswith("make "):
                assert f"\n{entry.instead.removeprefix('make ')}:" in text_of("Makefile")
            elif isinstance(entry, NotTyped):
                file, name = entry.instead.split("::")
                assert f"def {name}(" in text_of(file)


def refusal(words: list[str]) -> str:
    try:
        parse(OURO, [word for word in words if word not in ("--help", "--version")] or ["status"])
    except (UsageError, ConfigurationProblem) as error:
        text = error.format_message() if isinstance(error, UsageError) else str(error)
        return "" if ONLY_NAMED.search(text) else text
    return ""


@pytest.mark.smoke
@pytest.mark.parametrize(
    "line",
    ["state", "status --all", "metadata forget", "serve --core 2", "up -- --durable", "ring --help --json=1"],
)
def test_a_wrong_command_line_would_be_seen(line: str) -> None:
    assert refusal(line.split())


@pytest.mark.smoke
def test_ouro_takes_every_command_line() -> None:
    found = list(runs("ouro"))
    assert found
    assert [f"{command}: {why}" for command, words in found if (why := refusal(words))] == []


@pytest.mark.smoke
def test_the_simulator_takes_every_command_line() -> None:
    found = list(runs("python", "-m", "ourodb.sim"))
    assert found
    for _, words in found:
        parser_of_simulator().parse_args(words)


@pytest.mark.smoke
def test_options_that_are_named_alone_are_there() -> None:
    def options_of(command: Any) -> Iterator[str]:
        for parameter in command.params:
            yield from (*parameter.opts, *parameter.secondary_opts)
        for inner in getattr(command, "commands", {}).values():
            yield from options_of(inner)

    known = {
        *options_of(OURO),
        *parser()._option_string_actions,
        *parser_of_simulator()._option_string_actions,
    }
    unknown = [
        str(one)
        for page in pages()
        for one in quoted(page)
        if one.text.startswith("--") and set(re.findall(r"--[\w-]+", one.text)) - known - OPTIONS_OF_OTHERS
    ]
    assert not unknown


@pytest.mark.smoke
def test_targets_extras_and_files_are_there() -> None:
    targets = re.findall(r"^([\w-]+):", text_of("Makefile"), re.MULTILINE)
    with_own_makefile = {one.page for page in pages() for one in commands(page) if one.file == "Makefile"}
    ours = [(one, words) for one, words in runs("make") if one.page not in with_own_makefile]
    assert [
        str(one) for one, words in ours if any("=" not in word for word in set(words) - set(targets))
    ] == []
    extras = tomllib.loads(text_of("pyproject.toml"))["project"]["optional-dependencies"]
    for command in everywhere():
        assert all(extra in extras for extra in re.findall(r"'\.\[(\w+)\]'", command.text)), command
        assert all((ROOT / path).exists() for path in SOURCE.findall(command.text)), command


def files(language: str) -> list[Command]:
    return [command for page in pages() for command in commands(page) if command.language == language]


@pytest.mark.smoke
@pytest.mark.parametrize("file", files("toml"), ids=str)
def test_a_node_takes_the_configuration(file: Command, tmp_path: Path) -> None:
    (tmp_path / "ourodb.toml").write_text(file.text, encoding="utf-8")
    settings = load({}, {}, str(tmp_path / "ourodb.toml"))
    for key, value in tomllib.loads(file.text).items():
        assert getattr(settings, key.replace("-", "_")) == value


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("promtool") is None, reason="promtool isn't installed")
@pytest.mark.parametrize("file", files("yaml"), ids=str)
def test_prometheus_takes_the_configuration(file: Command, tmp_path: Path) -> None:
    shutil.copy(ROOT / "docs" / "monitoring" / "alerts.yml", tmp_path)
    (tmp_path / "prometheus.yml").write_text(file.text, encoding="utf-8")
    checked = subprocess.run(
        ["promtool", "check", "config", tmp_path / "prometheus.yml"],
        capture_output=True,
        text=True,
        check=False,
    )
    assert checked.returncode == 0, checked.stdout + checked.stderr


@pytest.mark.smoke
@pytest.mark.parametrize("page", ALL_PAGES)
def test_links_lead_somewhere(page: str) -> None:
    broken = []
    for file, anchor in LINK.findall(prose_of(page)):
        path = ((ROOT / page).parent / file).resolve() if file else ROOT / page
        if not path.exists() or (anchor and anchor not in anchors(path.relative_to(ROOT).as_posix())):
            broken.append(f"{file}#{anchor}")
    assert not broken


def anchors(page: str) -> list[str]:
    """Of its headings, as GitHub makes them."""
    headings = re.findall(r"^#+ (.*)$", prose_of(page), re.MULTILINE)
    return [re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings]


@pytest.mark.smoke
def test_the_table_of_nodetool_has_every_name_that_ouro_answers() -> None:
    named = {one.text for one in quoted("docs/cql/cassandra.md")}
    assert set(INSTEAD) - named == {"restart"}, "restart is the one name that nodetool lacks, too"


@pytest.mark.smoke
def test_the_contents_list_every_page() -> None:
    assert set(pages()) - set(listed_pages()) == {README, CONTENTS}


@pytest.mark.smoke
def test_the_page_of_commands_is_current() -> None:
    page = text_of(commands_page.PAGE)
    assert page == commands_page.text(), "run python -m tests.manual.commands_page"
    assert [
        name for name, one in OURO.commands.items() if not one.hidden and f"- `ouro {name}`" not in page
    ] == []
