"""``make long`` on a small project. If this fails, it claims a pass that nobody has seen, or repeats one."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from tests.long import changes
from tests.long.areas import AREAS

pytestmark = pytest.mark.slow

PROJECT = Path(__file__).parents[2]
MAKEFILE = f"""
long-setup analyse suite-regression suite-isolation:
\t@echo $@ >> reports/ran
long-together:
\t@{sys.executable} -m pytest --disable-plugin-autoload -p xdist -p tests.long.journal -p no:cacheprovider \\
\t  --import-mode=importlib --rootdir=. --continue-on-collection-errors -n $(or $(WORKERS),0) $(FILES)
"""
TEST = """
import pathlib
def test_first():
    with open("reports/ran", "a") as ran:
        ran.write(pathlib.Path(__file__).stem + "\\n")
def test_second():
    {}
"""
OTHERS = "wheel, sql, backup, core, operations"


def git(*words):
    who = ["-c", "user.name=a", "-c", "user.email=a@example.com", "-c", "commit.gpgsign=false"]
    subprocess.run(["git", *who, *words], check=True, capture_output=True)


def write(name, text=""):
    Path(name).parent.mkdir(parents=True, exist_ok=True)
    Path(name).write_text(text)


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write("Makefile", MAKEFILE)
    write(".gitignore", "reports\n__pycache__\n")
    write("src/ourodb/cql/parser.py")
    write("tests/cql/test_a.py", TEST.format("pass"))
    write("tests/cql/test_b.py", TEST.format("pass"))
    write("tests/cql/test_empty.py")
    git("init", "--initial-branch=main")
    git("add", ".")
    git("commit", "-m", "Begin")


def long(*words, workers=0):
    """Returns what has run, and the last line without its commit."""
    write("reports/ran")
    environment = {
        **os.environ,
        "PYTHONPATH": f"{PROJECT}:{PROJECT}/src",
        "MAKEFLAGS": "",
        "WORKERS": str(workers),
    }
    command = [sys.executable, "-m", "tests.long", *words]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    head, _, outcome = done.stdout.splitlines()[-1].partition(": ")
    assert head == f"make long at {changes.commit()}", done.stderr
    assert (done.returncode == 0) == (not outcome.startswith("passed: none")), done.stdout
    return set(Path("reports/ran").read_text().split()) - {"long-setup"}, outcome


def test_a_pass_holds_until_its_file_or_a_source_changes():
    passed = f"passed: cql; failed: none; didn't run: {OTHERS}"
    assert long("cql") == ({"test_a", "test_b"}, passed)
    write("README.md", "The tests of CQL don't read it.")
    assert long("cql") == (set(), passed)
    write("tests/cql/test_b.py", TEST.format("assert True"))
    assert long("cql") == ({"test_b"}, passed)
    write("src/ourodb/cql/parser.py", "changed = True")
    assert long("cql") == ({"test_a", "test_b"}, passed)


@pytest.mark.parametrize("workers", [0, 2])
def test_after_a_mend_only_the_failures_run_and_the_last_line_says_so(workers):
    write("tests/cql/test_b.py", TEST.format("assert pathlib.Path('src/mended').exists()"))
    write("tests/cql/test_c.py", "assert __import__('os').path.exists('src/mended')\n" + TEST.format("pass"))
    assert long("cql", workers=workers)[1] == f"passed: none; failed: cql; didn't run: {OTHERS}"
    before = changes.commit()
    write("src/mended")
    assert long("cql", "--failed", workers=workers) == (
        {"test_b", "test_c"},
        f"passed: cql; failed: none; didn't run: {OTHERS}; 2 of 4 checks passed before the mend, at {before}",
    )


def test_a_run_that_dies_within_a_file_resumes_with_that_file():
    write(
        "tests/cql/test_b.py",
        TEST.format("pathlib.Path('reports/again').exists() or __import__('os')._exit(0)"),
    )
    assert long("cql")[1] == f"passed: none; failed: none; didn't run: {', '.join(AREAS)}"
    write("reports/again")
    assert long("cql")[0] == {"test_b"}


def test_an_area_has_its_targets():
    assert long("sql")[0] == {"analyse", "suite-regression", "suite-isolation"}
    assert long("sql")[0] == set()


def test_changes_count_from_main_its_upstream_or_the_last_release():
    assert changes.usual_base("release") == "release"
    git("branch", "published")
    git("branch", "--set-upstream-to=published")
    assert changes.usual_base("release") == "main@{upstream}"
    git("switch", "--create", "work")
    git("mv", "tests/cql/test_a.py", "tests/cql/test_moved.py")
    git("commit", "-m", "Move")
    git("switch", "main")
    write("docs/later.md")
    git("add", ".")
    git("commit", "-m", "Go on")
    git("switch", "work")
    write("new.py")
    assert changes.usual_base("release") == "main"
    assert changes.changed_since("main") == {"tests/cql/test_a.py", "tests/cql/test_moved.py", "new.py"}
