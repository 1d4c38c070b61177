"""Kills of whole clusters, and a look at what their folders have afterwards."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from rocksdict import AccessType, Options, Rdict

from ourodb.testing.ring import RingNode


def kill_together(nodes: Sequence[RingNode]) -> None:
    """No node sees another die."""
    for node in nodes:
        node.pause()
    for node in nodes:
        node.kill()


def stored_in(folder: Path, family: str) -> dict[bytes, bytes]:
    """A column family of a stopped node's store. The folder stays as it is."""
    families = {name: Options(raw_mode=True) for name in Rdict.list_cf(str(folder))}
    store = Rdict(str(folder), Options(raw_mode=True), families, AccessType.read_only())
    return dict(store.get_column_family(family).items())
