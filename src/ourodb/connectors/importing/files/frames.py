"""The shapes in which pandas' ``to_json`` writes a table as one object: ``columns``, ``index`` and ``split``."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

ORIENTS: Final = ("columns", "index", "split")


def orients_of(frame: Any) -> list[str]:
    """The shapes that a value has. The labels of rows are whole numbers unless the table had an index of its own."""
    if _is_split(frame):
        return ["split"]
    if not _is_nested(frame):
        return []
    first = next(iter(frame.values()))
    if not first or any(inner.keys() != first.keys() for inner in frame.values()):
        return []
    if all(map(str.isdigit, first)):
        return ["columns"]
    if all(map(str.isdigit, frame)):
        return ["index"]
    return ["columns", "index"] if len(frame) > 1 and len(first) > 1 else []


def rows_of(frame: Any, orient: str) -> Iterator[dict[str, Any]] | None:
    """None if the value has another shape. Labels become a column unless they count the rows from 0."""
    if not (_is_split(frame) if orient == "split" else _is_nested(frame)):
        return None
    if orient == "split":
        names = list(map(str, frame["columns"]))
        labels = frame.get("index", range(len(frame["data"])))
        rows = (dict(zip(names, row, strict=True)) for row in frame["data"])
    else:
        inner = list(dict.fromkeys(key for members in frame.values() for key in members))
        names, labels = (list(frame), inner) if orient == "columns" else (inner, list(frame))
        rows = (
            {name: frame[name].get(label) for name in names} if orient == "columns" else frame[label]
            for label in labels
        )
    if all(str(label) == str(position) for position, label in enumerate(labels)):
        return rows
    index = "index"
    while index in names:
        index += "_"
    return ({index: label, **row} for label, row in zip(labels, rows, strict=True))


def _is_nested(frame: Any) -> bool:
    return isinstance(frame, dict) and bool(frame) and all(isinstance(one, dict) for one in frame.values())


def _is_split(frame: Any) -> bool:
    if not isinstance(frame, dict) or frame.keys() - {"index"} != {"columns", "data"}:
        return False
    if not all(isinstance(one, list) for one in frame.values()):
        return False
    names, data = frame["columns"], frame["data"]
    return (
        len({str(name) for name in names if not isinstance(name, dict)}) == len(names)
        and ("index" not in frame or len(frame["index"]) == len(data))
        and all(isinstance(row, list) and len(row) == len(names) for row in data)
    )
