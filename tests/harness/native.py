"""The modules in C beside their twins in Python, without a compiled installation.

``python -m tests.harness.native`` builds them beside their sources, where they shadow the twins; ``--clean`` removes
them.
"""

import functools
import importlib.util
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import tomllib
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
SUFFIX = sysconfig.get_config_var("EXT_SUFFIX")
WARNINGS = ("-Wall", "-Wextra", "-Wno-unused-parameter", "-Wno-missing-field-initializers", "-Werror")
CHECKS = ("-O1", "-fsanitize=undefined", "-fsanitize-undefined-trap-on-error")


def source_of(name, suffix):
    return ROOT / "src" / f"{name.replace('.', '/')}{suffix}"


def build(name, target, options):
    includes = (f"-I{sysconfig.get_path('include')}", f"-I{ROOT / 'src/ourodb/include'}")
    command = ["cc", "-std=c23", "-shared", "-fPIC", *WARNINGS, *options, *includes]
    subprocess.run([*command, source_of(name, ".c"), "-o", target], check=True)


def load(name, path):
    spec = importlib.util.spec_from_file_location(name, path)
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


@functools.cache
def twins(name):
    """A module in Python and in C. The one in C ends the process on undefined behaviour."""
    if not shutil.which("cc") or not Path(sysconfig.get_path("include"), "Python.h").exists():
        pytest.skip("a C compiler or Python's headers are missing")
    with tempfile.TemporaryDirectory() as folder:
        target = Path(folder) / f"{name.rpartition('.')[2]}{SUFFIX}"
        build(name, target, CHECKS)
        return load(name, source_of(name, ".py")), load(name, target)


if __name__ == "__main__":
    for name in tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["ourodb"]["native"]:
        if "--clean" in sys.argv:
            source_of(name, SUFFIX).unlink(missing_ok=True)
        else:
            build(name, source_of(name, SUFFIX), ("-O2",))
