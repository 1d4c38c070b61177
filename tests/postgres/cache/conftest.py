"""Builds driver.c, with all mistakes in it. A run makes only the one that it names."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest
from tests.postgres.builds import ASSERTIONS, SANITIZERS
from tests.postgres.cache.mistakes import MISTAKES
from tests.postgres.differential.mistakes import plant

from ourodb.postgres import library

FLAGS = (
    f"-O0 {ASSERTIONS} {SANITIZERS} -fno-sanitize-recover=all -DOURODB_TINY_BOUNDS"
    " -ffunction-sections -Wl,--gc-sections"
)


@pytest.fixture(scope="session")
def cache_driver(postgres_programs: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = plant(tmp_path_factory.mktemp("cache"), MISTAKES)
    headers = [f"-idirafter{each}" for each in library.header_folders(postgres_programs)]
    source, driver = Path(__file__).with_name("driver.c"), folder / "driver"
    (folder / "xlocale.h").touch()
    subprocess.run(
        ["cc", *library.FLAGS, *FLAGS.split(), f"-I{folder}", *headers, source, "-o", driver], check=True
    )
    return driver
