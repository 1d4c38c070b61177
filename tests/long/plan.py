"""What ``make long`` runs, and how. A *check* is a file of tests, or a target of the Makefile."""

from __future__ import annotations

from typing import NamedTuple

from tests.long import changes
from tests.long.areas import area_of, is_test
from tests.long.journal import FAILED, PASSED

TARGETS = {
    "suite-regression": "sql",
    "suite-isolation": "sql",
    "analyse": "sql",
    "seeds-compiled": "wheel",
    "tests-compiled": "wheel",
    "wheel-tried": "wheel",
    "oldest-tried": "wheel",
    "seeds-further": "core",
}
"""The checks that aren't files, with their areas."""
RUNS = {
    "long-apart": ("tests/hostile/",),
    "long-demo": ("tests/demo/",),
    "long-uncompiled": (
        *("tests/sim/", "tests/storage/", "tests/durability/"),
        *("tests/cli/test_up.py", "tests/cli/test_cores.py", "tests/deploy/test_wheels.py"),
    ),
    "long-together": ("tests/",),
}
"""The targets that run files of tests; the Makefile says how they differ. A file goes to the first that fits."""
ON_ALL_CORES = ("long-together", "long-uncompiled")


class Check(NamedTuple):
    name: str
    area: str
    hash: str


def checks_of(areas):
    sources = changes.hashes_of_sources(areas)
    tests = list(filter(is_test, changes.files()))
    found = [
        Check(path, area, changes.hash_of([path], salt=sources[area]))
        for path in tests
        if (area := area_of(path)) in areas
    ]
    # A target may run any of the tests.
    all_tests = changes.hash_of(tests)
    return found + [
        Check(name, area, sources[area] + all_tests) for name, area in TARGETS.items() if area in areas
    ]


def state_of(check, entries, *, after_mend):
    """PASSED, FAILED, or else it hasn't run. After a mend, an outcome counts although the sources have changed."""
    entry = entries.get(check.name, {})
    return entry.get("state") if after_mend or entry.get("hash") == check.hash else None


def runs_of(names):
    """The targets that run these checks, each with its files."""
    runs = {}
    for name in names:
        if name in TARGETS:
            runs[name] = []
        else:
            target = next(target for target, starts in RUNS.items() if name.startswith(starts))
            runs.setdefault(target, []).append(name)
    return runs


def verdict(commit, all_areas, checks, entries, *, after_mend):
    """One line for people to quote."""
    outcomes = {"passed": [], "failed": [], "didn't run": []}
    for area in all_areas:
        states = {state_of(check, entries, after_mend=after_mend) for check in checks if check.area == area}
        outcomes["failed" if FAILED in states else "passed" if states == {PASSED} else "didn't run"].append(
            area
        )
    line = "; ".join(f"{outcome}: {', '.join(areas) or 'none'}" for outcome, areas in outcomes.items())
    older = [
        entries[check.name]["commit"]
        for check in checks
        if state_of(check, entries, after_mend=after_mend) == PASSED
        and entries[check.name]["hash"] != check.hash
    ]
    if older:
        line += f"; {len(older)} of {len(checks)} checks passed before the mend, at {', '.join(sorted(set(older)))}"
    return f"make long at {commit}: {line}"
