"""If this fails, a test runs under the wrong target, or CI passes although it skipped a test or ran out of time."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
from tests.harness.tiers import TIERS

pytestmark = [pytest.mark.slow, pytest.mark.gate]

PROJECT = Path(__file__).parents[2]
MARKED = """
def test_fast(): pass

@mark.slow
def test_slow(): pass

def test_with_a_node(node): pass

@mark.gate
@mark.parametrize("n", [1, pytest.param(2, marks=mark.soak)])
def test_whole(n): pass

@mark.smoke("1")
@mark.gate("1", "2")
@mark.parametrize("n", [1, 2, 3])
def test_named(n): pass

@mark.slow
@mark.soak(also=True)
@mark.parametrize("n", [1, pytest.param(2, marks=mark.soak)])
def test_also(n): pass
"""


def run_pytest(folder, text, *options):
    (folder / "test_one.py").write_text(f"import pytest, time\nfrom pytest import mark\n{text}\n")
    (folder / "test_two.py").write_text("def test_other(): pass\n")
    plugins = ["--disable-plugin-autoload", "-p", "pytest_timeout", "-p", "tests.harness.tiers"]
    command = [sys.executable, "-m", "pytest", *plugins, *options, folder]
    return subprocess.run(command, cwd=PROJECT, capture_output=True, text=True, check=False)


def test_the_markers_choose_the_tier(tmp_path):
    def listed(tier):
        lines = run_pytest(tmp_path, MARKED, "--collect-only", "-q", "--tier", tier).stdout.splitlines()
        return {
            line.partition("::test_")[2] for line in lines if "test_one.py::" in line and "warn" not in line
        }

    assert {tier: listed(tier) for tier in TIERS} == {
        "quick": {"fast"},
        "test": {"fast", "named[1]"},
        "gate": {"whole[1]", "named[2]"},
        "long": {"slow", "with_a_node", "named[3]", "also[1]"},
        "soak": {"whole[2]", "also[1]", "also[2]"},
    }


def test_a_marker_must_name_variants_that_exist(tmp_path):
    done = run_pytest(tmp_path, '@mark.gate("3")\n@mark.parametrize("n", [1, 2])\ndef test_it(n): pass')
    assert done.returncode
    assert "a marker of test_it names no variant: ['3']" in done.stdout


@pytest.mark.parametrize(
    ("text", "passes"),
    [
        ("def test_it(): pass", True),
        ("def test_it(): pytest.skip('no tool')", False),
        ("@pytest.mark.skipif(True, reason='no tool')\ndef test_it(): pass", False),
        ("pytest.importorskip('no_tool')", False),
        ("@pytest.mark.timeout(0.1)\ndef test_it(): time.sleep(60)", False),
    ],
)
def test_a_skip_or_a_timeout_fails_the_run(tmp_path, text, passes):
    done = run_pytest(tmp_path, text, "--no-skips")
    assert (done.returncode == 0) == passes, done.stdout


def test_a_run_that_is_out_of_time_names_its_test_and_leaves_no_process(tmp_path):
    """The test itself sends the alarm, once it has started a process in a session of its own, as a node is."""
    (tmp_path / "test_one.py").write_text(f"""
import os, pathlib, signal, subprocess, time
def test_quick(): pass
def test_endless():
    child = subprocess.Popen(["sleep", "60"], start_new_session=True)
    pathlib.Path("{tmp_path}/pid").write_text(str(child.pid))
    os.kill(os.getppid(), signal.SIGALRM)
    time.sleep(60)
""")
    tests = [
        "--disable-plugin-autoload",
        "-p",
        "tests.harness.costs",
        f"--costs={tmp_path}/tests.tsv",
        tmp_path,
    ]
    command = [
        sys.executable,
        ".ci/phase",
        "--within",
        "60",
        "the run",
        sys.executable,
        "-m",
        "pytest",
        *tests,
    ]
    environment = {**os.environ, "PHASES": str(tmp_path)}
    done = subprocess.run(command, cwd=PROJECT, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 124, done.stdout
    phase, test = done.stderr.partition("These were running:")[2].strip().splitlines()
    assert (phase, test.rpartition("::")[2]) == ("the run", "test_endless")
    assert not Path("/proc", (tmp_path / "pid").read_text()).exists()
