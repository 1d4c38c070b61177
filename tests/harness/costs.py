"""What tests cost: ``pytest --costs FILE`` prints processor time by folder, and writes that of each test to the file.

The suite is bound by the processor, and wall time says little on a busy machine. A test's cost includes its fixtures
and all processes below its worker. It lacks a PostgreSQL whose node the test has killed, since that server is then an
orphan; the phases of ``.ci/run`` count orphans too.

Meanwhile a file beside it, with the suffix ``.running``, names the running tests for the time limit of ``.ci/run``.
"""

from __future__ import annotations

import os
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path

import pytest

TICKS_PER_S = os.sysconf("SC_CLK_TCK")
LOOK_EVERY_S = 0.25
"""To look at the processes below a worker costs more than a short test, so a later test gets their time."""


def pytest_addoption(parser):
    parser.addoption("--costs", type=Path, metavar="FILE", help="write each test's processor seconds there")


def pytest_configure(config):
    if config.option.costs:
        config.pluginmanager.register(Costs(config.option.costs))
        if not hasattr(config, "workerinput"):
            config.pluginmanager.register(Running(config.option.costs.with_suffix(".running")))


def _ticks_below(pid):
    ticks = 0
    with suppress(OSError):
        for thread in os.listdir(f"/proc/{pid}/task"):  # noqa: PTH208
            with suppress(OSError):
                for child in Path(f"/proc/{pid}/task/{thread}/children").read_text().split():
                    # proc_pid_stat(5): utime, stime, cutime and cstime.
                    fields = Path(f"/proc/{child}/stat").read_bytes().rpartition(b")")[2].split()
                    ticks += sum(map(int, fields[11:15])) + _ticks_below(child)
    return ticks


def _children_s():
    ended = os.times()
    return ended.children_user + ended.children_system + _ticks_below(os.getpid()) / TICKS_PER_S


class Running:
    def __init__(self, path):
        path.parent.mkdir(parents=True, exist_ok=True)
        self.path = path
        self.tests = set()

    def pytest_runtest_logstart(self, nodeid):
        self.tests.add(nodeid)
        self._write()

    def pytest_runtest_logfinish(self, nodeid):
        self.tests.discard(nodeid)
        self._write()

    def pytest_unconfigure(self):
        self.path.unlink(missing_ok=True)

    def _write(self):
        # ext4 flushes a file that was truncated to nothing and written again, so the old text is overwritten.
        with os.fdopen(os.open(self.path, os.O_WRONLY | os.O_CREAT, 0o644), "w") as file:
            file.writelines(f"{test}\n" for test in sorted(self.tests))
            file.truncate()


class Costs:
    def __init__(self, path):
        self.path = path
        self.before_s = self.children_s = self.looked_s = 0.0
        self.processor_s = Counter()
        self.wall_s = Counter()

    def _used_s(self):
        if time.monotonic() - self.looked_s > LOOK_EVERY_S:
            self.children_s, self.looked_s = _children_s(), time.monotonic()
        return time.process_time() + self.children_s

    def pytest_collection_finish(self):
        self.before_s = self._used_s()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, call):
        report = yield
        if call.when == "teardown":
            used_s = self._used_s()
            report.processor_s, self.before_s = max(0.0, used_s - self.before_s), used_s
        return report

    def pytest_runtest_logreport(self, report):
        self.processor_s[report.nodeid] += getattr(report, "processor_s", 0.0)
        self.wall_s[report.nodeid] += report.duration

    def pytest_terminal_summary(self, terminalreporter, config):
        if hasattr(config, "workerinput"):
            return
        folders = Counter()
        with self.path.open("w") as file:
            print("processor_s", "wall_s", "test", sep="\t", file=file)
            for test, seconds in self.processor_s.most_common():
                folders["/".join(Path(test.partition("::")[0]).parent.parts[:3])] += seconds
                print(f"{seconds:.3f}", f"{self.wall_s[test]:.3f}", test, sep="\t", file=file)
        terminalreporter.section(f"{folders.total():.0f} processor seconds")
        for name, seconds in folders.most_common():
            if seconds >= 1:
                terminalreporter.line(f"{seconds:6.0f} {name}")
