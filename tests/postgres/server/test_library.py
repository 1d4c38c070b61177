"""The build of the extension, on two tiny sources. If this fails, a node loads a library of other sources."""

from __future__ import annotations

import ctypes
from pathlib import Path

import pytest

from ourodb.errors import ConfigurationProblem
from ourodb.postgres.library import build

pytestmark = pytest.mark.slow


def test_only_what_has_changed_is_built_again(tmp_path: Path) -> None:
    sources, headers, cache = tmp_path / "sources", tmp_path / "include", tmp_path / "cache"
    sources.mkdir()
    headers.mkdir()
    (headers / "pg_config.h").write_text("#define THEIRS 100")
    (sources / "own.h").write_text("#include <pg_config.h>\n#define OURS 10\nint one(void);")
    (sources / "inner").mkdir()
    (sources / "inner/between.h").write_text('#pragma once\n#include "between.h"\n#include "../own.h"')
    (sources / "sum.c").write_text(
        '#include "inner/between.h"\nint sum(void) { return THEIRS + OURS + one(); }'
    )
    (sources / "one.c").write_text("int one(void) { return 1; }")

    def sum_and_objects(changed: str, digit: str) -> tuple[int, int]:
        (sources / changed).write_text((sources / changed).read_text().replace("1", digit))
        library = build(["cc", "-fPIC"], [headers], cache, sources)
        return ctypes.CDLL(str(library)).sum(), len(list(cache.glob("*.o")))

    assert sum_and_objects("one.c", "1") == sum_and_objects("own.h", "1") == (111, 2)
    assert sum_and_objects("one.c", "2") == (112, 3)
    assert sum_and_objects("own.h", "3") == (132, 4)
    assert sum_and_objects("../include/pg_config.h", "4") == (432, 6)
    (sources / "one.c").write_text("#error a wrong source")
    with pytest.raises(ConfigurationProblem, match="a wrong source"):
        sum_and_objects("one.c", "1")
