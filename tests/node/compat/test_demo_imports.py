"""If this fails, the demo of a release can't import what it needs from today's package."""

from __future__ import annotations

import subprocess

import pytest
from tests.harness.released import PROJECT, RELEASE_1, RELEASE_2, RELEASE_3


@pytest.mark.slow
@pytest.mark.parametrize("release", [RELEASE_1, RELEASE_2, RELEASE_3])
def test_what_a_released_demo_imports_is_there(release: str) -> None:
    command = ["git", "-C", PROJECT, "grep", "-hE", "^ *(from|import) ourodb", release, "--", "demo/*.py"]
    found = subprocess.run(command, capture_output=True, text=True, check=False)
    if found.returncode > 1:
        pytest.skip(f"git doesn't have the release {release[:7]} here")
    assert "from ourodb.cli.admin import call" in found.stdout
    for line in found.stdout.splitlines():
        exec(line.strip(), {})
