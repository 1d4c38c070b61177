"""Finds and reads the segments that follow a position, with few requests, since a replayer asks several times a second.

The next segment is nearly always in the folder of the position's minute, or near that minute's end in the next one.
So a poll is one listing, and a backlog is listed a minute at a time.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor

from ourodb.backup.log import segments
from ourodb.backup.log.segments import LOG, Head, Segment
from ourodb.backup.targets.target import Target
from ourodb.base import limits
from ourodb.base.ports import MICROS


def due(target: Target, timeline: str, at_us: int) -> list[Segment]:
    """Some segments that continue a position without a gap, if they are where an archiver without faults puts them."""
    for hour, minute in dict.fromkeys(
        segments.folders_of(one) for one in (at_us, at_us + limits.REPLAY_LATE_SECONDS * MICROS)
    ):
        files = target.files(f"{LOG}/{timeline}/{hour}/{minute}")
        listed = filter(None, (segments.segment_at(*file) for file in files.items()))
        if found := _continuing(sorted(listed, key=lambda one: one.at_us), at_us):
            return found
    return []


def search(target: Target, timeline: str, at_us: int) -> list[Segment]:
    """As ``due``, but empty only if the timeline has no later segment. Raises ``Gap``."""
    is_last = True
    for segment in segments.listed(target, timeline, at_us):
        if segment.after_us <= at_us:
            return [segment]
        is_last = False
    return [] if is_last else segments.chain(target, timeline, at_us)[:1]


def _continuing(listed: Iterable[Segment], at_us: int) -> list[Segment]:
    found = []
    for segment in listed:
        if segment.after_us <= at_us < segment.at_us:
            found.append(segment)
            at_us = segment.at_us
    return found


def merged(found: Sequence[Segment], most: int) -> Sequence[Segment]:
    """The first segments, as far as they may be one interval."""
    size = 0
    for count, segment in enumerate(found[:most]):
        size += segment.size
        if count and size > limits.REPLAY_MERGED_BYTES_MAX:
            return found[:count]
    return found[:most]


def read(target: Target, chain: Sequence[Segment]) -> Iterator[tuple[Head, Iterable[bytes]]]:
    """The head and the pages of each segment, in order. Raises as ``segments.read``.

    Each segment costs round trips to a remote target, and one after the other they would hardly keep up with the log.
    """
    if target.folder is not None or len(chain) == 1:
        yield from (segments.read(target, segment) for segment in chain)
        return

    def fetch(segment: Segment) -> tuple[Head, Iterable[bytes]] | None:
        if segment.size > limits.REPLAY_FETCHED_BYTES_MAX:
            return None
        head, pages = segments.read(target, segment)
        return head, list(pages)

    under_way: deque[Future[tuple[Head, Iterable[bytes]] | None]] = deque()
    with ThreadPoolExecutor(limits.REPLAY_SEGMENTS_AT_A_TIME, "ouro-replay") as readers:
        for done, segment in enumerate(chain):
            ahead = chain[done + len(under_way) : done + limits.REPLAY_SEGMENTS_AT_A_TIME]
            under_way.extend(readers.submit(fetch, one) for one in ahead)
            yield under_way.popleft().result() or segments.read(target, segment)
