"""How tests compile the extension. As a program, it runs gcc's analyser, and fails at any warning."""

from __future__ import annotations

import os
import shutil
import sys

from ourodb.errors import ConfigurationProblem
from ourodb.postgres import library
from ourodb.postgres.programs import cache_folder, find_programs

QUICK_COMPILER = "cc -O0"
ASSERTIONS = "-DUSE_ASSERT_CHECKING"
SANITIZERS = "-g1 -fsanitize=address,undefined"
ANALYSER = [
    "gcc",
    *library.FLAGS,
    "-O0",
    ASSERTIONS,
    "-Werror",
    "-Wshadow",
    "-Wmissing-prototypes",
    "-fanalyzer",
    # A failed build shows only its last lines, and a path would fill them.
    "-fdiagnostics-path-format=none",
]


def checking_compiler() -> str:
    """That of ``OURODB_CC``, or a quick one, with assertions."""
    compiler = os.environ.get(library.COMPILER_VARIABLE) or QUICK_COMPILER
    return compiler if ASSERTIONS in compiler else f"{compiler} {ASSERTIONS}"


def turn_assertions_on() -> None:
    """For the nodes that this process starts. Without ``cc`` they build as a user's do."""
    if shutil.which("cc"):
        os.environ[library.COMPILER_VARIABLE] = checking_compiler()


if __name__ == "__main__":
    try:
        library.build(ANALYSER, library.header_folders(find_programs()), cache_folder() / "analysed")
    except ConfigurationProblem as problem:
        sys.exit(str(problem))
