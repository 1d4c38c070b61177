"""Which target of make runs a test: ``pytest --tier NAME``.

Every test belongs to exactly one of ``test``, ``test-all`` and ``soak``. ``quick`` is a part of ``test``, and ``soak``
repeats the tests that are ``timed``. Without the option pytest runs all but those of ``soak``, unless ``-m`` names it.

Markers decide:

- none: the test takes less than a third of a second, in pytest's process. Target: ``make quick``, ``make test``.
- ``slow``: the test takes longer, or starts a process. Target: ``make test`` if ``tests/essential.txt`` names it,
  else ``make test-all``.
- ``thorough``: the test is a planted mistake or a costly variant; ``tests/harness/variants.py`` marks single
  parameters. Target: ``make test-all``.
- ``timed``: the test puts real nodes under faults. Target: ``make test-all`` checks its answers; ``make soak`` also
  that clients are served in every second.
- ``soak``: the test asserts on the wall clock, or is a long sweep, a further seed or a further size. Target: ``make
  soak``, or ``pytest -m soak``.
- ``costly``: CI has no time for the test, and leaves it out by ``--no-costly``. Its target stays as it is. The tests in
  ``tests/costly.txt`` get this marker, and two of every three variants of those in ``tests/costly_variants.txt``.

Mark a whole module with ``pytestmark = pytest.mark.slow``, and the short targets don't even import it. ``make
soak`` sets ``OURO_FULL=1``, which makes runs longer, and a fresh ``OURO_SEED``, which replays them.
"""

from __future__ import annotations

import re
from collections import Counter
from pathlib import Path

import pytest

TESTS = Path(__file__).parents[1]


def listed_in(name):
    return tuple(
        f"tests/{line}" for line in (TESTS / name).read_text().splitlines() if line and line[0] != "#"
    )


ESSENTIAL = listed_in("essential.txt")
COSTLY = [re.compile(re.escape(line).replace(r"\*", ".*")) for line in listed_in("costly.txt")]
COSTLY_VARIANTS = frozenset(listed_in("costly_variants.txt"))
NODES = {"node", "ouro_node", "own_node", "ouro", "frail_ring", "make_ring", "mariadb", "postgres"}
"""A test that takes one of these fixtures starts a process, so it is slow."""
FIRST = ("tests/postgres/test_first_run.py", "tests/manual/test_commands.py::test_pages_one_after_the_other")
"""Each is the longest of its tier, so the other workers must have work meanwhile."""
SLOW_MODULE = re.compile(r"^pytestmark = \[?\s*pytest\.mark\.slow", re.MULTILINE)


def pytest_addoption(parser):
    parser.addoption("--tier", choices=("quick", "test", "test-all", "soak"), help="the tests of this target")
    parser.addoption("--no-skips", action="store_true", help="a test that would be skipped fails")
    parser.addoption("--no-costly", action="store_true", help="leave out the tests that CI has no time for")


def tiers_of(test, markers):
    if "soak" in markers:
        return {"soak"}
    again = {"soak"} if "timed" in markers else set()
    if "thorough" in markers or ("slow" in markers and not test.startswith(ESSENTIAL)):
        return {"test-all", *again}
    return {"test", *again} if "slow" in markers else {"quick", "test", *again}


def pytest_ignore_collect(collection_path, config):
    """The short tiers don't import modules of which they run nothing; that would double their start."""
    tier = config.option.tier
    if tier not in ("quick", "test") or not collection_path.match("test_*.py"):
        return None
    name = str(collection_path.relative_to(config.rootpath))
    if tier == "test" and any(one.startswith(name) for one in ESSENTIAL):
        return None
    return SLOW_MODULE.search(collection_path.read_text()) is not None or None


def _has_meaning(item):
    only = item.get_closest_marker("only_with")
    return only is None or all(item.callspec.params[name] == value for name, value in only.kwargs.items())


def _tiers_of_item(item):
    return tiers_of(item.nodeid, {marker.name for marker in item.iter_markers()})


def _is_costly(item, variants_seen):
    if any(pattern.match(item.nodeid) for pattern in COSTLY):
        return True
    test = item.nodeid.partition("[")[0]
    if test not in COSTLY_VARIANTS or "test-all" not in _tiers_of_item(item):
        return False
    variants_seen[test] += 1
    return variants_seen[test] % 3 != 1


def _is_wanted(item, option):
    if option.no_costly and item.get_closest_marker("costly"):
        return False
    tiers = _tiers_of_item(item)
    return option.tier in tiers if option.tier else tiers != {"soak"} or "soak" in option.markexpr


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config, items):
    wanted, others, variants_seen = [], [], Counter()
    for item in filter(_has_meaning, items):
        if "planted" in item.path.parts or "postgres_programs" in item.fixturenames:
            item.add_marker("thorough")
        if not NODES.isdisjoint(item.fixturenames):
            item.add_marker("slow")
        if _is_costly(item, variants_seen):
            item.add_marker("costly")
        (wanted if _is_wanted(item, config.option) else others).append(item)
    items[:] = sorted(wanted, key=lambda item: not item.nodeid.startswith(FIRST))
    if config.option.tier == "test" and not config.option.file_or_dir:
        unmet = [one for one in ESSENTIAL if not any(item.nodeid.startswith(one) for item in wanted)]
        if unmet:
            raise pytest.UsageError(f"tests/essential.txt names tests that are thorough or missing: {unmet}")
    config.hook.pytest_deselected(items=others)


def _judged(report, config):
    if config.option.no_skips and report.skipped and not hasattr(report, "wasxfail"):
        report.outcome = "failed"
        report.longrepr = f"{report.longrepr[2]}. This run skips nothing; .ci/run installs what tests need."
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item):
    return _judged((yield), item.config)


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector):
    return _judged((yield), collector.config)
