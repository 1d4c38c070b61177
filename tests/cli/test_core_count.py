"""How many processes ``ouro serve --cores 0`` runs.

Were these to fail, a machine would get more processes than it holds, or a folder would be served without some rows.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from ourodb import limits
from ourodb.cli import core_count, serve
from ourodb.cli.core_count import count_for
from ourodb.cli.cores import planned
from ourodb.cli.local import layout
from ourodb.cli.local.ring import how_to_start
from ourodb.config import Config
from ourodb.errors import ConfigurationProblem

GIB = 1 << 30


def machine(monkeypatch: pytest.MonkeyPatch, cores: int, memory_bytes: int = 1024 * GIB) -> None:
    monkeypatch.setattr(core_count, "usable_cores", lambda: cores)
    monkeypatch.setattr(core_count, "memory_bytes", lambda: memory_bytes)


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A new folder on a machine with three cores."""
    machine(monkeypatch, 3)
    return tmp_path / "data"


@pytest.mark.parametrize(
    ("cores", "memory_bytes", "count"),
    [(1, 64 * GIB, 1), (8, GIB // 2, 1), (8, 5 * GIB // 2, 2), (128, 512 * GIB, limits.CORES_CHOSEN_MAX)],
)
def test_the_machine_bounds_the_number(
    folder: Path, monkeypatch: pytest.MonkeyPatch, cores: int, memory_bytes: int, count: int
) -> None:
    machine(monkeypatch, cores, memory_bytes)
    assert count_for(folder) == count


def test_only_an_empty_folder_is_new(folder: Path) -> None:
    (folder / "lost+found").mkdir(parents=True)
    assert count_for(folder) == 3
    (folder / "000012.sst").touch()
    assert count_for(folder) == 1


def test_a_folder_keeps_its_processes(folder: Path) -> None:
    layout.save(folder, planned(Config(data=str(folder), cores=2, core_addresses="10.0.0.11,10.0.0.12")))
    assert count_for(folder) == 2
    assert "--cores 2 --core-addresses 10.0.0.11,10.0.0.12 --data" in how_to_start(folder)
    layout.save(folder, layout.spread(3))
    assert count_for(folder) == 1


def test_restored_cores_are_not_hidden_by_a_new_store(folder: Path) -> None:
    (folder / "core1").mkdir(parents=True)
    (folder / "core1" / "CURRENT").touch()
    assert count_for(folder) == 1
    with pytest.raises(ConfigurationProblem, match="--cores N"):
        serve._check_folder(Config(data=str(folder)))
