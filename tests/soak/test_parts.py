"""If this fails, ``make soak`` doesn't end, never reaches a part, or hides a failure."""

import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest
from tests.soak.parts import PARTS, Part, soak


def played(parts, seconds, round_s, failing=()):
    rounds = []

    def succeeds(command):
        rounds.append(command)
        return command not in failing

    return rounds, soak(parts, seconds, succeeds, clock=lambda: len(rounds) * round_s)


def test_the_time_is_shared_by_weight_and_what_a_part_leaves_goes_to_the_later_ones():
    parts = [Part(4, "once for {seconds}", repeats=False), Part(1, "a"), Part(2, "b"), Part(3, "c")]
    rounds, failed = played(parts, 610, 10)
    assert (Counter(rounds), failed) == ({"once for 244": 1, "a": 10, "b": 20, "c": 30}, [])


def test_every_part_gets_a_round_however_short_the_time():
    rounds, _ = played(PARTS, 1, 600)
    assert len(rounds) == len(PARTS)
    assert any("tests.sim.aging" in command for command in rounds)


def test_a_failure_ends_only_its_part():
    assert played([Part(1, "a"), Part(1, "b")], 40, 10, failing=["a"]) == (["a", "b", "b", "b"], ["a"])


@pytest.mark.slow
@pytest.mark.parametrize("passes", [True, False])
def test_pytest_stops_after_its_share_and_keeps_its_verdict(tmp_path, passes):
    (tmp_path / "test_one.py").write_text(
        f"def test_first(): assert {passes}\ndef test_second(): assert False\n"
    )
    options = ["--disable-plugin-autoload", "-p", "tests.soak.parts", "--soak-seconds=0"]
    command = [sys.executable, "-m", "pytest", *options, tmp_path]
    done = subprocess.run(command, cwd=Path(__file__).parents[2], capture_output=True, text=True, check=False)
    assert (done.returncode == 0) == passes
    assert "after 1 of 2 tests" in done.stdout
