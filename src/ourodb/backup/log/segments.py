"""The segments of the change log in a target: their names, their bytes, and the chain that they form.

    log/TIMELINE/2027-01-05T17/03/AFTER-AT.segment        or .segment.enc

A segment has the changes with timestamps in (AFTER, AT]. Nodes can't decrypt, so names alone tell the chain. The
folders are the hour and the minute of AT, so that no reader has to list a whole day.

A segment is one file, which is written as a stream and appears whole or not at all. Two archivers may write the same
name, but then both files have the same changes. It is a sequence of frames:

    frame: u32 length | u64 checksum | bytes

The first frame is the ``Head`` as JSON, each further one is a page of changes (``kv.messages.change_pages``), and an
empty one is the last. A checksum is XXH3-64 with the previous checksum as its seed, and the first seed is the path's
hash. So no frame passes in another place or file. An encrypted segment is an object of ``targets.encryption``.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime, timedelta
from itertools import chain as concatenated
from typing import Final, NamedTuple

import msgspec
from xxhash import xxh3_64_intdigest

from ourodb.backup.manifest import File
from ourodb.backup.targets.encryption import SUFFIX, Encryptor, is_encrypted, plain_size
from ourodb.backup.targets.target import Target, TargetError
from ourodb.base.timeline import NO_STEPS, Timeline, moment_text
from ourodb.cluster.gossip import features
from ourodb.errors import StoreDamaged, StoreError

LOG: Final = "log"
"""Folder in the target."""
FORMAT: Final = 1
LATEST_US: Final = 253_402_300_799_000_000
"""The last second that has a folder: the end of the year 9999."""

_FRAME: Final = struct.Struct(">IQ")
_HOUR: Final = re.compile(r"\d{4}-\d\d-\d\dT\d\d")
_MINUTE: Final = re.compile(r"\d\d")
_PATH: Final = re.compile(rf"{LOG}/([^/]+)/[^/]+/\d\d/(\d+)-(\d+)\.segment(?:{re.escape(SUFFIX)})?")


class Head(msgspec.Struct, frozen=True):
    """What a segment says of itself, and of its cluster at its end.

    Attributes:
        all_serve: false if a cluster of 0.6.0 has written it with one server, whose DDL a standby can't replay.
        postgres_format: of PostgreSQL's data.
        seat: the highest number that a seat has had.
        clock_steps: by which a time names a timestamp.
        mode_epoch: that of the view. It shows that ``all_serve`` has changed, even if it has changed back.
    """

    timeline: str
    after_us: int
    at_us: int
    feature_level: int = features.RELEASE_7
    all_serve: bool = False
    postgres_format: int = 0
    seat: int = 0
    clock_steps: Timeline = NO_STEPS
    format: int = FORMAT
    mode_epoch: int = 0


class _Versions(msgspec.Struct, frozen=True):
    """The part of the head that all formats keep."""

    format: int
    feature_level: int


class Segment(NamedTuple):
    """A segment, as a listing of the target shows it. ``size`` is that of its file."""

    timeline: str
    after_us: int
    at_us: int
    path: str
    size: int


class Gap(StoreDamaged):
    """No segment has the changes in (``after_us``, ``until_us``], although later ones are there."""

    def __init__(self, target: Target, timeline: str, after_us: int, until_us: int) -> None:
        super().__init__(
            f"the change log in {target.address}/{LOG}/{timeline} lacks the segments from {moment_text(after_us)}"
            f" until {moment_text(until_us)}"
        )
        self.after_us = after_us
        self.until_us = until_us


def write(target: Target, encryptor: Encryptor | None, head: Head, pages: Iterable[bytes]) -> str:
    """Write a segment, with one page in memory at a time, and return its path. If ``pages`` raises, none appears."""
    hour, minute = folders_of(head.at_us)
    path = f"{LOG}/{head.timeline}/{hour}/{minute}/{head.after_us}-{head.at_us}.segment"
    path += "" if encryptor is None else SUFFIX
    frames = _framed(path, concatenated([msgspec.json.encode(head)], filter(None, pages), [b""]))
    target.put(path, frames if encryptor is None else encryptor.encrypted(path, frames))
    return path


def _framed(path: str, contents: Iterable[bytes]) -> Iterator[bytes]:
    checksum = xxh3_64_intdigest(path.encode())
    for content in contents:
        checksum = xxh3_64_intdigest(content, checksum)
        yield _FRAME.pack(len(content), checksum) + content


def read(target: Target, segment: Segment) -> tuple[Head, Iterator[bytes]]:
    """Return a segment's head and its pages. Each page is checked before it is given.

    The pages are complete only once their iterator has ended without an error.

    Raises:
        StoreDamaged: it is missing, or isn't what was written.
        StoreError: it is of a newer release, or the target's identities don't fit it.
    """
    where = f"{target.address}/{segment.path}"
    # Anybody who may write to the target could have made a plain one.
    if target.identities is not None and not is_encrypted(segment.path):
        raise TargetError(f"{where} isn't encrypted; if you expect that, leave out --identity")
    frames = _unframed(segment.path, target.content(_file_of(segment)), where)
    content = next(frames, b"")
    try:
        versions = msgspec.json.decode(content, type=_Versions)
        if versions.format > FORMAT or versions.feature_level > features.NEWEST:
            raise StoreError(f"{where} was written by a newer version of OuroDB; read it with that version")
        return msgspec.json.decode(content, type=Head), frames
    except msgspec.MsgspecError as error:
        raise StoreDamaged(f"{where} is damaged: {error}") from error


def head_of(target: Target, segment: Segment) -> Head:
    """As ``read``, which spares a second request if the pages are needed, too."""
    return read(target, segment)[0]


def pages_of(target: Target, segment: Segment) -> Iterator[bytes]:
    """As ``read``."""
    return read(target, segment)[1]


def check(target: Target, segment: Segment) -> None:
    """Read a whole segment, and raise as ``read``. Without identities, an encrypted one is checked as it is stored."""
    is_locked = is_encrypted(segment.path) and target.identities is None
    for _ in target.ciphertext(_file_of(segment)) if is_locked else pages_of(target, segment):
        pass


def _file_of(segment: Segment) -> File:
    size = plain_size(segment.size) if is_encrypted(segment.path) else segment.size
    return File(segment.path.rpartition("/")[2], size, object=segment.path)


def _unframed(path: str, chunks: Iterator[bytes], where: str) -> Iterator[bytes]:
    """The contents of all frames but the empty last one."""
    unread = bytearray()

    def take(count: int) -> bytes:
        while len(unread) < count:
            if (chunk := next(chunks, None)) is None:
                raise StoreDamaged(f"{where} is damaged: it ends early")
            unread.extend(chunk)
        taken = bytes(unread[:count])
        del unread[:count]
        return taken

    seed = xxh3_64_intdigest(path.encode())
    while True:
        length, checksum = _FRAME.unpack(take(_FRAME.size))
        content = take(length)
        if xxh3_64_intdigest(content, seed) != checksum:
            raise StoreDamaged(f"{where} is damaged: it doesn't match its checksum")
        if not content:
            break
        seed = checksum
        yield content
    # This also lets the cipher check the file's end.
    if unread or any(chunks):
        raise StoreDamaged(f"{where} is damaged: it goes on after its end")


def timelines_in(target: Target) -> list[str]:
    """The timelines that have a folder in the target. Their names don't tell their order; their segments do.

    People and file managers leave files in a target, and one of them may be named ``log``. These are passed over.
    """
    return [
        name
        for name in _names_in(target, LOG)
        if any(map(_HOUR.fullmatch, _names_in(target, f"{LOG}/{name}")))
    ]


def _names_in(target: Target, path: str) -> list[str]:
    """The names right below a path, in order; none if it is a file."""
    try:
        return sorted(target.folders(path))
    except TargetError as error:
        if isinstance(error.__cause__, NotADirectoryError):
            return []
        raise


def hours_of(target: Target, timeline: str) -> list[str]:
    """The names of a timeline's folders, in order."""
    return sorted(filter(_HOUR.fullmatch, target.folders(f"{LOG}/{timeline}")))


def _minutes_in(target: Target, folder: str) -> list[str]:
    return sorted(filter(_MINUTE.fullmatch, target.folders(folder)))


def segment_at(path: str, size: int = 0) -> Segment | None:
    """The segment at a path; None for any other file, such as one that is being written."""
    found = _PATH.fullmatch(path)
    return None if found is None else Segment(found[1], int(found[2]), int(found[3]), path, size)


def listed(target: Target, timeline: str, after_us: int = 0) -> Iterator[Segment]:
    """All segments of a timeline that end after a timestamp, in the order of their ends. They may leave gaps."""
    root, (first_hour, first_minute) = f"{LOG}/{timeline}", folders_of(after_us)
    for hour in hours_of(target, timeline):
        if hour < first_hour:
            continue
        folders = [f"{root}/{hour}"]
        if hour == first_hour:
            minutes = _minutes_in(target, folders[0])
            folders = [f"{root}/{hour}/{minute}" for minute in minutes if minute >= first_minute]
        for folder in folders:
            found = (segment_at(path, size) for path, size in target.list(folder).items())
            later = [one for one in found if one is not None and one.at_us > after_us]
            yield from sorted(later, key=lambda one: (one.at_us, one.after_us))


def last_until(target: Target, timeline: str, until_us: int) -> Segment | None:
    """The segment of a timeline that ends last, among those that end at or before a timestamp."""
    root, last = f"{LOG}/{timeline}", folders_of(until_us)
    for hour in reversed([one for one in hours_of(target, timeline) if one <= last[0]]):
        for minute in reversed(_minutes_in(target, f"{root}/{hour}")):
            if (hour, minute) <= last:
                found = (segment_at(*file) for file in target.list(f"{root}/{hour}/{minute}").items())
                if earlier := [one for one in found if one is not None and one.at_us <= until_us]:
                    return max(earlier, key=lambda one: one.at_us)
    return None


def chain(target: Target, timeline: str, after_us: int, until_us: int | None = None) -> list[Segment]:
    """The segments that have all changes from ``after_us`` up to the end of the last one, in order. They may overlap.

    Args:
        until_us: no segment of the chain ends later. None: the chain goes to the log's end.
    Raises:
        Gap: the log goes on, but lacks a segment before that end.
    """
    try:
        return _chain(target, timeline, after_us, until_us)
    except Gap as gap:
        # A listing may miss a file that appears meanwhile, and still show the next one. All segments before that one
        # were there by the time it was, so a second listing is complete up to it.
        suspected_us = gap.until_us
    try:
        return _chain(target, timeline, after_us, until_us)
    except Gap as gap:
        if gap.after_us < suspected_us:
            raise
    return chain(target, timeline, after_us, until_us)


def _chain(target: Target, timeline: str, after_us: int, until_us: int | None) -> list[Segment]:
    segments: list[Segment] = []
    position_us, beyond_us = after_us, None
    for segment in listed(target, timeline, after_us):
        if until_us is not None and position_us >= until_us:
            return segments
        if segment.after_us > position_us:
            # A segment that ends later may still bridge the gap.
            beyond_us = min(segment.after_us, beyond_us or segment.after_us)
        elif until_us is not None and segment.at_us > until_us:
            return segments
        elif segment.at_us > position_us:
            segments.append(segment)
            position_us, beyond_us = segment.at_us, None
    if beyond_us is not None:
        raise Gap(target, timeline, position_us, beyond_us)
    return segments


def folders_of(at_us: int) -> tuple[str, str]:
    """The names of the hour and the minute that have the segments with this end."""
    time = datetime(1970, 1, 1, tzinfo=UTC) + timedelta(microseconds=at_us)
    return f"{time:%Y-%m-%dT%H}", f"{time:%M}"
