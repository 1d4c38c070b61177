"""Inline caches beside Python's own look-ups. If this fails, a compiled node acts on a stale attribute or global."""

from __future__ import annotations

import random
import shutil
import subprocess
import sysconfig
from collections import deque
from contextlib import suppress
from pathlib import Path
from types import ModuleType

import pytest
from tests.harness.native import ROOT, SUFFIX, WARNINGS, load

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def probe(tmp_path_factory):
    include = sysconfig.get_path("include")
    if not shutil.which("cc") or not Path(include, "Python.h").exists():
        pytest.skip("needs a C compiler and Python's headers")
    target = tmp_path_factory.mktemp("lookups") / f"lookups_probe{SUFFIX}"
    options = ["-shared", "-fPIC", "-O2", *WARNINGS, f"-I{include}", f"-I{ROOT / 'src/ourodb'}"]
    subprocess.run(["cc", *options, Path(__file__).with_name("lookups_probe.c"), "-o", target], check=True)
    return load("lookups_probe", target)


def outcome(function, *arguments, **keywords):
    try:
        return function(*arguments, **keywords)
    except (AttributeError, KeyError, TypeError, ValueError) as error:
        return type(error)


def call(name, target, *arguments, **keywords):
    return getattr(target, name)(*arguments, **keywords)


def values(number):
    def function(*arguments, **keywords):
        return number, arguments, keywords

    return [number, function, staticmethod(function), classmethod(function), property(function), str.upper]


@pytest.mark.parametrize("seed", range(8))
def test_a_site_follows_each_change_of_classes_instances_and_modules(probe, seed):
    chance = random.Random(seed)
    base = type("Base", (), {"__slots__": ()})
    shapes = [{"__slots__": ()}, {"__slots__": ("x",)}, {}, {"__getattr__": lambda self, name: "missing"}]
    classes = [type("Derived", (base,), shape) for shape in shapes]
    modules = [ModuleType("one"), ModuleType("other")]
    targets = [base, *classes, *modules, *(each() for each in classes * 2)]
    probe.reset()
    for number in range(400):
        target = chance.choice(targets)
        for _ in range(6):
            changed = chance.choice([target, type(target), base, None, None])
            with suppress(AttributeError, TypeError):
                if chance.random() < 0.4:
                    del changed.x
                else:
                    changed.x = chance.choice(values(number))
            assert outcome(probe.attribute, target, "x") == outcome(getattr, target, "x")
            assert outcome(probe.call, "x", target, 1, key=2) == outcome(call, "x", target, 1, key=2)
            known = vars(modules[0])
            assert outcome(probe.global_, known, "x") == outcome(known.__getitem__, "x")


@pytest.mark.parametrize("name", ["upper", "count", "split", "join", "index", "copy", "fromhex", "absent"])
def test_methods_in_c_get_their_arguments(probe, name):
    probe.reset()
    for target in ("a,b", b"a,b", ["a"], deque("a")):
        for arguments in ((), ("a",), ("a", 0), (b",",)):
            for keywords in ({}, {"maxsplit": 1}):
                expected = outcome(call, name, target, *arguments, **keywords)
                assert outcome(probe.call, name, target, *arguments, **keywords) == expected
