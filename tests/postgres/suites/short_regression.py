"""The regression scripts with short tables, for nodes whose tiny bounds make a request of almost every row.

Both servers get the same shortened scripts and data, so PostgreSQL still gives the right answers.
"""

from __future__ import annotations

import re
import shutil
from functools import partial
from pathlib import Path

from tests.postgres.packages import cached, digest
from tests.postgres.suites import regression

ROWS_MAX = 100
SERIES_MAX = 25
SERIES = rb"(?i)(generate_series ?\( ?(-?\d[\d_]*)(?:::\w+)? ?, ?)(\d[\d_]*)(?=(?:::\w+)? ?\))"


def _short_series(found: re.Match[bytes]) -> bytes:
    return b"%b%d" % (found[1], min(int(found[3]), int(found[2]) + SERIES_MAX))


def _shorten(folder: Path) -> None:
    for part in ("data", "sql"):
        shutil.copytree(regression.originals() / part, folder / part)
    for path in folder.glob("data/*"):
        path.write_bytes(b"".join(path.read_bytes().splitlines(keepends=True)[:ROWS_MAX]))
    for path in folder.glob("sql/*.sql"):
        path.write_bytes(re.sub(SERIES, _short_series, path.read_bytes()))


def shortened() -> Path:
    return cached(
        f"short-regress-{digest(str(regression.originals()), ROWS_MAX, SERIES_MAX, str(SERIES))}", _shorten
    )


run = partial(regression.run, files=shortened)
baseline = partial(regression.baseline, files=shortened)
judge = partial(regression.judge, files=shortened)
