"""Servers that Debian lacks, from conda-forge: PostgreSQL 18 and MySQL.

``python -m tests.harness.conda`` installs them as ``ouro install-postgres`` does. Tests that need one are skipped
without it.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from ourodb.postgres.programs import (
    INSTALLED,
    PACKAGE,
    added_packages,
    cache_folder,
    fetch,
    fetch_programs,
)

PACKAGES = {"postgresql": [PACKAGE], "mysql": ["mysql-server=9", "mysql-client=9"]}
EXTENSIONS = ["pgvector", "postgis"]
FOLDER = cache_folder()


def programs(server: str) -> Path:
    """The folder with the programs of "postgresql" or "mysql"."""
    if not (FOLDER / server / INSTALLED).exists():
        pytest.skip(f"needs {PACKAGES[server][0]}: run `python -m tests.harness.conda`")
    return FOLDER / server / "bin"


def need_extension(package: str) -> None:
    if package not in added_packages(FOLDER / "postgresql"):
        pytest.skip(f"needs {package}: run `python -m tests.harness.conda`")


if __name__ == "__main__":
    for name, packages in PACKAGES.items():
        fetch(packages, FOLDER / name)
    fetch_programs(EXTENSIONS)
