"""A plan as the TOML file that the operator edits.

A column takes one line: ``name = "type"``, or ``name = {type = "...", source = "..."}`` if there is more to say. The
first line holds a checksum of the rest, by which ``is_edited`` tells a plan that may be replaced from one that has the
operator's work in it. Reading names all mistakes at once, each with its table, its key and a remedy.
"""

from __future__ import annotations

import codecs
import re
import textwrap
import tomllib
import zlib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from ourodb.connectors import addresses
from ourodb.connectors.importing.mistakes import Mistake, in_plan, meant, refuse_any
from ourodb.connectors.importing.plan import Column, Plan, Table
from ourodb.connectors.problems import ImportProblem

_HEAD: Final = "# A plan of `ouro import`, proposed as "
_WIDTH: Final = 116
_BARE: Final = re.compile(r"[A-Za-z0-9_-]+")
_CONTROL: Final = re.compile(r"[\x00-\x1f\x7f-\x9f]")
_LISTS: Final = ("source_key", "partition_key", "clustering_key", "indexes", "descending", "static")
_HOW: Final = """\
Edit it as you like. Delete a table's two sections to leave the table out, or a line to leave a column out.
To rename a column, write: new = {type = "text", source = "old"}
Any column may become "text", and any text "blob". The primary key must hold all columns of source_key."""
_KNOWN: Final = "What the source had when this plan was made. The import leaves out only what is listed here."


@dataclass(frozen=True)
class Comments:
    """Lines of the report: for the file's end, for tables by their names, and for columns by both names."""

    end: Sequence[str] = ()
    tables: Mapping[str, Sequence[str]] = field(default_factory=dict)
    columns: Mapping[tuple[str, str], str] = field(default_factory=dict)


def write(path: Path, plan: Plan, comments: Comments) -> None:
    body = "\n".join(_lines(plan, comments)) + "\n"
    unfinished = path.with_name(f".{path.name}.new")
    try:
        unfinished.write_text(f"{_HEAD}{_checksum(body)}.\n{body}", encoding="utf-8")
        unfinished.replace(path)
    except OSError as error:
        raise ImportProblem(f"can't write {path}: {error.strerror}; name another file with --plan") from None
    except UnicodeEncodeError:
        unfinished.unlink()
        raise ImportProblem("a path or a name of the source isn't UTF-8; rename it") from None


def is_edited(path: Path) -> bool:
    head, _, body = text_of(path).partition("\n")
    return head != f"{_HEAD}{_checksum(body)}."


def read(path: str | Path) -> Plan:
    """Raises ImportProblem with all mistakes that show without the source."""
    path = Path(path)
    reader = _Reader()
    plan = reader.plan(_document(path), str(path.absolute().parent))
    refuse_any(path, reader.mistakes or list(in_plan(plan)))
    return plan


def text_of(path: Path) -> str:
    """A text file as editors save it: with or without a byte order mark, and with any line ends."""
    try:
        data = path.read_bytes()
        is_wide = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
        return re.sub(r"\r\n?", "\n", data.decode("utf-16" if is_wide else "utf-8-sig"))
    except OSError as error:
        raise ImportProblem(f"can't read {path}: {error.strerror}") from None
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise ImportProblem(f"{path}, line {line}: this isn't UTF-8; save the file as UTF-8") from None


# Writing


def _checksum(body: str) -> str:
    return f"{zlib.crc32(body.encode()):08x}"


def _lines(plan: Plan, comments: Comments) -> Iterator[str]:
    yield from _commented(_HOW.split("\n"))
    sources = plan.source.split("\n")
    yield f"\nsource = {_string(plan.source) if len(sources) == 1 else _long_array(sources)}"
    yield f"keyspace = {_string(plan.keyspace)}"
    yield f'consistency = "{plan.consistency}"  # "global": leaders and transactions. "eventual": as in Cassandra'
    yield f"replication = {plan.replication}  # replicas of each row; 0 for three, or as many as there are nodes"
    if plan.types:
        yield f"types = {_long_array(plan.types)}"
    if plan.options:
        yield "\n[options]"
        yield from (f"{_key(name)} = {_string(value)}" for name, value in plan.options.items())
    for table in plan.tables:
        yield ""
        yield from _commented(comments.tables.get(table.name, ()))
        yield from _table_lines(table, comments)
    if comments.end:
        yield ""
        yield from _commented(comments.end)
    if plan.known:
        yield f"\n# {_KNOWN}\n[known]"
        yield from (f"{_key(name)} = [{', '.join(map(_string, own))}]" for name, own in plan.known.items())


def _table_lines(table: Table, comments: Comments) -> Iterator[str]:
    yield f"[tables.{_key(table.name)}]"
    yield f"source = {_string(table.source)}"
    if table.append:
        yield "append = true  # the table keeps the rows that it has"
    for key in _LISTS:
        if (names := getattr(table, key)) or key not in ("descending", "static"):
            yield f"{key} = [{', '.join(map(_string, names))}]"
    yield f"\n[tables.{_key(table.name)}.columns]"
    for column in table.columns:
        comment = _CONTROL.sub(" ", comments.columns.get((table.name, column.name), ""))
        yield f"{_key(column.name)} = {_column_value(column)}" + (f"  # {comment}" if comment else "")


def _column_value(column: Column) -> str:
    said = {
        "type": column.type,
        "source": column.source if column.source != column.name else "",
        "holds": column.holds if column.holds != "value" else "",
        "zone": column.zone,
        "encoding": column.encoding,
    }
    pairs = [f"{key} = {_string(value)}" for key, value in said.items() if value]
    return _string(column.type) if len(pairs) == 1 else f"{{{', '.join(pairs)}}}"


def _commented(lines: Sequence[str]) -> Iterator[str]:
    for line in lines:
        line = _CONTROL.sub(" ", line)
        margin = " " * (len(line) - len(line.lstrip()) + 2)
        pieces = textwrap.wrap(
            line, _WIDTH, subsequent_indent=margin, break_long_words=False, break_on_hyphens=False
        )
        yield from (f"# {piece}".rstrip() for piece in pieces or [""])


def _key(name: str) -> str:
    return name if _BARE.fullmatch(name) else _string(name)


def _string(text: str) -> str:
    text = text.replace("\\", "\\\\").replace('"', '\\"').replace("\t", "\\t")
    return '"' + _CONTROL.sub(lambda found: f"\\u{ord(found[0]):04x}", text) + '"'


def _long_array(texts: Sequence[str]) -> str:
    return "[\n" + "".join(f"    {_string(text)},\n" for text in texts) + "]"


# Reading


def _document(path: Path) -> dict[str, Any]:
    text = text_of(path)
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        found = re.fullmatch(r"(.*) \(at line (\d+), column \d+\)", str(error), re.DOTALL)
        lines = text.split("\n")
        reason, number = (found[1], int(found[2])) if found else (str(error), len(text.rstrip().split("\n")))
        heading = next((line.strip() + " " for line in reversed(lines[:number]) if line.startswith("[")), "")
        # The line itself isn't shown: it may be an address with a password.
        raise ImportProblem(
            f"{path}, line {number}: {heading}{reason[:1].lower()}{reason[1:]}; {_remedy(reason, lines[number - 1])}"
        ) from None


def _remedy(reason: str, line: str) -> str:
    if re.search("[\u201c\u201d\u201e\u2018\u2019]", line.partition("#")[0]):
        return 'write straight quotes, ", instead of curly ones'
    if "overwrite" in reason or "twice" in reason or "Duplicate" in reason:
        return "this name is there already: delete or rename one of the two"
    if "\\" in line:
        return "write a backslash twice"
    return 'a line reads key = "text" or key = ["one", "two"], and a name with special characters stands in quotes'


class _Reader:
    """Takes what it can of a document, and notes the mistakes of its shape."""

    def __init__(self) -> None:
        self.mistakes: list[Mistake] = []

    def plan(self, document: dict[str, Any], folder: str) -> Plan:
        self._know(document, "", Plan.__struct_fields__, needed=("source", "keyspace"))
        consistency = self._text(document, "", "consistency", "global").lower()
        if consistency not in ("global", "eventual"):
            self._note("", "consistency", 'write "global" or "eventual"')
        replication = str(document.get("replication", 0))
        if not re.fullmatch("[0-9]{1,3}", replication):
            self._note("", "replication", "write a number of replicas, such as 3")
            replication = "0"
        tables = self._section(document, "", "tables")
        known = self._section(document, "", "known")
        return Plan(
            source=self._source(document, folder),
            keyspace=self._text(document, "", "keyspace"),
            tables=tuple(self._table(name, self._section(tables, "tables", name)) for name in tables),
            consistency="eventual" if consistency == "eventual" else "global",
            replication=int(replication),
            options=self._options(self._section(document, "", "options")),
            types=self._texts(document, "", "types"),
            known={name: self._texts(known, "known", name) for name in known},
        )

    def _source(self, document: dict[str, Any], folder: str) -> str:
        if "source" not in document:
            return ""
        try:
            address = addresses.parse("\n".join(self._texts(document, "", "source")), folder=folder)
        except ImportProblem as problem:
            self._note("", "source", str(problem))
            return ""
        if address.password:
            self._note("", "source", "a plan holds no password; put it into OURO_SOURCE_PASSWORD instead")
        return address.text

    def _options(self, section: dict[str, Any]) -> dict[str, str]:
        for name, value in section.items():
            if isinstance(value, (list, dict)):
                self._note("options", name, "write one value in quotes")
        return {
            name: str(value).lower() if isinstance(value, bool) else str(value)
            for name, value in section.items()
        }

    def _table(self, name: str, section: dict[str, Any]) -> Table:
        where = f"tables.{name}"
        if set(section) == {"columns"}:
            self._note(
                f"{where}.columns", "", f"there is no [{where}]; rename or delete both sections of a table"
            )
        else:
            known = [key for key in Table.__struct_fields__ if key != "name"]
            self._know(section, where, known, needed=("source_key", "partition_key", "columns"))
        columns = self._section(section, where, "columns")
        if not isinstance(section.get("append", False), bool):
            self._note(where, "append", "write true or false, without quotes")
        return Table(
            name=name,
            source=self._text(section, where, "source", name),
            columns=tuple(self._column(f"{where}.columns", key, said) for key, said in columns.items()),
            append=section.get("append") is True,
            **{key: self._texts(section, where, key) for key in _LISTS},
        )

    def _column(self, where: str, name: str, said: Any) -> Column:
        if isinstance(said, str):
            return Column(name, said, name)
        if not isinstance(said, dict):
            is_misplaced = name in _LISTS or name in Plan.__struct_fields__
            self._note(
                where, name, "move this line up, out of the columns" if is_misplaced else 'write a "type"'
            )
            return Column(name, "", name)
        where = f"{where}.{name}"
        self._know(said, where, [key for key in Column.__struct_fields__ if key != "name"], needed=("type",))
        holds = self._text(said, where, "holds", "value")
        if holds not in ("value", "microseconds"):
            self._note(where, "holds", 'write "microseconds", or leave it out')
        return Column(
            name,
            self._text(said, where, "type"),
            self._text(said, where, "source", name),
            "microseconds" if holds == "microseconds" else "value",
            self._text(said, where, "zone"),
            self._text(said, where, "encoding"),
        )

    def _know(self, section: dict[str, Any], where: str, known: Sequence[str], needed: Sequence[str]) -> None:
        for key in section:
            if key not in known:
                self._note(where, key, f"there is no such key; {meant(key, known)}")
        for key in needed:
            if key not in section:
                self._note(where, key, "it is missing; put it back")

    def _section(self, section: dict[str, Any], where: str, key: str) -> dict[str, Any]:
        value = section.get(key, {})
        if isinstance(value, dict):
            return value
        self._note(
            where, key, f"this is a section; write [{where}{'.' if where else ''}{key}] on a line of its own"
        )
        return {}

    def _text(self, section: dict[str, Any], where: str, key: str, default: str = "") -> str:
        value = section.get(key, default)
        if isinstance(value, str):
            return value
        self._note(where, key, "write one text in quotes")
        return default

    def _texts(self, section: dict[str, Any], where: str, key: str) -> tuple[str, ...]:
        value = section.get(key, [])
        values = value if isinstance(value, list) else [value]
        if all(isinstance(one, str) for one in values):
            return tuple(values)
        self._note(where, key, 'write a list such as ["one", "two"]')
        return ()

    def _note(self, where: str, key: str, text: str) -> None:
        self.mistakes.append(Mistake(where, key, text))
