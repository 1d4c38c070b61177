"""If this fails, a hint names a folder or a tool that the user doesn't have, or installs another release."""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Any

import pytest

from ourodb import __version__
from ourodb.base import installer
from ourodb.base.installer import how_to_install
from ourodb.cli.output import folded

GIT = {"url": "https://example.com/o.git", "vcs_info": {"vcs": "git", "commit_id": "c0ffee"}}
AT_GIT = "@ git+https://example.com/o.git@c0ffee'`"
AGAIN = "--force-reinstall --no-deps --no-cache-dir"
SOURCES = "` in the folder of OuroDB's sources"


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An active environment with pip, and OuroDB from an index."""
    for name in ("bin/pip", "pip.py", "ourodb-1.dist-info/INSTALLER", "my code/o.whl"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text("pip")
    (tmp_path / "bin/pip").chmod(0o755)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setenv("PATH", f"{tmp_path}/bin")
    monkeypatch.setattr(sys, "prefix", str(tmp_path))
    monkeypatch.setattr(sys, "executable", f"{tmp_path}/bin/python")
    monkeypatch.setattr(installer, "is_compiled", lambda: False)
    return tmp_path


def came_from(home: Path, origin: dict[str, Any]) -> None:
    (home / "ourodb-1.dist-info/direct_url.json").write_text(json.dumps(origin).replace("~", str(home)))


@pytest.mark.parametrize(
    ("origin", "adds", "compiles"),
    [
        (GIT, f"'ourodb[sql] {AT_GIT}", f"{AGAIN} 'ourodb {AT_GIT}"),
        ({"url": "file://~/my%20code", "dir_info": {}}, "'~/my code[sql]'`", "'~/my code'`"),
        ({"url": "file://~", "dir_info": {"editable": True}}, "-e '~[sql]'`", "~`"),
        ({"url": "file://~/my%20code/o.whl", "archive_info": {}}, "'~/my code/o.whl[sql]'`", f".{SOURCES}"),
        ({"url": "file://~/gone", "dir_info": {}}, f"'.[sql]'{SOURCES}", f".{SOURCES}"),
        (None, f"'ourodb[sql]=={__version__}'`", f".{SOURCES}"),
    ],
)
def test_the_hint_repeats_the_source(home: Path, origin: Any, adds: str, compiles: str) -> None:
    if origin:
        came_from(home, origin)
    assert how_to_install("sql").replace(str(home), "~") == f"`pip install {adds}"
    assert how_to_install(compiled=True).replace(str(home), "~") == f"`OURO_COMPILE=1 pip install {compiles}"


def test_a_nodes_hint_needs_no_active_environment(home: Path) -> None:
    hint = how_to_install(compiled=True, for_any_shell=True)
    assert hint.startswith(f"`OURO_COMPILE=1 {home}/bin/python -m pip install ")


def test_a_narrow_terminal_breaks_no_hint(home: Path) -> None:
    came_from(home, GIT)
    assert how_to_install("sql") in folded(f"Run {how_to_install('sql')}, and restart", 30)


def test_a_local_repository_gets_the_host_that_older_pips_need(home: Path) -> None:
    came_from(home, GIT | {"url": "file://~"})
    assert f" @ git+file://localhost{home}@c0ffee'" in how_to_install("sql")


def test_the_hint_repeats_the_tool_and_keeps_what_is_there(
    home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    came_from(home, GIT)
    monkeypatch.setenv("PATH", "")
    assert how_to_install("s3").startswith(f"`{home}/bin/python -m pip install ")
    (home / "uv-receipt.toml").write_text('[tool]\nrequirements = [{ name = "ourodb", extras = ["sql"] }]')
    assert how_to_install("s3") == f"`uv tool install 'ourodb[s3,sql] {AT_GIT}"
    (home / "pipx_metadata.json").touch()
    monkeypatch.setattr(installer, "is_compiled", lambda: True)
    assert how_to_install("s3") == f"`OURO_COMPILE=1 pipx runpip {home.name} install 'ourodb[s3] {AT_GIT}"
