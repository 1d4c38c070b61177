"""How ``ouro tables`` and ``ouro ranges`` write of PostgreSQL's tables and indexes."""

import re
from collections.abc import Mapping
from typing import Any


def full_name(relation: Mapping[str, Any]) -> str:
    return ".".join(quoted(relation[part]) for part in ("database", "schema", "name"))


def quoted(name: str) -> str:
    """As in SQL, with escapes for the characters that a terminal would obey."""
    if re.fullmatch(r"[a-z_][a-z0-9_]*", name):
        return name
    return '"' + printable(name).replace('"', '""') + '"'


def printable(text: str) -> str:
    return "".join(each if each.isprintable() else ascii(each)[1:-1] for each in text)


def parts_of_name(text: str) -> list[str]:
    """Cut a name at the dots outside its quotes, and take the quotes off."""
    return [inner.replace('""', '"') or bare for inner, bare in re.findall(r'"((?:[^"]|"")+)"|([^.]+)', text)]


def warnings_of(report: Mapping[str, Any]) -> list[str]:
    problem = report.get("relations_problem")
    return [f"PostgreSQL's tables may be missing or outdated here: {problem}"] if problem else []
