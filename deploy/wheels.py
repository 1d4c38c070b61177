"""Builds compiled wheels into dist/, for other Pythons and machines too. `make wheels` runs it.

setup.py does the work, as for ``OURO_COMPILE=1 pip install .``; this script gives it a Python, headers and a compiler.
Under pip, setup.py takes the compiler from ``variables`` itself.

- mypyc writes C for the Python that runs it, so each version has an environment of its own, on this machine.
- The compiler is Zig's clang, from the package ziglang. It brings glibc's headers and symbols for each machine.
- A Python that isn't on the PATH comes from conda-forge, by micromamba. So do the headers for another machine.
- The extension of PostgreSQL is built as a node would build it, with the headers of conda-forge's PostgreSQL.

Each wheel is checked against its tag before it gets to dist/. What is fetched, and Zig's cache, stay in build/wheels.
Source: PEP 600, "Future manylinux platform tags".
"""

from __future__ import annotations

import io
import os
import platform
import re
import shlex
import shutil
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final, NamedTuple, NoReturn
from zipfile import ZipFile

ROOT: Final = Path(__file__).resolve().parent.parent
WORK: Final = ROOT / "build" / "wheels"
SETTINGS: Final = tomllib.loads((ROOT / "pyproject.toml").read_text())
SOURCES: Final = (
    "pyproject.toml",
    "setup.py",
    "mypyc.ini",
    "MANIFEST.in",
    "README.md",
    "LICENSE",
    "deploy/compiled.txt",
    "deploy/lookups.py",
)
REQUIREMENTS: Final = [ROOT / "requirements" / name for name in ("runtime.txt", "wheels.txt")]
EXTENSION: Final = "ourodb/postgres/extension/"
EXTENSION_LIBRARY: Final = f"{EXTENSION}ourodb.so"

GLIBC: Final = (2, 28)
"""The wheels of rocksdict and cramjam need this one, so an older one would help no user."""
LIBRARIES: Final = re.compile(r"lib(c|m|dl|rt|pthread)\.so\.\d|ld-linux-.*")
"""The parts of glibc."""


class Machine(NamedTuple):
    """What conda-forge and ELF files call a machine."""

    conda: str
    elf: str


MACHINES: Final = {
    "x86_64": Machine("linux-64", "EM_X86_64"),
    "aarch64": Machine("linux-aarch64", "EM_AARCH64"),
}
MINORS: Final = [
    int(found[1])
    for one in SETTINGS["project"]["classifiers"]
    if (found := re.search(r"Python :: 3\.(\d+)$", one))
]

FLAGS: Final = (
    "-std=gnu23",
    # As CPython compiles its own extensions.
    "-O2", "-DNDEBUG", "-fwrapv",
    "-g0",
    # Zig turns the sanitizer on in unoptimized code.
    "-fno-sanitize=undefined",
    # The compiled modules call each other directly, not through the library's table of symbols.
    "-fvisibility=hidden",
    # Calls of Python's functions pass no stub.
    "-fno-plt",
    # A product is rounded before it is added, on arm64 as in the interpreter.
    "-ffp-contract=off",
)  # fmt: skip

BACKEND: Final = """
import importlib.machinery, sys
from setuptools.build_meta import build_wheel
suffix, platform = sys.argv[1:]
# mypyc makes each module's __file__ with the first of these.
importlib.machinery.EXTENSION_SUFFIXES = [suffix, *importlib.machinery.EXTENSION_SUFFIXES]
build_wheel("dist", {"--build-option": [f"--plat-name={platform}"]})
"""


class Target(NamedTuple):
    """A version of CPython 3, on a machine."""

    minor: int
    machine: str

    def __str__(self) -> str:
        return f"cp3{self.minor}-{self.machine}"

    @property
    def platform(self) -> str:
        return f"manylinux_{GLIBC[0]}_{GLIBC[1]}_{self.machine}"

    @property
    def suffix(self) -> str:
        return f".cpython-3{self.minor}-{self.machine}-linux-gnu.so"


def fail(why: str) -> NoReturn:
    sys.exit(f"can't compile OuroDB: {why}")


def targets(names: list[str]) -> list[Target]:
    """Return the targets with these names; ``all`` and ``here`` (this Python on this machine) are names, too."""
    every = [Target(minor, machine) for minor in MINORS for machine in MACHINES]
    known = {str(target): [target] for target in every} | {"all": every}
    if platform.machine() in MACHINES:
        known["here"] = [Target(sys.version_info.minor, platform.machine())]
    for name in names:
        if name not in known:
            fail(f"there is no wheel '{name}'; WHEELS takes {', '.join(known)}")
    return list(dict.fromkeys(target for name in names for target in known[name]))


def succeeds(*command: str | Path, **options: Any) -> bool:
    return subprocess.run(command, check=False, **options).returncode == 0


def from_conda_forge(target: Target) -> Path:
    """Return the folder in which the target's Python is installed."""
    folder = WORK / "pythons" / str(target)
    if not (folder / ".stamp").exists():
        if not shutil.which("micromamba"):
            fail(f"Python for {target} comes from conda-forge: install micromamba, or build only WHEELS=here")
        shutil.rmtree(folder, ignore_errors=True)
        command = [
            "micromamba",
            "create",
            "--quiet",
            "--yes",
            "--override-channels",
            "--channel",
            "conda-forge",
        ]
        if target.machine != platform.machine():
            # Only its headers are used.
            command += ["--platform", MACHINES[target.machine].conda, "--no-deps", "--no-pyc"]
        if not succeeds(*command, "--prefix", folder, f"python=3.{target.minor}.*=*_cp*[!t]"):
            fail(f"micromamba can't install Python for {target}; see above")
        (folder / ".stamp").touch()
    return folder


def environment(minor: int) -> Path:
    """Return a Python of this version, for this machine, that has mypyc and what OuroDB imports."""
    if minor == sys.version_info.minor:
        return Path(sys.executable)
    python = WORK / f"cp3{minor}" / "bin" / "python"
    if not python.exists():
        name = f"python3.{minor}"
        # A version manager leaves commands on the PATH that only say that the version isn't active.
        runs = shutil.which(name) and succeeds(name, "-c", "import ensurepip", capture_output=True)
        base = name if runs else from_conda_forge(Target(minor, platform.machine())) / "bin" / name
        if not succeeds(base, "-m", "venv", "--clear", python.parent.parent):
            fail(f"{base} can't make an environment; see above")
    what = ["install", "--quiet", "--require-hashes", *(f"--requirement={file}" for file in REQUIREMENTS)]
    uv = ROOT / ".venv" / "bin" / "uv"
    if not (
        uv.exists() and succeeds(uv, "pip", *what, "--system-certs", "--python", python)
    ) and not succeeds(python, "-m", "pip", *what):
        fail(f"the compiler for Python 3.{minor} can't be installed; see above")
    return python


def headers(target: Target, python: Path) -> Path:
    """Return the folder of the target's Python.h."""
    if target.machine != platform.machine():
        return from_conda_forge(target) / "include" / f"python3.{target.minor}"
    asked = [python, "-c", "import sysconfig; print(sysconfig.get_path('include'))"]
    folder = Path(subprocess.check_output(asked, text=True).strip())
    if not (folder / "Python.h").exists():
        fail(f"{folder} has no Python.h; on Debian, install python3.{target.minor}-dev")
    return folder


def variables(target: Target, include: Path) -> dict[str, str]:
    """Return the variables that make setuptools compile for the target, without the flags of this machine's Python."""
    import ziglang

    zig = Path(ziglang.__file__).with_name("zig")
    compiler = [str(zig), "cc", "-target", f"{target.machine}-linux-gnu.{GLIBC[0]}.{GLIBC[1]}"]
    return {
        "OURO_COMPILE": os.environ.get("OURO_COMPILE") or "1",
        "CC": shlex.join(compiler),
        # Debian's pyconfig.h includes that of the machine, from the folder above.
        "CFLAGS": shlex.join([*FLAGS, f"-I{include}", "-idirafter", str(include.parent)]),
        "CPPFLAGS": "",
        "LDSHARED": shlex.join([*compiler, "-shared", "-s"]),
        "LDFLAGS": "",
        "SETUPTOOLS_EXT_SUFFIX": target.suffix,
        "ZIG_GLOBAL_CACHE_DIR": str(WORK / "zig"),
        "ZIG_LOCAL_CACHE_DIR": str(WORK / "zig"),
    }


def postgres_extension(target: Target) -> Path | None:
    """Build the extension of PostgreSQL, and return the library; None if the target's headers can't be fetched."""
    sys.path.insert(0, str(ROOT / "src"))
    from ourodb.errors import ConfigurationProblem
    from ourodb.postgres import library, programs

    try:
        if target.machine == platform.machine():
            prefix = programs.fetch([programs.PACKAGE], programs.cache_folder() / "postgresql")
        else:
            folder = WORK / f"postgresql-{target.machine}"
            prefix = programs.fetch([programs.PACKAGE], folder, MACHINES[target.machine].conda)
    except ConfigurationProblem as problem:
        print(f"{problem}\nSo the wheel has only the extension's sources, which nodes with --postgres build.")
        return None
    try:
        folders = [prefix / "include" / "server", prefix / "include"]
        return library.build(library.zig_compiler(target.machine), folders, WORK / "extension")
    except ConfigurationProblem as problem:
        fail(str(problem))


def build(target: Target) -> Path:
    """Build a wheel in a copy of the sources, so that nothing of another build gets into it."""
    python = environment(target.minor)
    given = os.environ | variables(target, headers(target, python))
    folder = WORK / str(target)
    shutil.rmtree(folder, ignore_errors=True)
    shutil.copytree(
        ROOT / "src", folder / "src", ignore=shutil.ignore_patterns("*.so", "*.egg-info", "__pycache__")
    )
    (folder / "deploy").mkdir()
    for name in SOURCES:
        shutil.copy(ROOT / name, folder / name)
    if extension := postgres_extension(target):
        shutil.copy(extension, folder / "src" / EXTENSION_LIBRARY)
    command = (python, "-c", BACKEND, target.suffix, target.platform)
    log = folder / "log.txt"
    with log.open("w") as file:
        if not succeeds(*command, cwd=folder, env=given, stdout=file, stderr=file):
            fail(
                "\n".join([f"{target} can't be built; {log} ends with:", *log.read_text().splitlines()[-30:]])
            )
    (wheel,) = (folder / "dist").glob("*.whl")
    return wheel


def faults_of_wheel(wheel: Path, target: Target) -> Iterator[str]:
    """Yield what is missing in a wheel, what doesn't belong there, and what its tag doesn't allow."""
    modules = [
        "ourodb__mypyc",
        *(ROOT / "deploy" / "compiled.txt").read_text().split(),
        *SETTINGS["tool"]["ourodb"]["native"],
    ]
    libraries = {name.replace(".", "/") + target.suffix for name in modules}
    with ZipFile(wheel) as archive:
        names = set(archive.namelist())
        yield from (f"{name} is missing" for name in sorted(libraries - names))
        for name in sorted(names):
            if name in libraries or name == EXTENSION_LIBRARY:
                faults = faults_of_library(archive.read(name), target, is_module=name != EXTENSION_LIBRARY)
                yield from (f"{name} {fault}" for fault in faults)
            elif name.endswith((".c", ".h", ".so")) and not name.startswith(EXTENSION):
                yield f"{name} doesn't belong there"


def faults_of_library(content: bytes, target: Target, *, is_module: bool) -> Iterator[str]:
    from elftools.elf.elffile import ELFFile

    library = ELFFile(io.BytesIO(content))
    if library["e_machine"] != MACHINES[target.machine].elf:
        yield f"is for {library['e_machine']}"
    if set(re.findall(rb"\.cpython-[\w-]+\.so", content)) - {target.suffix.encode()}:
        yield "names the files of another Python or machine"
    if library.get_section_by_name(".debug_info"):
        yield "has debug information"
    for tag in library.get_section_by_name(".dynamic").iter_tags():
        if tag["d_tag"] == "DT_NEEDED" and not LIBRARIES.fullmatch(tag.needed):
            yield f"needs {tag.needed}"
        elif tag["d_tag"] in ("DT_RPATH", "DT_RUNPATH"):
            yield "names a folder of this machine"
    needs = library.get_section_by_name(".gnu.version_r")
    for _, versions in needs.iter_versions() if needs else ():
        for version in versions:
            found = re.fullmatch(r"GLIBC_(\d+)\.(\d+)[.\d]*", version.name)
            if not found or (int(found[1]), int(found[2])) > GLIBC:
                yield f"needs {version.name}"
    if not is_module:
        # PostgreSQL's functions have no common prefix.
        return
    # The linker leaves a function that this glibc lacks without a version, as it does those of Python.
    versioned = library.get_section_by_name(".gnu.version")
    for number, symbol in enumerate(library.get_section_by_name(".dynsym").iter_symbols()):
        is_needed = symbol["st_shndx"] == "SHN_UNDEF" and symbol["st_info"]["bind"] == "STB_GLOBAL"
        has_version = versioned and isinstance(versioned.get_symbol(number)["ndx"], int)
        if is_needed and not has_version and not symbol.name.startswith(("Py", "_Py")):
            yield f"needs {symbol.name}, which neither Python nor glibc has"


def main() -> None:
    for target in targets(sys.argv[1:] or ["all"]):
        print(f"building {target}; that takes some minutes", flush=True)
        wheel = build(target)
        if faults := list(faults_of_wheel(wheel, target)):
            fail("\n  ".join([f"{wheel} can't be given to users:", *faults]))
        (ROOT / "dist").mkdir(exist_ok=True)
        for older in (ROOT / "dist").glob(f"ourodb-*-cp3{target.minor}-*_{target.machine}.whl"):
            older.unlink()
        shutil.copy(wheel, ROOT / "dist")
        print(f"dist/{wheel.name}: {wheel.stat().st_size / 1e6:.1f} MB", flush=True)


if __name__ == "__main__":
    main()
