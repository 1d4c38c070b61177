"""Wheels, as far as that takes no compiling; `make wheel-tried` builds and tries one.

If this fails, `make wheels` builds other wheels than it was asked for, or users of slower nodes never hear of wheels.
"""

from __future__ import annotations

import os
import platform
import re
import sys
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from zipfile import ZipFile

import pytest
from packaging.requirements import Requirement
from tests.harness.native import ROOT, load
from tests.harness.nodes import NodeProcess

from ourodb import NOT_COMPILED

pytestmark = pytest.mark.slow

wheels = load("wheels", ROOT / "deploy" / "wheels.py")


@pytest.mark.parametrize(
    ("level", "compiler", "fetches"), [("1", "", True), ("1", "cc", False), ("unoptimized", "", False)]
)
def test_pip_compiles_as_for_a_wheel(
    monkeypatch: pytest.MonkeyPatch, level: str, compiler: str, fetches: bool
) -> None:
    asked: dict[str, Any] = {}
    monkeypatch.setattr("setuptools.setup", asked.update)
    monkeypatch.setattr(os, "environ", {**os.environ, "OURO_COMPILE": level, "CC": compiler})
    setup = load("setup", ROOT / "setup.py")
    assert (setup.ZIG in asked["setup_requires"]) == fetches
    if fetches:
        (locked,) = re.findall(r"ziglang==(\S+)", (ROOT / "requirements" / "wheels.txt").read_text())
        assert locked in Requirement(setup.ZIG).specifier
        monkeypatch.setitem(sys.modules, "ziglang", SimpleNamespace(__file__="/fetched/__init__.py"))
        setup.choose_zig()
        assert os.environ["CC"].startswith("/fetched/zig cc ")
        assert os.environ["CFLAGS"].startswith(" ".join(wheels.FLAGS))


def test_wheels_are_chosen_by_name() -> None:
    every = ["cp314-x86_64", "cp314-aarch64"]
    assert list(map(str, wheels.targets(["all", "cp314-aarch64"]))) == every
    assert wheels.targets(["here"]) == [wheels.Target(sys.version_info.minor, platform.machine())]
    with pytest.raises(SystemExit, match="there is no wheel 'cp310-x86_64'; WHEELS takes cp314-x86_64, "):
        wheels.targets(["here", "cp310-x86_64"])


def test_a_wheel_has_its_libraries_and_no_sources_of_them(tmp_path: Path) -> None:
    foreign = "ourodb/node.cpython-311-x86_64-linux-gnu.so"
    with ZipFile(tmp_path / "wheel", "w") as archive:
        for name in ("ourodb/node.py", "ourodb/native.h", foreign, f"{wheels.EXTENSION}ourodb.c"):
            archive.writestr(name, "")
    faults = list(wheels.faults_of_wheel(tmp_path / "wheel", wheels.Target(11, "aarch64")))
    assert "ourodb/node/node.cpython-311-aarch64-linux-gnu.so is missing" in faults
    assert faults[-2:] == ["ourodb/native.h doesn't belong there", f"{foreign} doesn't belong there"]


def test_a_node_that_is_not_compiled_says_so_once_after_it_is_ready(own_node: NodeProcess) -> None:
    own_node.start()
    assert own_node.stop() == 0
    first, second = own_node.output.splitlines()[:2]
    assert " ready: " in first
    assert NOT_COMPILED in second
    own_node.start()
    assert own_node.stop() == 0
    assert NOT_COMPILED not in own_node.output
