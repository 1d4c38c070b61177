"""Released states of the project, as git has them: their nodes run from sources of their own."""

from __future__ import annotations

import io
import subprocess
import tarfile
import tempfile
from contextlib import suppress
from pathlib import Path

import pytest

RELEASE_1 = "438a012dbcc7d5edf24a01008497f99ac8881e88"
RELEASE_2 = "b5f00b098d7b97bb945378b8a31b78879b876f5e"
RELEASE_3 = "c15e8f425fd5a0a14dae2a9bf346d46d82f631cb"
RELEASE_4 = "d9f7fa1647ee20e0b3df435e933529bfaa64fae7"
RELEASE_5 = "d7cf532069837acc2fd55b487221b3abe1cbfda7"
RELEASE_6 = "2c83e5a24b77ba33dff1423d4976bbb562daa108"
RELEASE_7 = "d14c319eb34f452f395dd99fcf5507deffccc19e"
VERSIONS = {
    RELEASE_1: "0.1.0",
    RELEASE_2: "0.2.0",
    RELEASE_3: "0.2.0",
    RELEASE_4: "0.3.0",
    RELEASE_5: "0.4.0",
    RELEASE_6: "0.5.0",
    RELEASE_7: "0.6.0",
}
"""What each release calls itself, oldest first."""
PROJECT = Path(__file__).resolve().parents[2]
UNPACKED = PROJECT / "build" / "released"
"""Tests share the sources, so that Python compiles them once."""


def sources(folder: Path, commit: str = RELEASE_1) -> Path:
    """A link in the folder to the packages of the released state, to be put first on PYTHONPATH.

    The test is skipped where git, or its history that far back, isn't at hand.
    """
    shared = UNPACKED / commit[:7]
    if not shared.exists():
        _unpack(commit, shared)
    folder.mkdir(parents=True, exist_ok=True)
    with suppress(FileExistsError):
        (folder / "src").symlink_to(shared)
    return folder / "src"


def extract(archive: tarfile.TarFile, folder: Path | str) -> None:
    archive.extractall(folder, filter="data")


def unpack(path: Path, folder: Path | str) -> None:
    with tarfile.open(path) as archive:
        extract(archive, folder)


def _unpack(commit: str, shared: Path) -> None:
    try:
        packed = subprocess.run(
            ["git", "-C", PROJECT, "archive", commit, "src"], capture_output=True, check=True
        )
    except (OSError, subprocess.CalledProcessError) as error:
        pytest.skip(f"git doesn't have the released state {commit[:7]} here: {error}")
    UNPACKED.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=UNPACKED) as own:
        with tarfile.open(fileobj=io.BytesIO(packed.stdout)) as archive:
            extract(archive, own)
        try:
            Path(own, "src").rename(shared)
        except OSError:
            # Another worker may have been quicker.
            if not shared.exists():
                raise
