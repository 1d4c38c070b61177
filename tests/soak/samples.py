"""What a node takes of its machine, as the kernel and its folder show it."""

from __future__ import annotations

import os
from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import Any

KINDS = {".sst": "data", ".blob": "data", ".log": "wal"}


def of_process(pid: int) -> dict[str, Any]:
    """Its bytes of memory, open files and processor time, and those of its children; empty if it has ended."""
    folder = Path(f"/proc/{pid}")
    try:
        status = dict(line.split(":", 1) for line in (folder / "status").read_text().splitlines())
        ticks = (folder / "stat").read_text().rpartition(")")[2].split()[11:15]
        children = [one for path in folder.glob("task/*/children") for one in path.read_text().split()]
        return {
            "memory": int(status["VmRSS"].split()[0]) << 10,
            "anonymous": int(status["RssAnon"].split()[0]) << 10,
            "threads": int(status["Threads"]),
            "files": _open_files(folder),
            "processor_s": sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK"),
            "children": [found for child in children if (found := of_process(int(child)))],
        }
    except OSError, KeyError:
        return {}


def _open_files(folder: Path) -> Counter[str]:
    found: Counter[str] = Counter()
    for descriptor in (folder / "fd").iterdir():
        with suppress(OSError):
            target = descriptor.readlink()
            found[_kind(target) if target.is_absolute() else str(target).partition(":")[0]] += 1
    return found


def of_folder(folder: Path) -> Counter[str]:
    """Bytes by kind of file. A file with several links counts once, so a backup has only what the store gave up."""
    found: Counter[str] = Counter()
    seen = set()
    for parent, _, names in os.walk(folder):
        for name in names:
            with suppress(OSError):
                status = Path(parent, name).stat()
                if status.st_ino not in seen:
                    seen.add(status.st_ino)
                    found[
                        "backup" if Path(parent).is_relative_to(folder / "backup") else _kind(Path(name))
                    ] += status.st_size
    return found


def _kind(path: Path) -> str:
    if path.stem.isdigit():
        return KINDS.get(path.suffix, "other")
    return next(
        (kind.lower() for kind in ("MANIFEST", "LOG", "audit") if path.name.startswith(kind)), "other"
    )
