"""Servers that Debian lacks, from conda-forge: PostgreSQL 18 and MySQL.

``python -m tests.harness.conda`` installs them as ``ouro install-postgres`` does. Tests that need one are skipped
without it.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from ourodb.server.postgres.programs import INSTALLED, PACKAGE, cache_folder, fetch

PACKAGES = {"postgresql": [PACKAGE], "mysql": ["mysql-server=9", "mysql-client=9"]}
FOLDER = cache_folder()


def programs(server: str) -> Path:
    """The folder with the programs of "postgresql" or "mysql"."""
    if not (FOLDER / server / INSTALLED).exists():
        pytest.skip(f"needs {PACKAGES[server][0]}: run `python -m tests.harness.conda`")
    return FOLDER / server / "bin"


if __name__ == "__main__":
    for name, packages in PACKAGES.items():
        fetch(packages, FOLDER / name)
