"""The files by which a target passes from one cluster to the next (docs/internals/standby.md).

    timelines/N.claim           the Nth cluster that has taken the target over
    timelines/N.fork            where that cluster's timeline leaves its parent
    timelines/TIMELINE.ending   the primary of that timeline has seen a claim, and is fencing itself
    timelines/TIMELINE.end      it is fenced, and the log has all its commits

Each file is created exclusively, and is never changed or deleted. So of two clusters that claim a number one wins, and
a fork can't move. The claim with the highest number names the target's owner.

Nodes can't decrypt, so these files are plain. They tell no more than the names of segments and backups do.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import lru_cache
from typing import Final, TypeVar
from uuid import UUID

import msgspec
from xxhash import xxh3_64_hexdigest

from ourodb.backup.targets.encryption import pseudonym
from ourodb.backup.targets.target import Missing, Target, TargetError
from ourodb.errors import StoreDamaged

TIMELINES: Final = "timelines"
"""Folder in the target."""

_CLAIM: Final = re.compile(rf"{TIMELINES}/([1-9]\d*)\.claim")

T = TypeVar("T")


class Fork(msgspec.Struct, frozen=True):
    """The parent's state as of ``at_us`` is the new timeline's as of ``since_us``, which is never earlier.

    Attributes:
        is_void: the promotion was given up, and another cluster has closed its claim.
        time_us: ``at_us`` as a time of day.
        seat: the highest that the parent is known to have had.
        is_complete: ``at_us`` is the parent's end mark.
    """

    at_us: int = 0
    since_us: int = 0
    time_us: int = 0
    seat: int = 0
    is_complete: bool = False
    is_void: bool = False


class Claim(msgspec.Struct, frozen=True, omit_defaults=True):
    """A cluster's claim to the target.

    Attributes:
        cluster: the pseudonym of its id.
        parent, timeline: the timeline that it has followed, and the one that it begins. Both are empty in the claim of
            ``ouro backup --take-over``, which continues no log and fences nobody.
        fork: from its own file; None while the promotion is under way.
    """

    number: int
    cluster: str
    parent: str = ""
    timeline: str = ""
    fork: Fork | None = None

    @property
    def is_void(self) -> bool:
        return self.fork is not None and self.fork.is_void

    @property
    def is_open(self) -> bool:
        return bool(self.timeline) and self.fork is None


def claims_in(target: Target) -> list[Claim]:
    """All claims, the oldest first. Raises TargetError, and StoreDamaged."""
    try:
        paths = target.list(TIMELINES)
    except TargetError as error:
        # People leave files in a target, and one may have this folder's name.
        if isinstance(error.__cause__, NotADirectoryError):
            return []
        raise
    claims = []
    for number in sorted(int(found[1]) for found in map(_CLAIM.fullmatch, paths) if found):
        claim, fork = _read(target, f"{TIMELINES}/{number}.claim", Claim), _fork_path(number)
        claims.append(
            msgspec.structs.replace(claim, fork=_read(target, fork, Fork)) if fork in paths else claim
        )
    return claims


def pseudonym_of(cluster_id: UUID) -> str:
    return pseudonym(cluster_id, "cluster")


def next_number(claims: Sequence[Claim]) -> int:
    return claims[-1].number + 1 if claims else 1


def owner_by(claims: Sequence[Claim]) -> str:
    """The pseudonym of the target's owner; empty if no claim names one."""
    return next((claim.cluster for claim in reversed(claims) if not claim.is_void), "")


def fences(claims: Sequence[Claim], cluster_id: UUID, timeline: str) -> bool:
    """Whether a standby has taken the place of the cluster that writes a timeline.

    That standby may have followed an earlier timeline, and may have the same id if it was started from snapshots.
    """
    for claim in reversed(claims):
        if claim.is_void:
            continue
        if claim.cluster == pseudonym_of(cluster_id) and claim.parent != timeline:
            return False
        if claim.timeline:
            return True
    return False


def put_claim(target: Target, claim: Claim) -> bool:
    """Return whether the target has this claim now, and not another of its number."""
    path = f"{TIMELINES}/{claim.number}.claim"
    return _create(target, path, claim) == claim


def put_fork(target: Target, number: int, fork: Fork) -> Fork:
    """Close a claim, and return the fork that counts: the first that was written."""
    return _create(target, _fork_path(number), fork)


def put_ending(target: Target, timeline: str) -> None:
    target.put_new(f"{TIMELINES}/{timeline}.ending", b"")


def is_ending(target: Target, timeline: str) -> bool:
    return f"{TIMELINES}/{timeline}.ending" in target.list(TIMELINES)


def put_end(target: Target, timeline: str, at_us: int) -> None:
    """Mark that no client's commit in a timeline is later than the end of one of its segments."""
    _create(target, f"{TIMELINES}/{timeline}.end", at_us)


def end_of(target: Target, timeline: str) -> int | None:
    """The timestamp of a timeline's end mark; None if it has none."""
    try:
        return _read(target, f"{TIMELINES}/{timeline}.end", int)
    except Missing:
        return None


def _fork_path(number: int) -> str:
    return f"{TIMELINES}/{number}.fork"


def _create(target: Target, path: str, value: T) -> T:
    """Return what the file has afterwards. A request that was sent twice finds its own file, so this reads it back."""
    body = msgspec.json.encode(value)
    target.put_new(path, b"%s\n%s\n" % (body, _checksum(path, body)))
    return _read(target, path, type(value))


def _read(target: Target, path: str, kind: type[T]) -> T:
    body, _, checksum = _content(target, path).partition(b"\n")
    if checksum.strip() != _checksum(path, body):
        _content.cache_clear()
        raise StoreDamaged(f"{target.address}/{path} is damaged: it doesn't match its checksum")
    return msgspec.json.decode(body, type=kind)


@lru_cache(maxsize=1024)
def _content(target: Target, path: str) -> bytes:
    """A standby looks several times a second, and the files never change."""
    return target.get(path)


def _checksum(path: str, body: bytes) -> bytes:
    return xxh3_64_hexdigest(path.encode() + body).encode()
