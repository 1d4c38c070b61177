"""``make soak``: share some minutes among all searches for new bugs. ``python -m tests.soak.parts MINUTES``.

A part runs in short rounds with fresh seeds until its share is used. No round is cut off, since most judge only at
their end, and each part gets at least one. So a soak of a few minutes takes longer than it was given.

As a plugin, ``pytest --soak-seconds N`` takes the files in an order that ``OURO_SEED`` draws, and starts no test after
that time. Successive soaks thus reach different tests; ``make soak-tests`` runs them all.
"""

from __future__ import annotations

import argparse
import os
import secrets
import subprocess
import sys
import time
from random import Random
from typing import NamedTuple

import pytest

PYTHON = f"PYTHONPATH=build/compiled {sys.executable} -m"
SIMULATOR = f"{PYTHON} ourodb.sim --shrink --fresh"
SCRIPTS = f"{PYTHON} tests.postgres.differential --fresh"


class Part(NamedTuple):
    """``command`` is one round, for the shell. It may use a fresh ``{seed}``, and the ``{seconds}`` of the share."""

    weight: int
    command: str
    repeats: bool = True


PARTS = (
    Part(1, f"{PYTHON} benchmarks oracle_loss", repeats=False),
    Part(2, "make --no-print-directory soak-restarts", repeats=False),
    Part(4, f"{PYTHON} tests.postgres.faults reports/faults-{{seed}} --seed {{seed}} --faults 11"),
    Part(4, f"{PYTHON} tests.postgres.standby reports/standby-{{seed}} --seed {{seed}}"),
    Part(1, f"{SCRIPTS} 40"),
    Part(1, f"{SCRIPTS} 20 --three-servers"),
    Part(1, f"{SCRIPTS} 20 --tiny"),
    Part(1, f"{SCRIPTS} 20 --three-servers --migrations"),
    Part(1, f"{SCRIPTS} 20 --three-servers --parallel"),
    Part(1, f"{SCRIPTS} 10 --tiny --access-paths --parallel"),
    Part(1, f"{SCRIPTS} 10 --three-servers --gist"),
    Part(
        20,
        "make --no-print-directory soak-tests OURO_SEED={seed} PYTEST_ARGS=--soak-seconds={seconds}",
        False,
    ),
    Part(
        5, f"{PYTHON} tests.soak reports/soak-{{seed}} --seed {{seed}} --seconds {{seconds}}", repeats=False
    ),
    Part(3, f"{SIMULATOR} 10 --workload open"),
    Part(2, f"{SIMULATOR} 10 --workload change-log"),
    Part(2, f"{SIMULATOR} 10 --workload machines"),
    Part(2, f"{sys.executable} -m tests.sim.aging --fresh 4"),
    Part(8, f"{SIMULATOR} 20"),
)
"""The simulator's short rounds come last, and even out what the others have taken too much or too little."""
SHARE_S_MIN = 60
"""A shorter load would end before its first fault."""


def _succeeds(command):
    print(command, flush=True)
    return subprocess.run(command, shell=True, check=False).returncode == 0


def soak(parts, seconds, succeeds=_succeeds, clock=time.monotonic):
    """Return the commands that have failed. A part ends at its first failure, and the next one goes on."""
    end_s, failed = clock() + seconds, []
    for number, part in enumerate(parts):
        share_s = (end_s - clock()) * part.weight / sum(later.weight for later in parts[number:])
        share_end_s = clock() + share_s
        while True:
            began_s = clock()
            command = part.command.format(
                seed=secrets.randbelow(10**9), seconds=max(int(share_s), SHARE_S_MIN)
            )
            if not succeeds(command):
                failed.append(command)
                break
            round_s = clock() - began_s
            if not part.repeats or clock() + round_s > share_end_s:
                break
    return failed


def pytest_addoption(parser):
    parser.addoption("--soak-seconds", type=float, metavar="N", help="start no test after this time")


def pytest_configure(config):
    if config.option.soak_seconds is not None:
        config.pluginmanager.register(Share(config.option.soak_seconds))


class Share:
    def __init__(self, seconds):
        self._seconds = seconds
        self._end_s = None

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items):
        seed = os.environ.get("OURO_SEED")
        items.sort(key=lambda item: Random(f"{seed} {item.path.name}").random())

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_protocol(self, item):
        session = item.session
        if self._end_s is None:
            self._end_s = time.monotonic() + self._seconds
        elif time.monotonic() > self._end_s:
            reached = f"{session.items.index(item)} of {len(session.items)} tests"
            pytest.exit(f"the time is over after {reached}", returncode=int(session.testsfailed > 0))


if __name__ == "__main__":
    parser = argparse.ArgumentParser("python -m tests.soak.parts", description=__doc__.partition("\n")[0])
    parser.add_argument("minutes", type=float)
    failures = soak(PARTS, parser.parse_args().minutes * 60)
    print(*(f"failed: {command}" for command in failures), sep="\n")
    print(f"make soak: {len(PARTS) - len(failures)} of {len(PARTS)} parts found nothing wrong")
    sys.exit(bool(failures))
