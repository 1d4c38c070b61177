"""Keeps the outcome of each test file as soon as it is known, so that an interrupted ``make long`` resumes.

As a plugin, ``pytest --journal FILE`` notes there whether each file that it was given has passed.
"""

from __future__ import annotations

import json
from collections import Counter
from contextlib import suppress
from pathlib import Path

import pytest

BEGUN, PASSED, FAILED = "begun", "passed", "failed"


class Journal:
    """Lines of JSON, each with news of one check. Several processes may append at once."""

    def __init__(self, path):
        self.path = path

    def note(self, check, state, **more):
        self.path.parent.mkdir(parents=True, exist_ok=True)
        with self.path.open("a") as file:
            # After a crash, the last line may be incomplete.
            file.write("\n" + json.dumps({"check": check, "state": state, **more}))

    def read(self):
        """The latest of each field, by check."""
        entries = {}
        for line in self.path.read_text().splitlines() if self.path.exists() else ():
            with suppress(json.JSONDecodeError):
                news = json.loads(line)
                entries.setdefault(news["check"], {}).update(news)
        return entries


def pytest_addoption(parser):
    parser.addoption("--journal", type=Path, metavar="FILE", help="note there which files have passed")


def pytest_configure(config):
    if config.option.journal and not hasattr(config, "workerinput"):
        config.pluginmanager.register(FileOutcomes(Journal(config.option.journal), config.args))


def _file_of(test):
    return test.partition("::")[0]


class FileOutcomes:
    def __init__(self, journal, files):
        self._journal = journal
        self._open = set(files)
        self._tests_left = None

    def _close(self, file, state):
        if file in self._open:
            self._open.remove(file)
            self._journal.note(file, state)

    def pytest_collectreport(self, report):
        """A folder that can't be collected fails all of its files."""
        if report.failed:
            for file in [file for file in self._open if Path(file).is_relative_to(_file_of(report.nodeid))]:
                self._close(file, FAILED)

    def pytest_collection_finish(self, session):
        self._tests_left = Counter(_file_of(item.nodeid) for item in session.items)

    @pytest.hookimpl(optionalhook=True)
    def pytest_xdist_node_collection_finished(self, ids):
        if self._tests_left is None:
            self._tests_left = Counter(map(_file_of, ids))

    def pytest_runtest_logreport(self, report):
        file = _file_of(report.nodeid)
        if report.failed:
            self._close(file, FAILED)
        elif report.when == "teardown":
            self._tests_left[file] -= 1
            if not self._tests_left[file]:
                self._close(file, PASSED)
        self._close_files_without_tests()

    def pytest_sessionfinish(self, exitstatus):
        if exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED:
            self._close_files_without_tests()

    def _close_files_without_tests(self):
        """A collection that was interrupted lists too few tests. So this waits until a test has run, or the end."""
        for file in self._open - set(self._tests_left or ()):
            self._close(file, PASSED)
