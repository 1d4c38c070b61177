"""Seeded tables, written by real programs with and without a header, arrive equal or are refused with the cause.

Were these to fail, an export would arrive with other values or other rows than its source had. The drawn table is the
judge. A table has only what its file can tell: no empty text if the writer spells null so, and words for null only
beside a column of numbers that shows the writer's null.
"""

from __future__ import annotations

import csv
import itertools
import math
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from pathlib import Path
from random import Random
from typing import Any
from uuid import UUID

import pytest
from tests.connectors.exporting.exports import Keyspace
from tests.harness.files import read
from tests.harness.nodes import NodeProcess
from tests.harness.postgres import Postgres, postgres  # noqa: F401
from tests.harness.run import IS_FULL

from ourodb.base import limits
from ourodb.connectors.problems import ImportProblem

pytestmark = pytest.mark.soak(also=True)

START = datetime(1960, 1, 1, tzinfo=UTC)
TEXTS = {
    "name": [
        "Ann",
        "Zoë",
        "東京",
        "O'Neil",
        "Total",
        "Average",
        "The end of the road",
        "Note: late",
        "# 5",
        "---",
    ],
    "remark": [
        "a,b",
        "c; d",
        "e|f",
        '"quoted"',
        '5" disk',
        "'single'",
        "two\nlines",
        "x\ty",
        "cr\r\nlf",
        " in",
        "out ",
    ],
    "folder": ["C:\\new", "C:\\temp\\", "\\\\host\\share", 'say \\"no\\"', "/tmp"],
    "country": ["NA", "NO", "DE", "None", "-", "n/a", "nan"],
    "zip": ["01067", "10115", "00501"],
    "dial": ["+44", "+1", "+353"],
    "length": ["3:45", "9:07", "0:59"],
    "parcel": ["4711-3-12", "5230-10-2"],
    "kind": ["T", "N"],
    "version": ["1.2.10", "2024.1.2", "10.0.0.1"],
}
KINDS: dict[str, tuple[str, Callable[[Random], Any]]] = {
    "quantity": ("bigint", lambda chance: chance.randrange(-5, 3_000)),
    "serial": ("bigint", lambda chance: chance.randrange(-(2**63), 2**63)),
    "price": ("decimal", lambda chance: Decimal(chance.randrange(10**6)).scaleb(-2)),
    "latitude": ("decimal", lambda chance: Decimal(chance.randrange(-90_000, 90_000)).scaleb(-3)),
    "balance": ("decimal", lambda chance: Decimal(chance.randrange(10**27)).scaleb(-9)),
    "ratio": ("double", lambda chance: chance.uniform(-1, 1) * 10.0 ** chance.randint(-20, 20)),
    "paid": ("boolean", lambda chance: chance.random() < 0.5),
    "day": ("date", lambda chance: START.date() + timedelta(chance.randrange(40_000))),
    "seen": ("timestamp", lambda chance: START + timedelta(milliseconds=chance.randrange(3 * 10**12))),
    "opens": ("time", lambda chance: (START + timedelta(seconds=chance.randrange(86_400))).time()),
    "ticket": ("uuid", lambda chance: UUID(int=chance.getrandbits(128))),
    **{name: ("text", lambda chance, texts=texts: chance.choice(texts)) for name, texts in TEXTS.items()},
}
BESIDE_NULLS = {"stock": "bigint", "word": "text", "bound": "double"}


@dataclass
class Table:
    types: dict[str, str]
    rows: list[tuple[Any, ...]]


Writer = Callable[[Table, Path, bool], None]
"""Takes the table, the file, and whether it gets a header."""


def drawn(seed: int, *, has_empty_text: bool) -> Table:
    chance = Random(seed)
    count = limits.FILE_BATCH_ROWS_MAX + 5 if seed % 50 == 49 else chance.choice([1, 2, 3, 8, 40])
    types = {"id": "bigint"} if chance.random() < 0.6 else {}
    columns: list[list[Any]] = [list(range(1, count + 1))] if types else []
    for name in chance.sample(list(KINDS), chance.randint(1, 6)):
        types[name], draw = KINDS[name]
        nulls = chance.choice([0, 0, 0.3])
        columns.append([None if chance.random() < nulls else draw(chance) for _ in range(count)])
    if count > 2 and chance.random() < 0.3:
        words = ["NULL", "\\N", "Ann", None, *[""] * has_empty_text]
        types |= BESIDE_NULLS
        columns.append([*range(count - 1), None])
        columns.append([chance.choice(words) for _ in range(count)])
        columns.append([0.5, *(chance.choice([2.25, math.inf, -math.inf]) for _ in range(count - 1))])
    return Table(types, list(zip(*columns, strict=True)))


def is_equal(arrived: Any, value: Any) -> bool:
    """A file has no types, so the text 10115 may arrive as a number, and a lone t as text."""
    if arrived is None or value is None:
        return arrived is value
    if isinstance(value, str):
        return str(arrived) == value
    if isinstance(value, bool):
        return arrived is value or arrived == "ft"[value]
    if isinstance(value, float):
        return not isinstance(arrived, str) and float(arrived) == value
    return bool(arrived == value)


def unknowable(table: Table, *, has_header: bool) -> dict[str, str]:
    """The options for files whose bytes another table, written in a usual way, has too."""
    options = {}
    if not has_header and all(value is None or isinstance(value, str) for value in table.rows[0]):
        options["header_line"] = "0"
    if any(all(value in (None, "") for value in row) for row in table.rows):
        options["blank_rows"] = "keep"
    texts = {value for row in table.rows for value in row if isinstance(value, str)}
    if {text for text in texts if any(map(str.isalpha, text))} == {"'single'"}:
        options["quote"] = "double"
    return options


def without_null_edges(table: Table) -> Table:
    """Without a name, an outer column of nulls looks like a separator that begins or ends each line."""
    used = [index for index in range(len(table.types)) if any(row[index] is not None for row in table.rows)]
    kept = slice(used[0], used[-1] + 1)
    return Table(dict(list(table.types.items())[kept]), [row[kept] for row in table.rows])


def difference(table: Table, path: Path, *, has_header: bool) -> str:
    found = read(path, options=unknowable(table, has_header=has_header))
    if found.rejected:  # The import names the row, and fails.
        raise ImportProblem(found.rejected[0].reason)
    if not has_header and len(found.types) < len(table.types):
        table = without_null_edges(table)
    if len(found.rows) != len(table.rows) or len(found.types) != len(table.types):
        return f"{len(found.rows)} of {len(table.rows)} rows, {list(found.types)}"
    if has_header and list(found.types) != list(table.types):
        return f"columns {list(found.types)}"
    for arrived, row in zip(found.rows, table.rows, strict=True):
        for one, value in zip(arrived, row, strict=True):
            if not is_equal(one, value):
                return f"{one!r} for {value!r}"
    return ""


def seeds_from(first: int, count: int, *, usual: int = 25) -> range:
    """``make soak`` tries them all, other runs the first few."""
    return range(first, first + (count if IS_FULL else usual))


def check(write: Writer, path: Path, seeds: range, *, has_empty_text: bool = False) -> None:
    different, refused = [], []
    for seed in seeds:
        table = drawn(seed, has_empty_text=has_empty_text)
        for has_header in (True, False):
            write(table, path, has_header)
            case = f"seed {seed}, {path.read_bytes()[:90]!r}"
            try:
                if found := difference(table, path, has_header=has_header):
                    different.append(f"{case}: {found}")
            except ImportProblem as problem:
                refused.append(f"{case}: {problem}")
    assert not different, "\n".join(different)
    assert all("--option" in one or "it is empty" in one for one in refused), "\n".join(refused)
    # Between tabs, 51.125 and \n each have two readings.
    assert len(refused) <= 0.07 * 2 * len(seeds), "\n".join(refused)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("dialect", "seeds"),
    [
        ("excel", seeds_from(0, 200, usual=50)),
        pytest.param("unix", seeds_from(200, 100), marks=pytest.mark.slow),
        pytest.param("excel-tab", seeds_from(300, 100), marks=pytest.mark.slow),
    ],
)
def test_pythons_csv(path: Path, dialect: str, seeds: range) -> None:
    def write(table: Table, path: Path, has_header: bool) -> None:
        with path.open("w", newline="", encoding="utf-8") as file:
            csv.writer(file, dialect).writerows([list(table.types)] * has_header + table.rows)

    check(write, path, seeds)


@pytest.mark.slow
def test_pandas(path: Path) -> None:
    import pandas as pd

    def write(table: Table, path: Path, has_header: bool) -> None:
        dtypes = {
            "bigint": "Int64",
            "double": "float64",
            "boolean": "boolean",
            "timestamp": "datetime64[ms, UTC]",
        }
        frame = pd.DataFrame(table.rows, columns=list(table.types), dtype=object)
        frame = frame.astype({name: dtypes.get(kind, object) for name, kind in table.types.items()})
        frame.to_csv(path, index=False, header=has_header)

    check(write, path, seeds_from(400, 100))


@pytest.mark.slow
@pytest.mark.parametrize("form", ["text", "csv"])
def test_postgresqls_copy(path: Path, postgres: Postgres, form: str) -> None:  # noqa: F811
    from psycopg2.extras import execute_values

    def write(table: Table, path: Path, has_header: bool) -> None:
        names = {"double": "float8", "timestamp": "timestamptz"}
        columns = ", ".join(f'"{name}" {names.get(kind, kind)}' for name, kind in table.types.items())
        cursor.execute(f"CREATE TEMPORARY TABLE drawn ({columns})")
        rows = [[None if value is None else str(value) for value in row] for row in table.rows]
        execute_values(cursor, "INSERT INTO drawn VALUES %s", rows)
        with path.open("wb") as file:
            cursor.copy_expert(f"COPY drawn TO STDOUT (FORMAT {form}, HEADER {has_header})", file)
        cursor.execute("DROP TABLE drawn")

    with closing(postgres.connect()) as connection, connection.cursor() as cursor:
        check(write, path, seeds_from(500, 100), has_empty_text=True)


@pytest.mark.slow
def test_ouro_export(path: Path, node: NodeProcess) -> None:
    keyspace = Keyspace(node, "")
    types = {"id": "bigint", **{name: kind for name, (kind, _) in KINDS.items()}, **BESIDE_NULLS}
    columns = ", ".join(f"{name} {kind}" for name, kind in types.items())
    keyspace.cql(f"CREATE TABLE ks.drawn (file int, line int, {columns}, PRIMARY KEY (file, line))")
    files = itertools.count()

    def literal(value: Any) -> str:
        if isinstance(value, datetime):
            value = value.isoformat(timespec="milliseconds")
        if isinstance(value, str | date | time):
            return "'" + str(value).replace("'", "''") + "'"
        return "null" if value is None else str(value).replace("inf", "Infinity")

    def write(table: Table, path: Path, has_header: bool) -> None:
        file, names = next(files), ", ".join(table.types)
        rows = [", ".join(map(literal, (file, line, *row))) for line, row in enumerate(table.rows)]
        keyspace.cql(*(f"INSERT INTO ks.drawn (file, line, {names}) VALUES ({row})" for row in rows))
        path.unlink(missing_ok=True)
        query = f"SELECT {names} FROM ks.drawn WHERE file = {file}"
        assert keyspace.ouro("export", query, path, *([] if has_header else ["--no-header"])) == 0
        Path(f"{path}.schema").unlink()  # It would tell the types.

    check(write, path, seeds_from(600, 40, usual=15), has_empty_text=True)
