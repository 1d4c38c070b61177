"""The checksums of a node's files, remembered from one backup to the next.

A backup knows a file by its content, never by its name: a store that was restored or emptied uses the same names for
other files. The engine never changes a data file, and a copy links to it. So a checksum holds as long as the name, the
inode, the size and the time of the last change are the same. Losing the memory only costs reading the files again.

Only a file that the engine can read gets a checksum, so a backup never takes a file that went bad before it was hashed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace
from xxhash import xxh3_128

from ourodb.backup.manifest import File
from ourodb.backup.targets.transfers import Meter, in_parallel
from ourodb.base.limits.backup import CHECKSUMS_NOTED_BYTES, TARGET_CHUNK_BYTES
from ourodb.base.secret import replace_file

HASHING: Final = "hashing"
DATA_FILES: Final = ".sst"


def chunks_of(path: Path) -> Iterator[bytes]:
    """A file's content, in constant memory. Raises OSError."""
    with path.open("rb", buffering=0) as file:
        while chunk := file.read(TARGET_CHUNK_BYTES):
            yield chunk


def checked(file: File, chunks: Iterable[bytes], error: Exception) -> Iterator[bytes]:
    """Pass a file's content on, and raise the error at its end unless it matches the checksum."""
    running = xxh3_128()
    for chunk in chunks:
        running.update(chunk)
        yield chunk
    if running.hexdigest() != file.checksum:
        raise error


def identity(path: Path) -> str:
    """What tells a data file from any other that had its name. Notes of release 3 lack the last word."""
    found = path.stat()
    return f"{path.name} {found.st_ino} {found.st_size} {found.st_mtime_ns} checked"


def with_checksums(
    folder: Path,
    files: Sequence[File],
    memory: Path,
    meter: Meter,
    watch: Callable[[], None] | None = None,
    check: Callable[[File], None] = lambda file: None,
) -> list[File]:
    """Add the checksums to these files of a copy.

    Args:
        memory: the file that remembers them. It is written on the way, too, so an interrupted run has gained something.
        watch: as for ``in_parallel``.
        check: raises if a data file that was just hashed is damaged.
    Raises:
        OSError: a file can't be read.
    """
    identities = {path.name: identity(path) for path in folder.iterdir()}
    before = _recall(memory)
    known = {
        one: before[one] for name, one in identities.items() if name.endswith(DATA_FILES) and one in before
    }
    unknown = [file for file in files if identities[file.name] not in known]
    meter.begin(HASHING, sum(file.size for file in unknown))
    noted_bytes = 0

    def read(file: File) -> None:
        nonlocal noted_bytes
        running = xxh3_128()
        for chunk in meter.counted(chunks_of(folder / file.name)):
            running.update(chunk)
        if file.family:
            check(file)
        known[identities[file.name]] = running.hexdigest()
        if meter.done - noted_bytes >= CHECKSUMS_NOTED_BYTES or file is unknown[-1]:
            noted_bytes = meter.done
            with suppress(OSError):
                replace_file(memory, msgspec.json.encode(known))

    in_parallel(read, unknown, 1, meter.stop, watch)
    return [replace(file, checksum=known[identities[file.name]]) for file in files]


def _recall(memory: Path) -> dict[str, str]:
    try:
        return msgspec.json.decode(memory.read_bytes(), type=dict[str, str])
    except OSError, msgspec.MsgspecError, UnicodeDecodeError:
        return {}
