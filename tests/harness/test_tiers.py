"""If this fails, a test runs under no target of make, or CI passes although it skipped a test or ran out of time."""

from __future__ import annotations

import re
import subprocess
import sys
from itertools import combinations

import pytest
from tests.harness.tiers import ESSENTIAL, TESTS, listed_in, tiers_of

MARKERS = ("slow", "thorough", "timed", "soak")


@pytest.mark.parametrize("test", [ESSENTIAL[0], "tests/test_other.py::test_it"])
def test_ci_runs_each_test_once_unless_it_is_for_soak(test):
    for count in range(len(MARKERS) + 1):
        for markers in combinations(MARKERS, count):
            assert len(tiers_of(test, markers) & {"test", "test-all"}) == ("soak" not in markers)


@pytest.mark.parametrize("line", listed_in("costly.txt") + listed_in("costly_variants.txt"))
def test_the_lists_of_costly_tests_name_none_that_is_gone(line):
    files, _, test = line.partition("::")
    start = re.match(r"\w*", test)[0]
    assert any(f"def {start}" in path.read_text() for path in TESTS.parent.glob(files))


@pytest.mark.slow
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
    (tmp_path / "test_one.py").write_text(f"import pytest, time\n{text}\n")
    (tmp_path / "test_two.py").write_text("def test_it(): pass\n")
    plugins = ["--disable-plugin-autoload", "-p", "pytest_timeout", "-p", "tests.harness.tiers"]
    command = [sys.executable, "-m", "pytest", *plugins, "--no-skips", tmp_path]
    done = subprocess.run(command, cwd=TESTS.parent, capture_output=True, text=True, check=False)
    assert (done.returncode == 0) == passes, done.stdout
