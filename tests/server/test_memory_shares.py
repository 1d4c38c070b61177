"""A node's shares of memory. If this fails, a node is killed in its container, or leaves a large machine unused."""

from __future__ import annotations

from typing import Any

import pytest

from ourodb.base import limits
from ourodb.client.local.process import staying_small
from ourodb.config import SMALL_VARIABLE, Config
from ourodb.errors import ConfigurationProblem
from ourodb.server import memory
from ourodb.sql.engine.memory import PROCESS_BYTES, READERS


def within(limit_mb: int, **options: Any) -> Config:
    return memory.divided(Config(**options), limit_mb, limit_mb)


def sizes(config: Config) -> tuple[int, int, int]:
    return config.memtable_mb, config.cache_mb, config.row_cache_mb


def test_the_defaults_follow_the_machine() -> None:
    assert {mb: sizes(within(mb)) for mb in (128, 512, 1024, 2048, 4096, 12288, 1 << 20)} == {
        128: (32, 32, 16),
        512: (32, 32, 32),
        1024: (48, 88, 64),
        2048: (64, 376, 200),
        4096: (64, 1016, 520),
        12288: (64, 3747, 1885),
        1 << 20: (64, 4096, 2048),
    }
    assert sizes(within(8192, processes=4)) == sizes(within(2048))


@pytest.mark.parametrize("options", [{}, {"processes": 2}, {"cache_mb": 200}, {"memtable_mb": 64}])
def test_the_shares_stay_below_a_cap(options: dict[str, int]) -> None:
    for cap_mb in range(512, 9000, 97):
        config = within(65536, memory_mb=cap_mb, **options)
        shares_mb = 3 * config.memtable_mb + config.cache_mb + config.row_cache_mb + config.prepared_mb
        assert (limits.NODE_MB + shares_mb) * config.processes <= cap_mb
        assert all(getattr(config, name) == value for name, value in options.items())


def test_a_size_that_was_set_wins_unless_a_cap_was_set_too() -> None:
    assert sizes(within(1024, row_cache_mb=500, memtable_mb=1)) == (1, 32, 500)
    with pytest.raises(ConfigurationProblem, match="--cache-mb 500 and 2 processes: raise it to 1496 or"):
        within(4096, memory_mb=1495, cache_mb=500, processes=2)
    assert sizes(within(4096, memory_mb=1496, cache_mb=500, processes=2)) == (8, 500, 16)
    with pytest.raises(ConfigurationProblem, match="too small for a node: raise it to 256 or more"):
        within(4096, memory_mb=255)


def test_joins_get_what_the_node_leaves_of_a_limit() -> None:
    joins_mb = {mb: within(mb).joins_mb for mb in (256, 1024, 2048, 4096)}
    assert joins_mb == {256: 64, 1024: 64, 2048: 249, 4096: 512}
    assert (PROCESS_BYTES >> 20) + (1 + READERS) * joins_mb[2048] < 2048
    assert within(2048, cache_mb=896).joins_mb == 76
    assert within(1024, joins_mb=1000).joins_mb == 1000
    assert within(4096, memory_mb=400).joins_mb == 100


def test_the_bound_of_an_open_transaction_follows_the_memory() -> None:
    keys = {mb: within(mb).postgres_keys for mb in (0, 256, 2048, 65536)}
    assert keys == {0: 1_000_000, 256: 50_000, 2048: 256_000, 65536: 1_000_000}
    assert within(65536, memory_mb=1024, processes=2).postgres_keys == 128_000
    assert within(256, postgres_keys=700_000).postgres_keys == 700_000


def test_a_cap_has_room_for_large_transactions() -> None:
    assert sizes(within(65536, memory_mb=1024, postgres=5432)) == (64, 220, 122)
    assert sizes(within(65536, memory_mb=256, postgres=5432)) == (8, 8, 16)


def test_local_rings_stay_small_on_a_large_machine(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(memory, "memory_bytes", lambda: 1 << 40)
    monkeypatch.setattr(memory, "memory_limit_bytes", lambda: None)
    monkeypatch.setenv(SMALL_VARIABLE, staying_small({})[SMALL_VARIABLE])
    assert sizes(memory.fitted(Config())) == (32, 32, 128)
    assert memory.fitted(Config(memory_mb=16384)).cache_mb == 4096
    monkeypatch.setenv(SMALL_VARIABLE, staying_small({SMALL_VARIABLE: ""})[SMALL_VARIABLE])
    assert memory.fitted(Config()).cache_mb == 4096
