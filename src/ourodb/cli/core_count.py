"""Decides how many processes ``ouro serve --cores 0`` runs.

A data folder keeps the processes that it has, since each holds a share of the rows. A new one gets one for each core.
"""

from __future__ import annotations

from pathlib import Path

from ourodb import limits
from ourodb.cli.local import layout
from ourodb.machine import memory_bytes, usable_cores


def count_for(folder: Path) -> int:
    """Return the number of processes for a data folder.

    Raises:
        LayoutError: the folder can't be read.
    """
    if layout.is_there(folder):
        plan = layout.load(folder)
        return len(plan.nodes) if plan.is_of_cores else 1
    if not _is_new(folder):
        return 1
    return max(min(usable_cores(), memory_bytes() // limits.CORE_MEMORY_BYTES, limits.CORES_CHOSEN_MAX), 1)


def _is_new(folder: Path) -> bool:
    """Whether the folder is missing or empty. A damaged store may lack any one file, and must be reported."""
    try:
        return all(path.name == "lost+found" for path in folder.iterdir())
    except OSError as error:
        return isinstance(error, FileNotFoundError)
