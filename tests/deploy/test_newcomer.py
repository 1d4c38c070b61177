"""OuroDB as a newcomer gets it: in a new environment, outside the checkout, and not as root.

If these fail, the package lacks a file or a dependency that the checkout has, or its advice leads a newcomer astray.
"""

from __future__ import annotations

import os
import re
import runpy
import shlex
import shutil
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from tests.harness.namespaces import need_namespaces
from tests.harness.native import load
from tests.manual.pages import README, ROOT, commands, text_of
from tests.manual.terminal import Terminal

from ourodb.cli import main

USER = 65534
SYSTEM_PATH = "/usr/local/bin:/usr/bin:/bin"
"""The Python that runs the tests may lie in the home of root."""
PYTHON = f"python3.{sys.version_info.minor}"
UV = "./uv --quiet --system-certs"


def as_user(home: Path, script: str) -> list[str]:
    return [
        *("setpriv", f"--reuid={USER}", f"--regid={USER}", "--clear-groups"),
        *("env", f"--chdir={home}", "--unset=PYTHONPATH", f"HOME={home}", f"TMPDIR={home}"),
        *(f"UV_CACHE_DIR={home}/cache", f"PATH={SYSTEM_PATH}", "bash", "-ec", script),
    ]


@pytest.fixture(scope="module")
def home() -> Iterator[Path]:
    """The user's folder, with uv, the locked versions, and the sources as a repository and as a wheel."""
    need_namespaces()
    # Only root may enter pytest's folders.
    with tempfile.TemporaryDirectory(prefix="ouro-newcomer-") as name:
        home = Path(name)
        built = shutil.ignore_patterns("*.so", "*.egg-info", "__pycache__")
        shutil.copytree(ROOT / "src", home / "repository" / "src", ignore=built)
        (home / "repository" / "deploy").mkdir()
        for file in load("wheels", ROOT / "deploy" / "wheels.py").SOURCES:
            shutil.copy(ROOT / file, home / "repository" / file)
        shutil.copy(ROOT / "requirements" / "dev.txt", home)
        shutil.copy(Path(sys.executable).with_name("uv"), home)
        for path in (home, *home.rglob("*")):
            os.chown(path, USER, USER)
        script = f"""
            git init --quiet repository
            git -C repository add .
            git -C repository -c user.name=Ann -c user.email=ann@example.com commit --quiet --message Sources
            {UV} build --python {PYTHON} --wheel --out-dir . repository
        """
        subprocess.run(as_user(home, script), check=True)
        yield home


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_the_demo_and_the_readme_run(home: Path, tmp_path: Path) -> None:
    """The demo runs from the wheel, without extras. The README runs from the repository, which replaces it."""
    (statements,) = (command.text for command in commands(README) if command.language == "cql")
    python = (
        "from cassandra.cluster import Cluster, ConsistencyLevel; session = Cluster().connect();"
        "session.default_consistency_level = ConsistencyLevel.QUORUM;"
        f"print([list(session.execute(line)) for line in {statements.splitlines()}])"
    )

    def install(name: str, url: str) -> None:
        script = f"{UV} pip install --python ./venv --constraint dev.txt '{name} @ {url}'"
        subprocess.run(as_user(home, script), check=True)

    def run(script: str) -> str:
        result = terminal.type(shlex.join(as_user(home, f". venv/bin/activate; {script}")))
        assert result.code == 0, result.output
        return result.output

    subprocess.run(as_user(home, f"{PYTHON} -m venv --without-pip venv"), check=True)
    with closing(Terminal(tmp_path)) as terminal:
        install("ourodb", next(home.glob("*.whl")).as_uri())
        assert "10000" in run("echo 'SELECT * FROM bank.accounts;' | ouro demo")
        assert not list(home.glob("ouro-demo-*"))
        install("ourodb[start]", f"git+{home.as_uri()}/repository")
        assert "vcs_info" in run("cat venv/lib/*/site-packages/ourodb-*/direct_url.json")
        printed = run(f"cd venv; ouro up; python -c {shlex.quote(python)}; ouro down --kill")
        assert "12.50" in printed


def test_one_extra_has_the_driver_joins_imports_and_postgres() -> None:
    extras = tomllib.loads(text_of("pyproject.toml"))["project"]["optional-dependencies"]
    assert extras["start"] == ["ourodb[driver,sql,import,postgres]"]
    assert {"driver", "sql", "import", "postgres"} <= set(extras)


@pytest.mark.slow
@pytest.mark.parametrize("system", ["darwin", "win32"])
def test_other_systems_are_told_of_linux(system: str, monkeypatch: pytest.MonkeyPatch) -> None:
    setup = str(ROOT / "setup.py")
    # setuptools asks for the platform as it is imported.
    import setuptools.command.build_ext  # noqa: F401

    for start in (main, lambda: runpy.run_path(setup)):
        with monkeypatch.context() as patch, pytest.raises(SystemExit, match=r"needs Linux.*container.*WSL"):
            patch.setattr(sys, "platform", system)
            start()


def test_nothing_advises_installing_from_an_index() -> None:
    """The project publishes no package, so the name there could be a stranger's."""
    by_name = re.compile(rb"""pip install\s+['"]?ourodb(?!\S* @)""")
    files = [ROOT / README, *ROOT.glob("docs/**/*.md"), *ROOT.glob("src/**/*.py")]
    assert [file for file in files if by_name.search(file.read_bytes())] == []
