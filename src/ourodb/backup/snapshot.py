"""Snapshots: a node's store as it was at one moment, with its schema and a manifest.

A snapshot is a folder::

    store/         the engine's files: a checkpoint, linked to the node's own files where the disk allows
    schema.bin     the schema, as the node keeps it
    schema.cql     the same as statements, for people
    snapshot.json  format, names, and the size and SHA-256 of every file

It is built under a temporary name, and renamed once it is complete and on disk. ``restore`` checks every file against
the manifest before it copies any. It copies ``CURRENT``, without which no store opens, after all others are on disk, so
a node refuses to start on an interrupted restore. The restored store is the node that was copied: same host id, same
tokens.
"""

from __future__ import annotations

import hashlib
import os
import re
import shutil
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final

import msgspec

from ourodb.backup.stores import DATA_FILES, ReadOnlyStore, files_in
from ourodb.backup.targets.checksums import chunks_of
from ourodb.base import limits
from ourodb.base.private_folder import make_private
from ourodb.cql.schema.model import Schema
from ourodb.cql.schema.snapshot import decode_schema
from ourodb.errors import InvalidRequest, StoreDamaged, StoreError
from ourodb.storage.engine.families import DATA, FORMAT_KEY, METADATA, NAMES
from ourodb.storage.engine.families import FORMAT as STORE_FORMAT

FORMAT: Final = 1
MANIFEST: Final = "snapshot.json"
STORE: Final = "store"
SCHEMA: Final = "schema.bin"
RESTORED: Final = "restored"
"""A file that marks a data folder restored from a snapshot: its node may have forgotten later votes and promises."""
LAST_FILE: Final = "CURRENT"
PARTIAL: Final = ".{}.partial"
"""A snapshot's name until it is complete; no real name begins with a dot."""
NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]*")

Progress = Callable[[str, int], None]
"""(what is being done, bytes of it since the last call)."""


class _Format(msgspec.Struct, frozen=True):
    """The field that manifests of all formats have."""

    format: int


class FileEntry(msgspec.Struct, frozen=True):
    """One file. ``path`` is relative to the snapshot, with slashes."""

    path: str
    size: int
    sha256: str


class Manifest(msgspec.Struct, frozen=True):
    """What a snapshot holds.

    Attributes:
        created_us: microseconds since the epoch.
        facts: of the node: version, host id, tokens, ...
    """

    format: int
    name: str
    created_us: int
    facts: dict[str, Any]
    files: list[FileEntry]

    @property
    def size(self) -> int:
        """Bytes of all its files."""
        return sum(entry.size for entry in self.files)


def check_name(name: object) -> str:
    """Check that a snapshot's name is safe as a folder's name, and return it.

    Raises:
        InvalidRequest: it isn't.
    """
    if (
        not isinstance(name, str)
        or not NAME.fullmatch(name)
        or len(name) > limits.SNAPSHOT_NAME_LENGTH_MAX
        or ".." in name
    ):
        raise InvalidRequest(
            "a snapshot's name is made of letters, digits, '.', '_' and '-', begins with a letter or a digit, and"
            f" has at most {limits.SNAPSHOT_NAME_LENGTH_MAX} characters"
        )
    return name


def finish_store(folder: Path) -> None:
    """Read every block of a new copy. Unlink the data files that it doesn't use: the node may still be writing them."""
    with ReadOnlyStore(files_in(folder), "the node's store", scratch=folder.parent) as store:
        for family in range(len(NAMES)):
            store.read_through(family)
        used = {folder / file.name for file in store.data_files()}
    for path in set(folder.glob(f"*{DATA_FILES}")) - used:
        path.unlink()


def seal(partial: Path, final: Path, name: str, created_us: int, facts: Mapping[str, Any]) -> Manifest:
    """Turn a folder with a store and a schema into a snapshot: write its manifest, fsync, then rename it.

    Once it has its name, all of it is on disk.
    """
    paths = sorted(partial.rglob("*"))
    files = [
        FileEntry(path.relative_to(partial).as_posix(), path.stat().st_size, digest(path))
        for path in paths
        if path.is_file()
    ]
    manifest = Manifest(FORMAT, name, created_us, dict(facts), files)
    (partial / MANIFEST).write_bytes(msgspec.json.format(msgspec.json.encode(manifest), indent=2))
    sync([*paths, partial / MANIFEST, partial])
    partial.rename(final)
    # The folder of snapshots may be new as well.
    sync([final.parent, final.parent.parent])
    return manifest


def discard(snapshot: Path) -> bool:
    """Delete a snapshot, even a damaged one; False if there is none. A rename first frees its name at once.

    Raises:
        StoreError: it can't be deleted.
    """
    partial = snapshot.with_name(PARTIAL.format(snapshot.name))
    try:
        if snapshot.is_symlink():
            # The link's target isn't the node's to delete.
            snapshot.unlink()
        elif snapshot.is_dir():
            shutil.rmtree(partial, ignore_errors=True)
            snapshot.rename(partial)
            sync([snapshot.parent])
            shutil.rmtree(partial)
        else:
            return False
    except OSError as error:
        raise StoreError(f"the snapshot {snapshot.name} can't be deleted: {error}") from error
    return True


def read_manifest(snapshot: Path) -> Manifest:
    """The manifest of a snapshot.

    Raises:
        StoreError: there is none, or it is of a newer format.
        StoreDamaged: it can't be read.
    """
    path = snapshot / MANIFEST
    try:
        content = path.read_bytes()
    except OSError as error:
        raise StoreError(
            f"{snapshot} is no snapshot: {path.name} can't be read ({error.strerror})"
        ) from error
    try:
        found = msgspec.json.decode(content, type=_Format).format
        if found > FORMAT:
            raise StoreError(
                f"the snapshot {snapshot} has format {found}, this version of OuroDB reads up to {FORMAT}"
            )
        return msgspec.json.decode(content, type=Manifest)
    except msgspec.MsgspecError as error:
        raise StoreDamaged(f"the snapshot {snapshot} is damaged: {path.name}: {error}") from error


def verify(snapshot: Path, manifest: Manifest, progress: Progress = lambda what, count: None) -> None:
    """Check every file against the manifest, and that the manifest lists every file of the store.

    Raises:
        StoreDamaged: a file is missing, changed or unlisted.
        StoreError: one can't be read.
    """
    listed = {entry.path for entry in manifest.files}
    for needed in (f"{STORE}/{LAST_FILE}", SCHEMA):
        if needed not in listed:
            raise StoreDamaged(f"the snapshot {snapshot} is damaged: {MANIFEST} doesn't list {needed}")
    try:
        for entry in manifest.files:
            path = snapshot / entry.path
            if not path.resolve().is_relative_to(snapshot.resolve()):
                raise StoreDamaged(f"the snapshot {snapshot} names a file outside of itself: {entry.path}")
            if not path.is_file():
                raise StoreDamaged(f"the snapshot {snapshot} is damaged: {entry.path} is missing")
            if path.stat().st_size != entry.size or digest(path, progress) != entry.sha256:
                raise StoreDamaged(f"the snapshot {snapshot} is damaged: {entry.path} isn't what was copied")
        for file in sorted((snapshot / STORE).iterdir()):
            if f"{STORE}/{file.name}" not in listed:
                raise StoreDamaged(
                    f"the snapshot {snapshot} is damaged: {STORE}/{file.name} isn't a file that was copied"
                )
    except OSError as error:
        raise StoreError(f"the snapshot {snapshot} can't be read: {error}") from error


def restore(snapshot: Path, data: Path, progress: Progress = lambda what, count: None) -> Manifest:
    """Copy a snapshot's store into an empty data folder.

    Raises:
        StoreError: it is no snapshot, the folder isn't empty, or the copy failed; copied files are removed.
        StoreDamaged: a file has changed; nothing was copied.
    """
    manifest = read_manifest(snapshot)
    try:
        if data.exists() and any(data.iterdir()):
            raise StoreError(
                f"the data folder {data} isn't empty; name another one, or move away what is in it"
            )
        verify(snapshot, manifest, progress)
        _copy(snapshot / STORE, data, progress)
    except OSError as error:
        raise StoreError(f"the snapshot {snapshot} can't be copied to {data}: {error}") from error
    return manifest


def _copy(store: Path, data: Path, progress: Progress) -> None:
    names = sorted((path.name for path in store.iterdir()), key=lambda name: (name == LAST_FILE, name))
    new = [folder for folder in (data, *data.parents) if not folder.exists()]
    make_private(data)
    try:
        (data / RESTORED).touch()
        sync([data / RESTORED])
        for name in names:
            if name == LAST_FILE:
                sync([data])
            shutil.copyfile(store / name, data / name)
            sync([data / name])
            progress("copying", (data / name).stat().st_size)
        sync([data, *(folder.parent for folder in new)])
    except BaseException:
        # Leave the folder empty for a retry. CURRENT goes first, as it came last.
        for name in (*reversed(names), RESTORED):
            with suppress(OSError):
                (data / name).unlink(missing_ok=True)
        raise


def sync(paths: Iterable[Path]) -> None:
    """Fsync files and folders."""
    for path in paths:
        descriptor = os.open(path, os.O_RDONLY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)


def read_schema(snapshot: Path) -> Schema:
    """The schema of a snapshot.

    Raises:
        StoreDamaged: it can't be read.
    """
    try:
        return decode_schema((snapshot / SCHEMA).read_bytes())
    except OSError as error:
        raise StoreDamaged(f"the snapshot {snapshot} is damaged: {SCHEMA}: {error.strerror}") from error


@contextmanager
def open_snapshot(
    snapshot: Path, files_open_max: int = limits.OPEN_DATA_FILES_MAX
) -> Iterator[ReadOnlyStore]:
    """Open a snapshot's store for reading, in place. Raises StoreDamaged, StoreError or OSError."""
    files, what = files_in(snapshot / STORE), f"the snapshot {snapshot}"
    # A store of release 1 lacks some of the other families.
    families = NAMES[DATA], NAMES[METADATA]
    with ReadOnlyStore(files, what, files_open_max=files_open_max, families=families) as store:
        found = dict(store.scan(METADATA, FORMAT_KEY, FORMAT_KEY + b"\x00")).get(FORMAT_KEY, b"none")
        if not found.isdigit() or int(found) > STORE_FORMAT:
            raise StoreError(
                f"the store in {what} has the format {found.decode('ascii', 'replace')}, this version of OuroDB reads"
                f" up to {STORE_FORMAT}"
            )
        yield store


def digest(path: Path, progress: Progress = lambda what, count: None) -> str:
    """SHA-256 of a file, in hexadecimal."""
    running = hashlib.sha256()
    for chunk in chunks_of(path):
        running.update(chunk)
        progress("checking", len(chunk))
    return running.hexdigest()
