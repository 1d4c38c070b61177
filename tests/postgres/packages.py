"""Clients and their makers' tests, fetched by pip and apt-get at first use and kept outside the project."""

from __future__ import annotations

import hashlib
import importlib.metadata
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from tests.harness import conda
from tests.harness.authorities import with_authorities

CACHE = conda.FOLDER / "suites"
REQUIREMENTS = Path(__file__).with_name("requirements.txt")
PIP = (sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check")
DEBIAN_RELEASE = "sid"
"""One that has PostgreSQL 18."""
PGVECTOR_RELEASE = "trixie"
"""One whose pgvector is no newer than that of ``ouro install-postgres``."""
DEBIAN_KEYS = "/usr/share/keyrings/debian-archive-keyring.gpg"


def digest(*parts: object) -> str:
    return hashlib.sha256(repr(parts).encode()).hexdigest()[:12]


def cached(name: str, fill: Callable[[Path], object]) -> Path:
    """A folder that is filled once, and appears whole or not at all."""
    folder = CACHE / name
    if not folder.exists():
        CACHE.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=CACHE) as scratch:
            new = Path(scratch, name)
            new.mkdir()
            fill(new)
            try:
                new.rename(folder)
            except OSError:
                if not folder.exists():
                    raise
    return folder


def call(*command: object, folder: Path | None = None) -> str:
    words = list(map(str, command))
    done = subprocess.run(
        words, cwd=folder, env=with_authorities(), capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, f"{' '.join(words)}: {done.stderr[-2000:]}"
    return done.stdout


def python_clients() -> Path:
    """A folder for PYTHONPATH, with the packages of requirements.txt."""
    return cached(
        f"clients-{digest(REQUIREMENTS.read_text(), sys.version)}",
        lambda folder: call(*PIP, "install", "--no-deps", "--no-compile", "-t", folder, "-r", REQUIREMENTS),
    )


def python_source(name: str) -> Path:
    """The source package of the installed version; wheels have no tests."""
    installed, *_ = importlib.metadata.distributions(name=name, path=[str(python_clients()), *sys.path])

    def fetch(folder: Path) -> None:
        wanted = f"{name}=={installed.version}"
        call(*PIP, "download", "--no-deps", "--no-binary", name, wanted, folder=folder.parent)
        call("tar", "xf", *folder.parent.glob("*.tar.gz"), "--strip-components=1", folder=folder)

    return cached(f"{name}-{installed.version}", fetch)


def _unpack_source(package: str, parts: Sequence[str], folder: Path, release: str = DEBIAN_RELEASE) -> None:
    """Some folders of one of Debian's source packages. The machine's own lists of packages stay as they are."""
    if shutil.which("apt-get") is None:
        raise SystemExit("PostgreSQL's tests come from Debian's source package: run this on Debian")
    apt = folder.parent
    (apt / "lists" / "partial").mkdir(parents=True)
    mirror, *_ = call(
        "apt-get", "indextargets", "--format", "$(REPO_URI)", "Label: Debian"
    ).split() or sys.exit("apt knows no mirror of Debian: run `apt-get update`")
    (apt / "sources.list").write_text(f"deb-src [signed-by={DEBIAN_KEYS}] {mirror} {release} main\n")
    places = {"Etc::SourceList": apt / "sources.list", "Etc::SourceParts": "-"}
    places |= {"State::Lists": apt / "lists", "Cache": apt}
    options = [f"-oDir::{name}={place}" for name, place in places.items()]
    call("apt-get", *options, "update")
    call("apt-get", *options, "source", "--download-only", package, folder=apt)
    (archive,) = (path for path in apt.glob("*.orig.tar.*") if path.suffix != ".asc")
    call(
        "tar",
        "xf",
        archive,
        f"--strip-components={parts[0].count('/')}",
        "--wildcards",
        *parts,
        folder=folder,
    )


def postgres_tests() -> Path:
    """PostgreSQL's src/test."""
    parts = ("*/src/test/regress", "*/src/test/isolation")
    return cached("postgresql-18", partial(_unpack_source, "postgresql-18", parts))


def extension_tests() -> dict[str, Path]:
    """The folders whose ``sql`` has an extension's scripts, by its name."""
    names = ("pg_trgm", "btree_gin")
    parts = [f"*/contrib/{name}" for name in names]
    contrib = cached(f"contrib-18-{digest(names)}", partial(_unpack_source, "postgresql-18", parts))
    vector = cached("pgvector", partial(_unpack_source, "pgvector", ["*/test/sql"], release=PGVECTOR_RELEASE))
    return {name: contrib / name for name in names} | {"vector": vector}
