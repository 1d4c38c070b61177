"""Which snapshot has a range of a keyspace with leaders best.

If this fails, a restore lacks what was acknowledged, or brings back what was deleted long ago.
"""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

from tests.storage.tables import WIDE

from ourodb.backup.contents.snapshots import Snapshot, best_copies, gaps, scans
from ourodb.backup.snapshot import Manifest
from ourodb.storage.engine.families import DATA
from ourodb.storage.engine.memory import MemoryStore

KEYSPACE: Any = SimpleNamespace(name="k", has_leaders=True)


def made(created: int, *ranges: tuple[int, bytes, bytes | None, int | None], keyspace: str = "k") -> Manifest:
    """A manifest with these ranges: number, bounds, and up to where the log is in the rows."""
    told: list[dict[str, Any]] = [
        {
            "id": number,
            "keyspace": keyspace,
            "start": start.hex(),
            "end": None if end is None else end.hex(),
            "applied": applied,
        }
        for number, start, end, applied in ranges
    ]
    return Manifest(1, "s", created, {"ranges": told}, [])


def opened(number: int, manifest: Manifest) -> Snapshot:
    """A snapshot whose records are its number."""
    store, prefix = MemoryStore(), WIDE.incarnation.to_bytes(4, "big")
    store.apply([(DATA, prefix + key, b"%d" % number) for key in (b"a", b"f", b"m", b"t")])
    return Snapshot(Path(), manifest, SimpleNamespace(table=lambda *names: WIDE), store)


def test_the_copy_that_has_applied_most_counts_alone() -> None:
    manifests = [
        made(1, (1, b"", b"m", 5), (2, b"m", None, 9)),
        made(2, (1, b"", b"m", 7), (2, b"m", None, None)),
        made(3, (1, b"", b"m", 6), (2, b"m", None, 9)),
    ]
    parts = best_copies("k", manifests)
    assert parts == {(b"", b"m"): 1, (b"m", None): 0}
    (scan,) = scans([opened(*one) for one in enumerate(manifests)], KEYSPACE, [], WIDE, b"b")
    assert [pair for chunk in scan for pair in chunk] == [(b"f", b"1"), (b"m", b"0"), (b"t", b"0")]
    assert not list(gaps(KEYSPACE, manifests))


def test_ranges_that_were_merged_meanwhile() -> None:
    before, after = made(1, (1, b"", b"g", 9), (2, b"g", None, 70)), made(2, (1, b"", None, 8))
    for one, grown in zip([*before.facts["ranges"], *after.facts["ranges"]], (0, 20, 30), strict=True):
        one["grown"] = grown
    assert best_copies("k", [before, after]) == {(b"", b"g"): 0, (b"g", None): 1}


def test_a_range_that_was_cut_meanwhile() -> None:
    manifests = [
        made(1, (1, b"", None, 50)),
        made(2, (1, b"", b"g", 51), (2, b"g", None, 1)),
        made(3, (1, b"", b"g", 52), (2, b"g", None, None)),
    ]
    assert best_copies("k", manifests) == {(b"", b"g"): 2, (b"g", None): 1}
    # Where nobody has the new one yet, the old one has its rows.
    assert not list(gaps(KEYSPACE, [manifests[0], manifests[2]]))


def test_ranges_that_nobody_has() -> None:
    manifests = [
        made(1, (1, b"", b"m", 5), (2, b"m", None, None)),
        made(2, (7, b"", None, 1), keyspace="other"),
    ]
    assert best_copies("k", manifests) == {(b"", b"m"): 0}
    assert next(gaps(KEYSPACE, manifests[:1])).startswith("1 of the 2 ranges")
    assert best_copies("k", [*manifests, Manifest(1, "s", 3, {}, [])]) is None
