"""Compiles the modules in which nodes spend most of their time, if OURO_COMPILE=1 asks for it.

deploy/compiled.txt lists them, and pyproject.toml describes the package. ``OURO_COMPILE=unoptimized`` is for
tests: what they run is the same, a little slower, and is compiled sooner. It takes the system's compiler.

``OURO_COMPILE=1`` has pip fetch Zig's compiler, and uses it as deploy/wheels.py does, unless CC names another.
"""

import os
import platform
import runpy
import shutil
import sys
import tomllib
from concurrent.futures import ThreadPoolExecutor
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from setuptools import Extension, setup
from setuptools.command.build_ext import build_ext

runpy.run_path(str(Path(__file__).parent / "src" / "ourodb" / "__init__.py"))["require_linux"]()

SETTINGS = tomllib.loads((Path(__file__).parent / "pyproject.toml").read_text())
COMPILED = os.environ.get("OURO_COMPILE")
LEVELS = {"1": "2", "unoptimized": "0"}
# mypy reads the types of what is imported.
COMPILER = ["mypy>=2.5,<2.6", *SETTINGS["project"]["dependencies"]]
ZIG = "ziglang>=0.17,<0.18"
WANTS_ZIG = (
    COMPILED == "1"
    and not os.environ.get("CC")
    and platform.machine() in ("x86_64", "aarch64")
    and platform.libc_ver()[0] == "glibc"
)
BUILD = f"build/level-{COMPILED}"


class BuildSideBySide(build_ext):
    """One file of C on each core: one library has dozens, and each module has a small library that loads it."""

    def build_extensions(self) -> None:
        compile_one_by_one = self.compiler.compile
        self.parallel = len(os.sched_getaffinity(0))

        def compile_side_by_side(sources: list[str], *args: Any, **options: Any) -> list[str]:
            with ThreadPoolExecutor(self.parallel) as pool:
                built = pool.map(lambda source: compile_one_by_one([source], *args, **options), sources)
            return [name for names in built for name in names]

        self.compiler.compile = compile_side_by_side
        super().build_extensions()


def choose_zig() -> None:
    """Give setuptools the compiler and the flags of this machine's wheel."""
    wheels = runpy.run_path(str(Path(__file__).parent / "deploy" / "wheels.py"))
    (target,) = wheels["targets"](["here"])
    os.environ.update(wheels["variables"](target, wheels["headers"](target, sys.executable)))


def extensions() -> list[Any]:
    """The compiled modules; none as long as pip only asks what it takes to build them, or how the package is called."""
    if not find_spec("mypyc") or "bdist_wheel" not in sys.argv:
        return []
    from mypyc.build import mypycify

    # Without build isolation pip fetches nothing.
    if WANTS_ZIG and find_spec("ziglang"):
        choose_zig()
    # setuptools would install what an earlier build has left there.
    shutil.rmtree(BUILD, ignore_errors=True)
    names = (Path(__file__).parent / "deploy" / "compiled.txt").read_text().split()
    paths = [f"src/{name.replace('.', '/')}.py" for name in names]
    options = ["--config-file", "mypyc.ini"]
    native = [
        Extension(name, [f"src/{name.replace('.', '/')}.c"], include_dirs=["src/ourodb/include"])
        for name in SETTINGS["tool"]["ourodb"]["native"]
    ]
    compiled = mypycify(
        [*options, *paths], opt_level=LEVELS[COMPILED], debug_level="0", multi_file=True, group_name="ourodb"
    )
    runpy.run_path(str(Path(__file__).parent / "deploy" / "lookups.py"))["add_caches"](Path("build"))
    return native + compiled


if COMPILED in LEVELS:
    setup(
        setup_requires=[*COMPILER, ZIG] if WANTS_ZIG else COMPILER,
        options={"build": {"build_base": BUILD}},
        ext_modules=extensions(),
        cmdclass={"build_ext": BuildSideBySide},
    )
else:
    setup()
