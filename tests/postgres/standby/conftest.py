"""``pair`` is a primary and its standby, of one node each, that meet at a directory. All modules here share it.

A test must leave the pair following. One that promotes or damages it starts its own with ``pairs.paired``.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.postgres.standby.pairs import Pair, paired


@pytest.fixture(scope="session")
def pair(postgres_programs: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pair]:
    with paired(str(tmp_path_factory.mktemp("target"))) as pair:
        yield pair
