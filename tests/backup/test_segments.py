"""The change log's segments in a target: what is written is read back or refused, and no gap passes for the end."""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Iterator
from pathlib import Path
from random import Random
from uuid import uuid4

import pytest
from msgspec.structs import replace
from pyrage import x25519

from ourodb.backup.log import segments
from ourodb.backup.log.segments import Gap, Head
from ourodb.backup.manifest import File
from ourodb.backup.targets.encryption import Encryptor, Identities, plain_size, stored_size
from ourodb.backup.targets.target import Target, TargetError
from ourodb.base.timeline import ClockStep, Timeline
from ourodb.cluster.gossip import features
from ourodb.errors import StoreDamaged, StoreError

TIMELINE = "00ff00ff00ff00ff"
HOUR_US = 1_800_000_000_000_000
"""A full hour."""
HEAD = Head(TIMELINE, HOUR_US, HOUR_US + 1, seat=3, clock_steps=Timeline((ClockStep(1, 2, 3, 4),), 1))


def keyed(folder: Path, is_encrypted: bool) -> tuple[Target, Encryptor | None]:
    if not is_encrypted:
        return Target(str(folder)), None
    key = x25519.Identity.generate()
    return Target(str(folder), Identities((str(key),))), Encryptor([str(key.to_public())], uuid4())


def at(second: int) -> int:
    return HOUR_US + second * 1_000_000


def log_of(folder: Path, *spans: tuple[int, int]) -> Target:
    target = Target(str(folder))
    for after, until in spans:
        segments.write(target, None, Head(TIMELINE, at(after), at(until)), ())
    return target


def ends(target: Target, after: int, until: int | None = None) -> list[int]:
    found = segments.chain(target, TIMELINE, at(after), None if until is None else at(until))
    return [(one.at_us - HOUR_US) // 1_000_000 for one in found]


@pytest.mark.parametrize("is_encrypted", [False, True])
@pytest.mark.parametrize("sizes", [(), (1, 0, 16_384), (3 << 20, 5)])
def test_a_segment_is_read_back(tmp_path: Path, is_encrypted: bool, sizes: tuple[int, ...]) -> None:
    target, encryptor = keyed(tmp_path, is_encrypted)
    pages = [Random(size).randbytes(size) for size in sizes]
    segments.write(target, encryptor, HEAD, iter(pages))
    (segment,) = segments.chain(Target(str(tmp_path)), TIMELINE, HOUR_US)
    assert segments.head_of(target, segment) == HEAD
    assert list(segments.pages_of(target, segment)) == [page for page in pages if page]
    segments.check(Target(str(tmp_path)), segment)
    assert (b"feature_level" in (tmp_path / segment.path).read_bytes()) is not is_encrypted


def test_format_1_is_read(tmp_path: Path) -> None:
    """0.6.0 wrote these bytes."""
    stored = b64decode(
        "AAAAv5c0xt7tZJFteyJ0aW1lbGluZSI6IjAwZmYwMGZmMDBmZjAwZmYiLCJhZnRlcl91cyI6MTgwMDAwMDAwMDAwMDAwMCwi"
        "YXRfdXMiOjE4MDAwMDAwMDAwMDAwMDEsImZlYXR1cmVfbGV2ZWwiOjE3LCJhbGxfc2VydmUiOmZhbHNlLCJwb3N0Z3Jlc19m"
        "b3JtYXQiOjAsInNlYXQiOjMsImNsb2NrX3N0ZXBzIjpbW1sxLDIsMyw0XV0sMV0sImZvcm1hdCI6MX0AAAAFKd2rJW6oMotm"
        "aXJzdAAAAAZLZnSMBkeR7HNlY29uZAAAAACrd4nugxB8VA=="
    )
    target = Target(str(tmp_path))
    target.put("log/00ff00ff00ff00ff/2027-01-15T08/00/1800000000000000-1800000000000001.segment", stored)
    head, pages = segments.read(target, *segments.chain(target, TIMELINE, HOUR_US))
    assert (head, list(pages)) == (replace(HEAD, feature_level=17, format=1), [b"first", b"second"])


def test_the_size_of_an_encrypted_file_follows_from_its_object() -> None:
    for size in (chunks * 16_384 + more for chunks in (0, 1, 2, 1_025) for more in (0, 1, 16_368, 16_383)):
        assert plain_size(stored_size(File("name", size, object="name.enc"))) == size


@pytest.mark.parametrize("is_encrypted", [False, True])
def test_each_change_of_a_segment_is_found(tmp_path: Path, is_encrypted: bool) -> None:
    target, encryptor = keyed(tmp_path, is_encrypted)
    segments.write(target, encryptor, HEAD, [b"first", b"second"])
    (segment,) = segments.listed(target, TIMELINE)
    path = tmp_path / segment.path
    whole = path.read_bytes()
    places = range(len(whole) - 1, -1, -17 if is_encrypted else -1)
    flipped = [whole[:place] + bytes([whole[place] ^ 1]) + whole[place + 1 :] for place in places]
    for content in (*flipped, *(whole[:place] for place in places), whole + b"\0"):
        path.write_bytes(content)
        for reader in (target, Target(str(tmp_path))):
            with pytest.raises(StoreDamaged):
                segments.check(reader, segment._replace(size=len(content)))
    path.write_bytes(whole)
    path.rename(path.with_name(path.name.replace(f"{HOUR_US}-", "5-")))
    with pytest.raises(StoreDamaged):
        segments.check(target, *segments.listed(target, TIMELINE))


def test_a_failed_scan_leaves_no_file(tmp_path: Path) -> None:
    def pages() -> Iterator[bytes]:
        yield b"first"
        raise ConnectionResetError

    target = Target(str(tmp_path))
    with pytest.raises(ConnectionResetError):
        segments.write(target, None, HEAD, pages())
    assert not target.list(segments.LOG)


@pytest.mark.parametrize("newer", [{"format": segments.FORMAT + 1}, {"feature_level": features.NEWEST + 1}])
def test_a_newer_segment_is_refused(tmp_path: Path, newer: dict[str, int]) -> None:
    target = Target(str(tmp_path))
    segments.write(target, None, replace(HEAD, **newer), ())
    with pytest.raises(StoreError, match="newer version"):
        segments.pages_of(target, *segments.listed(target, TIMELINE))


def test_a_plain_segment_doesnt_pass_among_encrypted_ones(tmp_path: Path) -> None:
    target, _ = keyed(tmp_path, is_encrypted=True)
    segments.write(target, None, HEAD, ())
    with pytest.raises(TargetError, match="isn't encrypted"):
        segments.pages_of(target, *segments.listed(target, TIMELINE))


def test_a_chain_crosses_folders_and_overlaps(tmp_path: Path) -> None:
    target = log_of(tmp_path, (-70, -1), (-1, 59), (59, 61), (59, 60), (60, 7_300), (7_300, 7_301))
    assert ends(target, -70) == [-1, 59, 60, 61, 7_300, 7_301]
    assert ends(target, 60) == [61, 7_300, 7_301]
    assert ends(target, 0, until=7_299) == [59, 60, 61]
    assert ends(target, 100, until=200) == ends(target, 7_301) == []
    lasts = [segments.last_until(target, TIMELINE, at(second)) for second in (-2, 0, 60, 7_299)]
    assert [one and one.at_us for one in lasts] == [None, at(-1), at(60), at(61)]


def test_a_gap_is_an_error_only_if_it_is_needed(tmp_path: Path) -> None:
    target = log_of(tmp_path, (0, 1), (1, 3), (4_000, 4_001))
    assert (ends(target, 0, until=2), ends(target, 0, until=3), ends(target, 4_000)) == ([1], [1, 3], [4_001])
    for after, until, gap in ((0, None, (3, 4_000)), (0, 4, (3, 4_000)), (-1, 1, (-1, 0))):
        with pytest.raises(Gap) as caught:
            ends(target, after, until)
        assert (caught.value.after_us, caught.value.until_us) == tuple(map(at, gap))
    assert ends(log_of(tmp_path, (3, 4_002)), 0) == [1, 3, 4_002]
