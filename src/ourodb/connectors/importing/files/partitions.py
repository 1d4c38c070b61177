"""The columns that Hive, Spark, pandas and DuckDB keep in the names of folders: ``sales/year=2023/data.parquet``."""

from __future__ import annotations

import re
from collections.abc import Iterable
from datetime import date
from pathlib import Path
from typing import Final
from urllib.parse import unquote

_NULL: Final = "__HIVE_DEFAULT_PARTITION__"
_WHOLE: Final = re.compile(r"0|-?[1-9][0-9]{0,17}")


def is_partition(folder: str) -> bool:
    return "=" in folder[1:]


def split(file: Path) -> tuple[Path, dict[str, str | None]]:
    """The folder above a file's partitions, and their values by column."""
    root = file.parent
    values: dict[str, str | None] = {}
    while is_partition(root.name):
        name, _, value = (unquote(one, errors="surrogateescape") for one in root.name.partition("="))
        values = {name: None if value == _NULL else value} | values
        root = root.parent
    return root, values


def type_of(values: Iterable[str | None]) -> str:
    """A type that prints each value as its folder has it."""
    texts = [value for value in values if value is not None]
    if texts and all(map(_WHOLE.fullmatch, texts)):
        return "bigint"
    if texts and set(texts) <= {"true", "false"}:
        return "boolean"
    return "date" if texts and all(map(_is_date, texts)) else "text"


def _is_date(text: str) -> bool:
    try:
        return date.fromisoformat(text).isoformat() == text
    except ValueError:
        return False
