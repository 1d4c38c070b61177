"""Servers that Debian lacks, from conda-forge: PostgreSQL 18 and MySQL.

``python -m tests.harness.conda`` has micromamba install them. Tests that need one are skipped without it.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

import pytest

PACKAGES = {"postgresql": ["postgresql=18"], "mysql": ["mysql-server=9", "mysql-client=9"]}
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
# Root starts PostgreSQL as another user, who can't enter root's home.
FOLDER = (Path("/var/cache") if os.access("/var/cache", os.W_OK) else CACHE) / "ourodb"
INSTALLED = ".installed"


def programs(server: str) -> Path:
    """The folder with the programs of "postgresql" or "mysql"."""
    if not (FOLDER / server / INSTALLED).exists():
        pytest.skip(f"needs {PACKAGES[server][0]}: run `python -m tests.harness.conda`")
    return FOLDER / server / "bin"


def install() -> None:
    for server, packages in PACKAGES.items():
        prefix = FOLDER / server
        if (prefix / INSTALLED).exists():
            continue
        if shutil.which("micromamba") is None:
            raise SystemExit(f"{packages[0]} comes from conda-forge: install micromamba first")
        options = ["--yes", "--quiet", "--channel", "conda-forge", "--prefix", str(prefix)]
        subprocess.run(["micromamba", "create", *options, *packages], check=True)
        (prefix / INSTALLED).touch()


if __name__ == "__main__":
    install()
