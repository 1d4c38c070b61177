"""What git says of the work tree: its commit, its changes, and a hash of what each test rests on."""

from __future__ import annotations

import hashlib
import subprocess
from pathlib import Path

from tests.long.areas import is_test


def _git(*words):
    return subprocess.run(["git", *words], capture_output=True, text=True, check=True).stdout


def _paths(command, *words):
    return set(_git(command, "-z", *words).split("\0")) - {""}


def _is_known(revision):
    return (
        subprocess.run(
            ["git", "rev-parse", "--verify", revision], capture_output=True, check=False
        ).returncode
        == 0
    )


def files():
    """All that are committed or could be."""
    listed = _paths("ls-files", "--cached", "--others", "--exclude-standard")
    return sorted(path for path in listed if Path(path).is_file())


def commit():
    return _git("rev-parse", "--short=9", "HEAD").strip() + " with changes" * bool(changed_since("HEAD"))


def usual_base(last_release):
    """What a branch will be merged into. For main itself that is its upstream, or else the last release."""
    on_main = _git("branch", "--show-current").strip() == "main"
    candidates = ["main@{upstream}"] if on_main else ["main", "origin/main"]
    return next(filter(_is_known, candidates), last_release)


def changed_since(base):
    """The paths that differ from where HEAD left the base, committed or not. A moved file has two."""
    fork = _git("merge-base", base, "HEAD").strip()
    return _paths("diff", "--name-only", "--no-renames", fork) | _paths(
        "ls-files", "--others", "--exclude-standard"
    )


def hash_of(paths, *, salt=""):
    digest = hashlib.sha256(salt.encode())
    for path in paths:
        digest.update(path.encode() + hashlib.sha256(Path(path).read_bytes()).digest())
    return digest.hexdigest()[:20]


def hashes_of_sources(areas):
    """For each area, a hash of all files but the tests. Only that of operations has the manual, which it types."""
    sources = [path for path in files() if not is_test(path)]
    code = hash_of(path for path in sources if not path.endswith(".md"))
    with_manual = hash_of((path for path in sources if path.endswith(".md")), salt=code)
    return {area: with_manual if area == "operations" else code for area in areas}
