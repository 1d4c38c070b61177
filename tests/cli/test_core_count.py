"""How many processes ``ouro serve`` runs.

Were these to fail, a machine would get more processes than it holds, or a folder would be served without some rows.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from ourodb.base import limits
from ourodb.cli import core_count, serve
from ourodb.cli.core_count import count_for, counted
from ourodb.cli.cores import Cores, planned
from ourodb.client.local import layout
from ourodb.client.local.ring import how_to_start
from ourodb.config import Config, load
from ourodb.errors import ConfigurationProblem
from ourodb.server.memory import fitted

GIB = 1 << 30


def machine(monkeypatch: pytest.MonkeyPatch, cores: int, memory_bytes: int = 1024 * GIB) -> None:
    monkeypatch.setattr(core_count, "usable_cores", lambda: cores)
    monkeypatch.setattr(core_count, "memory_bytes", lambda: memory_bytes)


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A new folder on a machine with three cores."""
    machine(monkeypatch, 3)
    monkeypatch.setattr(core_count, "who_listens", lambda address, port: None)
    return tmp_path / "data"


def test_a_cap_of_memory_bounds_the_processes(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    machine(monkeypatch, 8)
    assert [served(folder, f"--cores 0 --memory-mb {mb}").cores for mb in (256, 1536, 65536)] == [1, 3, 8]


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


def served(folder: Path, line: str = "", **variables: str) -> Config:
    options = vars(serve.parser().parse_args([f"--data={folder}", *line.split()]))
    file = options.pop("config")
    return load(options, variables, file, counted)


@pytest.mark.parametrize("line", ["", "--durability periodic --auth password --log-level debug"])
def test_the_default_is_all_cores_and_leaves_the_next_ports_free(folder: Path, line: str) -> None:
    places = [node.cql for node in planned(served(folder, line)).nodes]
    assert places == ["127.0.0.1:9042", "127.0.70.2:9042", "127.0.70.3:9042"]


@pytest.mark.parametrize(
    "line",
    [
        "--cores 1",
        "--cql-port 0",
        "--cql-port 9042",
        "--listen 0.0.0.0",
        "--join 10.0.0.1 --replace 3",
        "--rejoin on",
        "--cache-mb 4096",
        "--log-format json",
    ],
)
def test_other_options_mean_one_process(folder: Path, line: str) -> None:
    assert served(folder, line).cores == 1


def test_variables_and_files_count_as_options(folder: Path, tmp_path: Path) -> None:
    (tmp_path / "ouro.toml").write_text('listen = "10.0.0.2"')
    assert served(folder, f"--config={tmp_path / 'ouro.toml'}").cores == 1
    assert served(folder, OURO_LISTEN="10.0.0.2").cores == 1
    assert served(folder, OURO_LISTEN="10.0.0.2", OURO_CORES="0").cores == 3
    assert Config().cores == load({}, {}).cores == 1


def test_a_taken_port_does_not_settle_a_new_folder(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        core_count, "who_listens", lambda address, port: "a process" if port == 7000 else None
    )
    assert served(folder).cores == 1


def test_by_default_a_folder_keeps_its_processes_whatever_the_options(folder: Path, tmp_path: Path) -> None:
    layout.save(folder, planned(Config(data=str(folder), cores=2)))
    assert served(folder, "--cache-mb 64").addresses_of_cores == ["127.0.0.1", "127.0.70.2"]
    elsewhere = planned(served(folder, "--listen 10.0.0.1"))
    assert [node.cql for node in elsewhere.nodes] == ["10.0.0.1:9042", "10.0.0.1:9043"]
    (tmp_path / "single").mkdir()
    (tmp_path / "single" / "CURRENT").touch()
    assert served(tmp_path / "single").cores == 1


def test_cores_share_the_memory(folder: Path) -> None:
    config = Config(data=str(folder), cores=4)
    plan = planned(config)
    layout.save(folder, plan)
    core = Config(data=str(folder / plan.nodes[1].name), memory_mb=4096)
    assert fitted(core).cache_mb == fitted(Config(data=str(folder / "other"), memory_mb=1024)).cache_mb
    # A snapshot would record the option.
    assert "--processes" not in " ".join(Cores(config, plan, ())._arguments(plan.nodes[1]))
