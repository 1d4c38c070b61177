"""Finds the programs of PostgreSQL, or fetches conda-forge's build of them, with extensions and locales."""

from __future__ import annotations

import asyncio
import fcntl
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from ourodb.base.installer import how_to_install
from ourodb.config import expanded
from ourodb.errors import ConfigurationProblem

MAJOR: Final = 18
TESTED_VERSIONS: Final = ("18.6",)
"""The extension relies on internals that even a minor release may change. CONTRIBUTING.md says how to add a version."""
PACKAGE: Final = f"postgresql={TESTED_VERSIONS[-1]}"
MACHINE_CACHE: Final = Path("/var/cache/ourodb")
SYSTEM_FOLDERS: Final = (f"/usr/lib/postgresql/{MAJOR}/bin", f"/usr/pgsql-{MAJOR}/bin")
"""Debian and Red Hat keep the server off the PATH."""
INSTALLED: Final = ".installed"
"""Marks a folder that was fetched to the end."""
USUAL_EXTENSION: Final = "pgvector"
PACKAGE_NAME: Final = re.compile(r"[a-z0-9][a-z0-9_.-]*")
LOCALES_PACKAGE: Final = "sysroot_linux-64=2.28"
"""The package with glibc's compiled locales. Later versions of glibc read them too, on any little-endian machine."""
LOCALES: Final = Path("locales", "locale-archive")
HOW_TO_FETCH: Final = "`ouro install-postgres` fetches conda-forge's build"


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


def version_of(folder: Path) -> str:
    """Return the version of the server in a folder, such as 18.6 or 19beta1; empty if none runs."""
    try:
        said = subprocess.run([folder / "postgres", "--version"], capture_output=True, check=False).stdout
    except OSError:
        return ""
    found = re.search(rb"\(PostgreSQL\) (\d[\w.]*)", said)
    return found[1].decode() if found else ""


def major_version(folder: Path) -> int | None:
    found = re.match(r"\d+", version_of(folder))
    return int(found[0]) if found else None


def version_warning(folder: Path) -> str:
    """Return a warning if OuroDB wasn't tested with the server in this folder, and else an empty text."""
    version = version_of(folder)
    if version in TESTED_VERSIONS:
        return ""
    if os.access(folder.parent / INSTALLED, os.F_OK):
        remedy = f"stop this machine's nodes, delete {folder.parent}, and run `ouro install-postgres` again"
    else:
        remedy = "run `ouro install-postgres`, and restart the node without --postgres-bin"
    return (
        f"PostgreSQL {version} is untested: this OuroDB was tested with {', '.join(TESTED_VERSIONS)}."
        f" To get a tested version, {remedy}"
    )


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


def locale_environment() -> dict[str, str]:
    """Tells ``extension/format/locale_files.c`` where the fetched locales are, or will be."""
    return {"FETCHED_LOCALE_ARCHIVES": f"{cache_folder().absolute() / LOCALES}:{MACHINE_CACHE / LOCALES}"}


def _tell_stderr(line: str) -> None:
    sys.stderr.write(f"{line}\n")


def fetch_programs(extensions: Sequence[str] = (), tell: Callable[[str], None] = _tell_stderr) -> Path:
    """Fetch what is missing of PostgreSQL to where ``find_programs`` looks first, and return its programs' folder.

    pgvector and glibc's locales come along if they can. Raises as ``fetch``.

    Args:
        extensions: further packages of conda-forge.
        tell: gets a line before each of these downloads, and after one that was given up.
    """
    for name in extensions:
        if not PACKAGE_NAME.fullmatch(name):
            raise ConfigurationProblem(f"{name!r} isn't the name of a package, such as pgvector or postgis")
    prefix = fetch([PACKAGE], cache_folder() / "postgresql")
    _complete_headers(prefix)
    for name in extensions:
        _add(name, prefix, tell)
    with _optional(USUAL_EXTENSION, tell):
        _add(USUAL_EXTENSION, prefix, tell)
    with _optional("the locales that this machine lacks", tell):
        _fetch_locales(cache_folder() / LOCALES, tell)
    return prefix / "bin"


def _complete_headers(prefix: Path) -> None:
    """The fetched headers include a file that glibc has merged into locale.h. No extension compiles without it."""
    header = prefix / "include/xlocale.h"
    if not header.exists():
        with _fetching("PostgreSQL's headers", prefix):
            header.write_text("#include <locale.h>\n")


def added_packages(prefix: Path) -> list[str]:
    """The extensions that ``fetch_programs`` has installed to the end."""
    return sorted(path.name.removeprefix(f"{INSTALLED}-") for path in prefix.glob(f"{INSTALLED}-*"))


@contextmanager
def _optional(what: str, tell: Callable[[str], None]) -> Iterator[None]:
    try:
        yield
    except ConfigurationProblem as problem:
        tell(f"PostgreSQL works without {what}, and `ouro install-postgres` tries again: {problem}")


def _add(package: str, prefix: Path, tell: Callable[[str], None]) -> None:
    with _fetching(package, prefix):
        if package not in added_packages(prefix):
            tell(f"Fetching {package}")
            _install([package], prefix)
            (prefix / f"{INSTALLED}-{package}").touch()


def _fetch_locales(archive: Path, tell: Callable[[str], None]) -> None:
    with _fetching("glibc's locales", archive.parent):
        if not archive.exists():
            tell("Fetching glibc's locales")
            with tempfile.TemporaryDirectory(dir=archive.parent) as scratch:
                _install([LOCALES_PACKAGE], Path(scratch, "root"))
                (fetched,) = Path(scratch).glob("root/*/sysroot/usr/lib64/locale/locale-archive.tmpl")
                fetched.chmod(0o644)
                fetched.replace(archive)


def fetch(packages: Sequence[str], prefix: Path, platform: str | None = None) -> Path:
    """Install packages of conda-forge with their dependencies in ``prefix``, unless that is done; return it.

    Args:
        platform: conda's name of another kind of machine.
    Raises:
        ConfigurationProblem: they can't be fetched or written.
    """
    with _fetching(packages[0], prefix):
        if not (prefix / INSTALLED).exists():
            _install(packages, prefix, platform)
            (prefix / INSTALLED).touch()
    return prefix


@contextmanager
def _fetching(what: str, prefix: Path) -> Iterator[None]:
    # The server's user must be able to read them.
    mask = os.umask(0o022)
    try:
        with locked(prefix):
            yield
    except ImportError as error:
        raise ConfigurationProblem(
            f"the package py-rattler is missing: {how_to_install('postgres')}"
        ) from error
    except Exception as error:
        # The errors of rattler have no base class of their own.
        raise ConfigurationProblem(
            f"can't fetch {what} from conda-forge into {prefix}: {' '.join(str(error).split())}"
        ) from error
    finally:
        os.umask(mask)


def _install(packages: Sequence[str], prefix: Path, platform: Any = None) -> None:
    import rattler

    target = rattler.Platform(platform) if platform else rattler.Platform.current()
    # Servers may be running from this folder, so each package that it has stays as it is.
    kept = [rattler.PrefixRecord.from_path(path) for path in sorted(prefix.glob("conda-meta/*.json"))]

    async def solve_and_link(downloads: Path) -> None:
        records = await rattler.solve(
            ["conda-forge"],
            [*packages, *(record.name.normalized for record in kept)],
            pinned_packages=kept,
            gateway=rattler.Gateway(cache_dir=downloads),
            platforms=[target, rattler.Platform("noarch")],
            virtual_packages=rattler.VirtualPackage.detect(),
        )
        await rattler.install(
            records, prefix, cache_dir=downloads, platform=target, show_progress=os.isatty(2)
        )

    with tempfile.TemporaryDirectory(dir=prefix.parent) as downloads:
        asyncio.run(solve_and_link(Path(downloads)))
