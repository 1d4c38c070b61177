"""Finds the programs of PostgreSQL, or fetches conda-forge's build of them."""

from __future__ import annotations

import asyncio
import fcntl
import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from ourodb.config import expanded
from ourodb.errors import ConfigurationProblem

MAJOR: Final = 18
PACKAGE: Final = f"postgresql={MAJOR}"
MACHINE_CACHE: Final = Path("/var/cache/ourodb")
SYSTEM_FOLDERS: Final = (f"/usr/lib/postgresql/{MAJOR}/bin", f"/usr/pgsql-{MAJOR}/bin")
"""Debian and Red Hat keep the server off the PATH."""
INSTALLED: Final = ".installed"
"""Marks a folder that was fetched to the end."""
HOW_TO_FETCH: Final = "`ouro install-postgres` fetches conda-forge's build"
HOW_TO_GET_EXTRA: Final = "pip install '.[postgres]' in OuroDB's folder"


def cache_folder() -> Path:
    """Where this user keeps what is fetched and built. Root's server runs as a user who can't enter root's home."""
    if os.access(MACHINE_CACHE.parent, os.W_OK):
        return MACHINE_CACHE
    return expanded(os.environ.get("XDG_CACHE_HOME") or "~/.cache") / "ourodb"


def find_programs(named: str = "") -> Path:
    """Return the folder with ``postgres``, ``initdb`` and ``psql``: the named one, or the first of the usual ones.

    Raises:
        ConfigurationProblem: there is none of the version that the extension is written for.
    """
    if named:
        folder = expanded(named).absolute()
        if (major := major_version(folder)) != MAJOR:
            found = f"PostgreSQL {major}" if major else "no program 'postgres' that runs"
            raise ConfigurationProblem(
                f"--postgres-bin {named} has {found}, and OuroDB needs PostgreSQL {MAJOR}; {HOW_TO_FETCH}"
            )
        return folder
    for folder in _usual_folders():
        if major_version(folder) == MAJOR:
            return folder
    raise ConfigurationProblem(
        f"PostgreSQL {MAJOR} wasn't found. {HOW_TO_FETCH}, or --postgres-bin names the folder of yours"
    )


def _usual_folders() -> Iterator[Path]:
    for cache in (cache_folder(), MACHINE_CACHE):
        if os.access(cache / "postgresql" / INSTALLED, os.F_OK):
            yield cache / "postgresql" / "bin"
    if on_path := shutil.which("postgres"):
        yield Path(on_path).resolve().parent
    yield from map(Path, SYSTEM_FOLDERS)


def major_version(folder: Path) -> int | None:
    try:
        said = subprocess.run([folder / "postgres", "--version"], capture_output=True, check=False).stdout
    except OSError:
        return None
    found = re.search(rb"\(PostgreSQL\) (\d+)", said)
    return int(found[1]) if found else None


@contextmanager
def locked(folder: Path) -> Iterator[None]:
    """Make the folder, and keep other processes waiting: the nodes of a machine start together."""
    folder.mkdir(parents=True, exist_ok=True)
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


def fetch_programs() -> Path:
    """Fetch PostgreSQL to where ``find_programs`` looks first, and return its programs' folder. Raises as ``fetch``."""
    return fetch([PACKAGE], cache_folder() / "postgresql") / "bin"


def fetch(packages: Sequence[str], prefix: Path, platform: str | None = None) -> Path:
    """Install packages of conda-forge with their dependencies in ``prefix``, unless that is done; return it.

    Args:
        platform: conda's name of another kind of machine.
    Raises:
        ConfigurationProblem: they can't be fetched or written.
    """
    # The server's user must be able to read them.
    mask = os.umask(0o022)
    try:
        with locked(prefix):
            if not (prefix / INSTALLED).exists():
                with tempfile.TemporaryDirectory(dir=prefix.parent) as downloads:
                    asyncio.run(_install(packages, prefix, platform, Path(downloads)))
                (prefix / INSTALLED).touch()
    except ImportError as error:
        raise ConfigurationProblem(f"the package py-rattler is missing: {HOW_TO_GET_EXTRA}") from error
    except Exception as error:
        # The errors of rattler have no base class of their own.
        raise ConfigurationProblem(
            f"can't fetch {packages[0]} from conda-forge into {prefix}: {' '.join(str(error).split())}"
        ) from error
    finally:
        os.umask(mask)
    return prefix


async def _install(packages: Sequence[str], prefix: Path, platform: Any, downloads: Path) -> None:
    import rattler

    target = rattler.Platform(platform) if platform else rattler.Platform.current()
    records = await rattler.solve(
        ["conda-forge"],
        packages,
        gateway=rattler.Gateway(cache_dir=downloads),
        platforms=[target, rattler.Platform("noarch")],
        virtual_packages=rattler.VirtualPackage.detect(),
    )
    await rattler.install(records, prefix, cache_dir=downloads, platform=target, show_progress=os.isatty(2))
