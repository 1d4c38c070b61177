"""How many processes ``ouro serve`` runs by default.

Were these to fail, a command that means one node would start several, or a folder would be served without some rows.
"""

from __future__ import annotations

import socket
from collections.abc import Collection
from dataclasses import replace
from pathlib import Path

import pytest
from tests.cli import free_ports

from ourodb import limits
from ourodb.cli import core_count, serve
from ourodb.cli.cores import planned
from ourodb.cli.local import layout
from ourodb.cli.local.ring import how_to_start
from ourodb.config import OPTIONS, Config
from ourodb.errors import ConfigurationProblem

GIB = 1 << 30
THREE = (3, "127.0.0.1,127.0.70.2,127.0.70.3")
ONE = (1, "")


def machine(monkeypatch: pytest.MonkeyPatch, cores: int, memory_bytes: int = 1024 * GIB) -> None:
    monkeypatch.setattr(core_count, "usable_cores", lambda: cores)
    monkeypatch.setattr(core_count, "memory_bytes", lambda: memory_bytes)


@pytest.fixture
def config(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Config:
    """For a new folder on a machine with three cores. Its ports stand for the default ones."""
    machine(monkeypatch, 3)
    cql, peer, admin = free_ports(addresses=1)
    return Config(data=str(tmp_path / "data"), cql_port=cql, peer_port=peer, admin_port=admin)


def chosen(config: Config, given: Collection[str] = ()) -> tuple[int, str]:
    config = core_count.with_cores(config, given)
    return config.cores, config.core_addresses


def test_nearly_every_option_means_one_node(config: Config) -> None:
    assert chosen(config) == THREE
    several = {name for name in OPTIONS if chosen(config, [name]) != ONE}
    assert several == {"data", "durability", "log_level", "cores"}
    assert chosen(config, ["cores", "listen", "join"]) == (3, "")


@pytest.mark.parametrize(
    ("cores", "memory_bytes", "count"),
    [(1, 64 * GIB, 1), (8, GIB // 2, 1), (8, 5 * GIB // 2, 2), (128, 512 * GIB, limits.CORES_CHOSEN_MAX)],
)
def test_the_machine_bounds_the_number(
    config: Config, monkeypatch: pytest.MonkeyPatch, cores: int, memory_bytes: int, count: int
) -> None:
    machine(monkeypatch, cores, memory_bytes)
    assert chosen(config)[0] == chosen(config, ["cores"])[0] == count


def test_only_an_empty_folder_is_new(config: Config) -> None:
    (config.data_path / "lost+found").mkdir(parents=True)
    assert chosen(config) == THREE
    (config.data_path / "000012.sst").touch()
    assert chosen(config) == chosen(config, ["cores"]) == ONE


def test_a_folder_keeps_its_processes(config: Config, monkeypatch: pytest.MonkeyPatch) -> None:
    layout.save(config.data_path, planned(core_count.with_cores(config, ())))
    for cores in (1, 8):
        machine(monkeypatch, cores)
        assert chosen(config) == chosen(config, ["auth", "cores"]) == THREE
        assert chosen(config, ["listen"]) == (3, "")
    layout.save(config.data_path, planned(replace(config, cores=4)))
    assert chosen(config) == (4, "")
    layout.save(config.data_path, layout.spread(3))
    assert chosen(config) == ONE


def test_addresses_on_a_network_have_to_be_named_again(config: Config) -> None:
    layout.save(config.data_path, planned(replace(config, cores=2, core_addresses="10.0.0.11,10.0.0.12")))
    assert chosen(config) == ONE
    assert "--cores 2 --core-addresses 10.0.0.11,10.0.0.12 --data" in how_to_start(config.data_path)
    with pytest.raises(ConfigurationProblem, match="several nodes"):
        serve._check_folder(config)


def test_restored_cores_are_not_hidden_by_a_new_store(config: Config) -> None:
    (config.data_path / "core1").mkdir(parents=True)
    (config.data_path / "core1" / "CURRENT").touch()
    assert chosen(config) == ONE
    with pytest.raises(ConfigurationProblem, match="--cores N"):
        serve._check_folder(config)


@pytest.mark.parametrize("address", ["127.0.0.1", "127.0.70.3"])
def test_a_port_that_is_taken_leaves_one_process(config: Config, address: str) -> None:
    with socket.create_server((address, config.admin_port)):
        assert chosen(config) == ONE
