"""The extension as a shared library: the wheel's, or one that is built from the sources in ``extension``.

The compiler is Zig's, from the package ziglang, or else the system's. ``OURODB_CC`` names another, with further flags,
and then a wheel's library isn't used: ``OURODB_CC="gcc -O1 -g -fsanitize=address,undefined"``.

Objects and libraries are cached under a hash of all that goes into them, so only changed files are compiled again.
"""

from __future__ import annotations

import hashlib
import os
import platform
import re
import shlex
import shutil
import subprocess
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from importlib.util import find_spec
from pathlib import Path
from typing import Final

from ourodb.base import limits
from ourodb.base.installer import how_to_install
from ourodb.base.machine import usable_cores
from ourodb.errors import ConfigurationProblem
from ourodb.postgres.programs import (
    HOW_TO_FETCH,
    MACHINE_CACHE,
    MAJOR,
    cache_folder,
    locked,
)

SOURCES: Final = Path(__file__).with_name("extension")
PACKAGED: Final = SOURCES / "ourodb.so"
CACHED: Final = "extension"
COMPILER_VARIABLE: Final = "OURODB_CC"
GLIBC: Final = "2.28"
FLAGS: Final = (
    "-std=gnu23", "-O2", "-fPIC", "-fvisibility=hidden", "-Wall", "-Wextra", "-Wno-unused-parameter",
    # PostgreSQL's headers rely on these.
    "-D_GNU_SOURCE", "-fwrapv", "-fno-strict-aliasing",
)  # fmt: skip
ERROR_LINES: Final = 20
INCLUDE: Final = re.compile(rb'#\s*include\s*"([^"]+)"')
"""Not anchored to a line's start, which would slow the search: a match in a comment only adds a file to a hash."""

Progress = Callable[[int, int], None]
"""Gets the finished steps of a build, and their total."""


def find_library(programs: Path, progress: Progress = lambda *_: None) -> Path:
    """Return the library for this PostgreSQL, after building it if need be.

    Raises:
        ConfigurationProblem: it can't be built.
    """
    if PACKAGED.exists() and not _chosen_compiler():
        return PACKAGED
    return build(_compiler(), header_folders(programs), cache_folder() / CACHED, SOURCES, progress)


def sanitizer_environment() -> dict[str, str]:
    """The variables with which a PostgreSQL without sanitizers can load a library that has them."""
    chosen = _chosen_compiler()
    sanitizers = ",".join(flag for flag in chosen if flag.startswith("-fsanitize="))
    if not sanitizers:
        return {}
    # PostgreSQL leaves its memory to the process's end, and measures its stack by the addresses of locals.
    defaults = {
        "ASAN_OPTIONS": "detect_leaks=0:abort_on_error=1:detect_stack_use_after_return=0",
        "UBSAN_OPTIONS": "halt_on_error=1:abort_on_error=1:print_stacktrace=1",
    }
    found = {name: f"{value}:{os.environ.get(name, '')}" for name, value in defaults.items()}
    if "address" in sanitizers:
        found["LD_PRELOAD"] = _run([*chosen, "-print-file-name=libasan.so"]).strip()
    return found


def zig_compiler(machine: str) -> list[str] | None:
    """Zig's command with our flags, for a kind of machine; None without the package."""
    found = find_spec("ziglang")
    if found is None:
        return None
    zig = Path(str(found.origin)).with_name("zig")
    return [str(zig), "cc", "-target", f"{machine}-linux-gnu.{GLIBC}", *FLAGS, "-flto", "-g0", "-s"]


def _chosen_compiler() -> list[str]:
    return shlex.split(os.environ.get(COMPILER_VARIABLE, ""))


def _compiler() -> list[str]:
    if chosen := _chosen_compiler():
        # The last of two flags counts.
        command = next((at for at, word in enumerate(chosen) if word.startswith("-")), len(chosen))
        return [*chosen[:command], *FLAGS, *chosen[command:]]
    if platform.libc_ver()[0] == "glibc" and (zig := zig_compiler(platform.machine())):
        return zig
    if shutil.which("cc"):
        return ["cc", *FLAGS]
    raise ConfigurationProblem(
        f"OuroDB's extension of PostgreSQL needs a compiler: {how_to_install('postgres')}"
    )


def header_folders(programs: Path) -> list[Path]:
    """The folder of the server's headers, and those of the libraries that they include.

    Raises:
        ConfigurationProblem: this PostgreSQL has none.
    """
    if (programs / "pg_config").exists():
        said = _run([programs / "pg_config", "--includedir-server", "--includedir"])
        folders = [*map(Path, said.splitlines()), Path("/usr/include")]
        if (folders[0] / "postgres.h").exists():
            return folders
    raise ConfigurationProblem(
        f"the PostgreSQL in {programs} lacks the headers for building OuroDB's extension. Debian has them in"
        f" postgresql-server-dev-{MAJOR}, and {HOW_TO_FETCH} with them"
    )


def build(
    compiler: Sequence[str],
    headers: Sequence[Path],
    cache: Path,
    sources: Path = SOURCES,
    progress: Progress = lambda *_: None,
) -> Path:
    """Return the library in the cache, which is made if it is missing. Raises as ``find_library``."""
    # The compiler's own headers of glibc come before those of this machine.
    command = [
        *compiler,
        f"-isystem{headers[0]}",
        *(f"-idirafter{folder}" for folder in (*headers[1:], cache)),
    ]
    # These have PostgreSQL's version and all choices of its build.
    common = _digest(shlex.join(compiler), *sorted(headers[0].glob("pg_config*.h")))
    objects = {cache / f"{path.stem}-{digest}.o": path for path, digest in _source_digests(sources, common)}
    library = cache / f"ourodb-{_digest(' '.join(path.name for path in objects))}.so"
    # Root may have built it for a service, which has no cache of its own.
    for built in (library, MACHINE_CACHE / CACHED / library.name):
        if os.access(built, os.R_OK):
            return built
    steps = len(objects) + 1
    progress(0, steps)
    try:
        with locked(cache), ThreadPoolExecutor(usable_cores()) as pool:
            _prune(cache)
            # The headers of conda-forge include this file, which glibc has merged into locale.h.
            (cache / "xlocale.h").touch()
            for done, _ in enumerate(
                pool.map(lambda path: _make(path, [*command, "-c", objects[path]]), objects), 1
            ):
                progress(done, steps)
            _make(library, [*compiler, "-shared", *objects, "-lm"])
    except OSError as error:
        raise ConfigurationProblem(
            f"can't build OuroDB's extension of PostgreSQL in {cache}: {error.strerror}. Run `ouro install-postgres`"
            " as root, with the node's --postgres-bin if it has one, or name another folder in XDG_CACHE_HOME"
        ) from error
    return library


def _source_digests(sources: Path, common: str) -> list[tuple[Path, str]]:
    """Each C file, with a hash of it and of our headers that it includes, directly or through others."""
    files = {os.path.normpath(path): path for path in sorted(sources.rglob("*.[ch]"))}
    digests = {name: _digest(common, path) for name, path in files.items()}
    includes = {
        name: {os.path.normpath(f"{name}/../{one.decode()}") for one in INCLUDE.findall(path.read_bytes())}
        for name, path in files.items()
    }

    def digest_with_headers(name: str) -> str:
        reached = [name]
        for one in reached:
            reached += sorted((includes[one] & files.keys()).difference(reached))
        return _digest(" ".join(digests[one] for one in reached))

    return [(path, digest_with_headers(name)) for name, path in files.items() if path.suffix == ".c"]


def _digest(text: str, *files: Path) -> str:
    return hashlib.sha256(b"\0".join([text.encode(), *map(Path.read_bytes, files)])).hexdigest()[:20]


def _prune(cache: Path) -> None:
    """Delete old objects. Libraries stay, since a running node may need its own again."""
    for path in cache.glob("*.o"):
        if time.time() - path.stat().st_mtime > limits.POSTGRES_OBJECTS_KEPT_SECONDS:
            path.unlink()


def _make(target: Path, command: Sequence[str | Path]) -> None:
    if not target.exists():
        unfinished = target.with_name(f"new-{target.name}")
        zig_cache = str(target.with_name("zig"))
        _run([*command, "-o", unfinished], ZIG_GLOBAL_CACHE_DIR=zig_cache, ZIG_LOCAL_CACHE_DIR=zig_cache)
        unfinished.replace(target)


def _run(command: Sequence[str | Path], **variables: str) -> str:
    try:
        done = subprocess.run(
            command, env=os.environ | variables, capture_output=True, text=True, check=False
        )
    except OSError as error:
        raise ConfigurationProblem(f"can't run {command[0]}: {error.strerror}") from error
    if done.returncode:
        said = "\n".join(done.stderr.splitlines()[-ERROR_LINES:])
        raise ConfigurationProblem(f"{command[0]} can't build OuroDB's extension of PostgreSQL:\n{said}")
    return done.stdout
