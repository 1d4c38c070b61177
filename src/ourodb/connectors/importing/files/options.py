"""The options that say how files are read, and what the survey adds to them.

An option is ``NAME``, ``TABLE.NAME``, ``COLUMN.NAME`` or ``TABLE.COLUMN.NAME``; the narrowest one counts.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Container, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final

from ourodb.connectors.problems import ImportProblem

TypeLookup = Callable[[str], str]
"""The type that a column has in the cluster, or ""."""

_SURVEYED: Final = (
    *("tinyint", "smallint", "int", "bigint", "varint", "counter", "decimal", "float", "double"),
    *("date", "timestamp", "time", "boolean", "uuid", "timeuuid"),
)
"""Types that have spellings, or words for null, which the survey has to find."""
_LINE: Final = (r"[0-9]{1,18}", "the number of a line")
_SWITCH: Final = ("true|false", "true or false")
_ANY: Final = (".*", "")
_VALUES: Final = {
    "format": ("csv|json", "csv or json"),
    "checksum": _ANY,
    "skip": _SWITCH,
    "exported": _SWITCH,
    "user_types": _ANY,
    "into": _ANY,
    "partitions": _SWITCH,
    "files": _ANY,
    "columns": _ANY,
    "name": _ANY,
    "mapping": _ANY,
    "row_base": (r"[0-9]{1,18}", "a number"),
    "encoding": _ANY,
    "separator": (r'[^\r\n"]|tab|space|none', "one character, tab, space or none"),
    "quote": ("double|single|none", "double, single or none"),
    "escape": ("doubled|backslash", "doubled or backslash"),
    "written_by": ("sql|cqlsh|other", "postgresql, mysql, cqlsh or other"),
    "null_mark": ("none|unquoted|backslash|word", "none, unquoted, backslash or word"),
    "line_end": ("any|lf|crlf", "any, lf or crlf"),
    "formulas": ("read|keep", "read or keep"),
    "blank_rows": ("skip|keep", "skip or keep"),
    "merged": ("all|labels|none", "all, labels or none"),
    "trim": _SWITCH,
    "header_line": _LINE,
    "first_line": _LINE,
    "last_line": _LINE,
    "short_rows": ("reject|fill", "reject or fill"),
    "records": _ANY,
    "type": ("text", "text; other types are set in the plan"),
    "nulls": _ANY,
    "bytes": ("prefixed|hex|base64|text", "prefixed, hex, base64 or text"),
    "decimal": ("point|comma", "point or comma"),
    "unit": _ANY,
    "percent": ("fraction|points", "fraction or points"),
    "date_order": ("dmy|mdy|ymd", "dmy, mdy or ymd"),
    "epoch": ("1900|1904|seconds|milliseconds", "1900, 1904, seconds or milliseconds"),
    "errors": ("null", "null"),
    "long_decimals": ("double", "double"),
    "keyless": ("append", "append"),
    "first_year": ("[0-9]{4}", "a year such as 1950"),
}
_YES_AND_NO: Final = {"yes": "true", "on": "true", "1": "true", "no": "false", "off": "false", "0": "false"}
_SYNONYMS: Final = {
    "separator": {"\t": "tab", "\\t": "tab", " ": "space", "comma": ",", "semicolon": ";", "pipe": "|"},
    "quote": {'"': "double", "'": "single", "": "none"},
    "escape": {'"': "doubled", "\\": "backslash"},
    "decimal": {".": "point", "dot": "point", ",": "comma"},
    "written_by": dict.fromkeys(("postgresql", "postgres", "mysql", "mariadb"), "sql"),
    "null_mark": {"\\n": "backslash", "null": "word"},
    "header_line": {"none": "0"},
    "last_line": {"none": "0"},
    "skip": _YES_AND_NO,
    "exported": _YES_AND_NO,
    "partitions": _YES_AND_NO,
    "trim": _YES_AND_NO,
}


def checked(given: Mapping[str, str]) -> dict[str, str]:
    """Return the options in their one spelling."""
    values = {}
    for key, value in given.items():
        scope, dot, name = key.rpartition(".")
        name = name.strip().lower().replace("-", "_")
        if name not in _VALUES:
            raise ImportProblem(f"files have no option {name!r}; they have {', '.join(_VALUES)}")
        pattern, expected = _VALUES[name]
        if expected:
            value = value.strip().lower() if len(value) > 1 else value
            value = _SYNONYMS.get(name, {}).get(value, value)
            if not re.fullmatch(pattern, value):
                raise ImportProblem(f"the option {key} is {given[key]!r}; it has to be {expected}")
        if name in ("epoch", "name") and not scope:
            raise ImportProblem(f"the option {name} is for one column; write COLUMN.{name}")
        values[scope + dot + name] = value
    return values


@dataclass
class Options:
    """The options as one table sees them.

    Attributes:
        values: of all tables, which share them.
        label: what messages call the table's file.
        is_alone: the source has no other table, so names need no prefix.
        tables: the names of all tables.
        guesses: the notes on what nothing in the file proves, and a wrong choice would spoil without an error.
        needs_key: the survey has to propose a key.
    """

    values: dict[str, str]
    table: str
    label: str
    is_alone: bool = True
    notes: list[str] = field(default_factory=list)
    guesses: list[str] = field(default_factory=list)
    tables: Container[str] = ()
    type_in_table: TypeLookup = field(default=lambda _: "")
    needs_key: bool = True

    def get(self, name: str, column: str = "") -> str | None:
        keys = [f"{self.table}.{column}.{name}", f"{column}.{name}"] if column else []
        if "." in column and column.rpartition(".")[0] in self.tables:
            keys.pop()  # It is the key of a column in that table.
        for key in (*keys, f"{self.table}.{name}", name):
            if key in self.values:
                return self.values[key]
        if name == "type" and self.type_in_table(column) not in ("", *_SURVEYED):
            return "text"
        return None

    def may_stay_text(self, column: str) -> bool:
        """False if a table that exists gives the column another type."""
        return self.type_in_table(column) in ("", "text", "ascii")

    @property
    def is_planned(self) -> bool:
        """The options come from a plan, so a missing one has its default."""
        return self.get("checksum") is not None

    @property
    def marks_nulls(self) -> bool:
        """The file tells null from the empty text, and its reader gives ``MISSING`` for null."""
        return self.get("null_mark") not in (None, "none")

    def of_file(self) -> tuple[str | None, ...]:
        """All options but those of single columns."""
        return tuple(self.get(name) for name in _VALUES)

    def key(self, name: str, column: str = "") -> str:
        """A column that is called like its table keeps the prefix, or its options would hold for other columns."""
        is_bare = self.is_alone and not f"{column}.".startswith(f"{self.table}.")
        return ".".join(part for part in ("" if is_bare else self.table, column, name) if part)

    def found(self, name: str, value: object, column: str = "") -> str:
        """Record a finding unless the operator has set the option. Return what counts."""
        given = self.get(name, column)
        return self.values.setdefault(self.key(name, column), str(value)) if given is None else given

    def flag(self, name: str, value: object, column: str = "") -> str:
        """The option as one types it."""
        setting = f"{self.key(name, column)}={value}"
        if not re.fullmatch(r"[\w.,=-]+", setting):
            setting = "'" + setting.replace("'", "'\\''") + "'"
        return f"--option {setting}"

    def note(self, text: str) -> None:
        self.notes.append(f"{self.label}: {text}")

    def guess(self, text: str) -> None:
        self.guesses.append(f"{self.label}: {text}")

    def accept_loss(self, name: str, value: str, text: str) -> None:
        """Raise, unless the operator has chosen this option, by which the file's values change as the text says."""
        if self.get(name) is None and not self.is_planned:
            raise self.problem(f"{text}, or add {self.flag(name, value)}")

    def problem(self, text: str) -> ImportProblem:
        return ImportProblem(f"{self.label}: {text}")


def refuse_strays(keys: Iterable[str], columns: Mapping[str, Iterable[str]]) -> None:
    """Raise if an option's prefix is neither a table nor a column: it would do nothing."""
    scopes = {"", *columns}
    for table, names in columns.items():
        scopes.update(scope for name in names for scope in (name, f"{table}.{name}"))
    for key in keys:
        if key.rpartition(".")[0] not in scopes:
            known = "; ".join(f"{table} ({', '.join(names)})" for table, names in columns.items())
            raise ImportProblem(f"the option {key} names no table or column; there are {known}")


def shown(text: str) -> str:
    """A value for a message."""
    return repr(text if len(text) <= 60 else text[:57] + "...")
