"""Which target runs a test: ``pytest --tier NAME``. The test's markers decide.

- none: the test takes less than a third of a second, in pytest's process. It runs in ``make quick`` and ``make test``.
- ``slow``: the test takes longer, or starts a process. It runs in ``make long``, unless it has one of the next markers.
- ``smoke``: a slow test that runs in ``make test``.
- ``gate``: a slow test that runs in ``.ci/run``. Its nodes are uncompiled, so give them a small load.
- ``soak``: the test asserts on the wall clock, or is a long sweep, a further seed or a further size. It runs only in
  ``make soak``, or with ``pytest -m soak``.

``smoke`` and ``gate`` take the ids of the variants that they mean: ``@pytest.mark.gate("kill-url")`` leaves the other
variants long, also those that somebody adds later. Without ids they mean all variants.

``make soak`` sets ``OURO_FULL=1`` and a fresh ``OURO_SEED``. Some tests then run longer, or also check that clients are
served in every second. With ``soak(also=True)`` such a test runs there, and keeps its other tier.

Mark a whole module with ``pytestmark = pytest.mark.slow``, and the short targets don't even import it. Without
``--tier``, pytest runs all tests but those of the soak.
"""

from __future__ import annotations

import re

import pytest

TIERS = ("quick", "test", "gate", "long", "soak")
NODES = {
    *("node", "ouro_node", "own_node", "ouro", "frail_ring", "make_ring"),
    *("mariadb", "postgres", "postgres_programs"),
}
"""A test that takes one of these fixtures starts a process, so it is slow."""
FIRST = ("tests/postgres/test_first_run.py", "tests/manual/test_commands.py::test_pages_one_after_the_other")
"""Each is the longest of its tier, so the other workers must have work meanwhile."""
SLOW_MODULE = re.compile(r"^pytestmark = \[?\s*pytest\.mark\.slow", re.MULTILINE)


def pytest_addoption(parser):
    parser.addoption("--tier", choices=TIERS, help="the tests of this target")
    parser.addoption("--no-skips", action="store_true", help="a test that would be skipped fails")


def _variant_of(item):
    return item.callspec.id if hasattr(item, "callspec") else None


def _asks_for(item, name):
    return any(not marker.args or _variant_of(item) in marker.args for marker in item.iter_markers(name))


def tiers_of(item):
    """Exactly one of test, gate and long, unless the test is only for the soak."""
    also_in_soak = [marker.kwargs.get("also", False) for marker in item.iter_markers("soak")]
    if not all(also_in_soak):
        return {"soak"}
    again = {"soak"} if also_in_soak else set()
    if _asks_for(item, "smoke"):
        return {"test", *again}
    if _asks_for(item, "gate"):
        return {"gate", *again}
    return {"long", *again} if item.get_closest_marker("slow") else {"quick", "test", *again}


def pytest_ignore_collect(collection_path, config):
    """The short tiers don't import modules of which they run nothing; that would double their start."""
    tier = config.option.tier
    if tier not in ("quick", "test", "gate") or not collection_path.match("test_*.py"):
        return None
    text = collection_path.read_text()
    if tier == "gate":
        return "mark.gate" not in text or None
    if tier == "test" and "mark.smoke" in text:
        return None
    return SLOW_MODULE.search(text) is not None or None


@pytest.hookimpl(wrapper=True)
def pytest_pycollect_makeitem():
    """A variant that is renamed would leave its short tier unnoticed, so a marker's unknown id is an error."""
    made = yield
    items = made if isinstance(made, list) else []
    named = {
        variant
        for item in items
        for marker in item.own_markers
        if marker.name in ("smoke", "gate")
        for variant in marker.args
    }
    if unknown := named - set(map(_variant_of, items)):
        pytest.fail(f"a marker of {items[0].originalname} names no variant: {sorted(unknown)}", pytrace=False)
    return made


def _has_meaning(item):
    only = item.get_closest_marker("only_with")
    return only is None or all(item.callspec.params[name] == value for name, value in only.kwargs.items())


def _is_wanted(item, option):
    tiers = tiers_of(item)
    return option.tier in tiers if option.tier else tiers != {"soak"} or "soak" in option.markexpr


def _is_slow(item):
    asks = item.get_closest_marker("smoke") or item.get_closest_marker("gate")
    return asks or "planted" in item.path.parts or not NODES.isdisjoint(item.fixturenames)


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config, items):
    wanted, others = [], []
    for item in filter(_has_meaning, items):
        if _is_slow(item):
            item.add_marker("slow")
        (wanted if _is_wanted(item, config.option) else others).append(item)
    items[:] = sorted(wanted, key=lambda item: not item.nodeid.startswith(FIRST))
    config.hook.pytest_deselected(items=others)


def _judged(report, config):
    if config.option.no_skips and report.skipped and not hasattr(report, "wasxfail"):
        report.outcome = "failed"
        report.longrepr = f"{report.longrepr[2]}. This run skips nothing; .ci/install gets what tests need."
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item):
    return _judged((yield), item.config)


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector):
    return _judged((yield), collector.config)
