"""Finds the files that an address names, and opens their bytes.

The first bytes tell the compression and the format; names are often wrong.

Standard input or a pipe is saved as a file, since an import reads its source several times. The folder is called after
the bytes. So the same input finds its plan and its state again, and a killed import goes on.
"""

from __future__ import annotations

import bz2
import glob
import gzip
import lzma
import mmap
import os
import shutil
import sys
import tarfile
import tempfile
import zipfile
import zlib
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, nullcontext
from functools import cached_property
from pathlib import Path, PurePosixPath
from typing import IO, Any, Final

import cramjam
import xxhash

from ourodb.connectors.importing.files import partitions
from ourodb.connectors.importing.manifest import path_beside
from ourodb.connectors.problems import ImportProblem

_SUFFIXES: Final = set(
    ".csv .tsv .tab .psv .txt .json .jsonl .ndjson .parquet .pq .xlsx .xlsm .xlsb .xls .ods".split()
)
_PACKED_SUFFIXES: Final = {".gz", ".bz2", ".xz", ".zst", ".zip", ".tar", ".tgz"}
_STREAMS: Final[dict[bytes, Any]] = {b"\x1f\x8b": gzip.open, b"BZh": bz2.open, b"\xfd7zXZ\0": lzma.open}
_ZSTD: Final = b"\x28\xb5\x2f\xfd"
_ZIP: Final = b"PK\x03\x04"
_OLD_OFFICE: Final = b"\xd0\xcf\x11\xe0"
_DAMAGE: Final = (
    OSError,
    EOFError,
    zlib.error,
    lzma.LZMAError,
    zipfile.BadZipFile,
    tarfile.TarError,
    cramjam.DecompressionError,
)
_TAR: Final = (b"ustar\x0000", b"ustar  \0")
_TAR_AT: Final = 257
_TABLE_LOGS: Final = {"_delta_log": "Delta Lake", ".hoodie": "Hudi", "../metadata/*.metadata.json": "Iceberg"}
CHUNK_BYTES: Final = 2**20


class Contents:
    """A file, or a member of an archive.

    Attributes:
        archive: the whole file, which its members share: it is summed once, and a tar is unpacked once.
    """

    def __init__(
        self,
        path: Path,
        member: str = "",
        archive: Contents | None = None,
        header: tarfile.TarInfo | None = None,
    ) -> None:
        self.archive = archive
        self._header = header
        self.path = path
        self.member = member
        self.label = f"{path.name}/{member}" if member else path.name
        self._checksum = ("", "")
        self._unpacked: IO[bytes] | None = None

    @property
    def name(self) -> str:
        """Without the suffixes that tell format and compression."""
        name = PurePosixPath(self.member or self.path.name)
        while name.suffix.lower() in _SUFFIXES | _PACKED_SUFFIXES:
            name = name.with_suffix("")
        return name.name

    @cached_property
    def _magic(self) -> bytes:
        with self.reporting(), self.path.open("rb") as file:
            return file.read(10)

    @cached_property
    def _opener(self) -> Any:
        if self._magic.startswith(b"BZh") and self._magic[4:] != b"1AY&SY":
            return None
        return next((opener for magic, opener in _STREAMS.items() if self._magic.startswith(magic)), None)

    @property
    def is_compressed(self) -> bool:
        return bool(self.member or self._opener or self._magic.startswith(_ZSTD))

    @contextmanager
    def reporting(self) -> Iterator[None]:
        try:
            yield
        except _DAMAGE as error:
            cause = getattr(error, "strerror", None) or f"it is damaged or cut short ({error})"
            raise ImportProblem(f"can't read {self.path}: {cause}") from None

    @contextmanager
    def open(self) -> Iterator[IO[bytes]]:
        """The unpacked bytes; the stream can seek."""
        with self.reporting(), ExitStack() as stack:
            if self.archive and self._header:
                tar = stack.enter_context(tarfile.open(stack.enter_context(self.archive.plain()), "r:"))
                stream = tar.extractfile(self._header)
                assert stream is not None
                yield stack.enter_context(stream)
            elif self.member:
                archive = stack.enter_context(zipfile.ZipFile(self.path))
                try:
                    yield stack.enter_context(archive.open(self.member))
                except (RuntimeError, NotImplementedError) as error:
                    raise ImportProblem(f"can't read {self.label}: {error}; unpack it first") from None
            elif self._opener:
                yield stack.enter_context(self._opener(self.path, "rb"))
            else:
                yield stack.enter_context(Path(stack.enter_context(self.plain())).open("rb"))

    @contextmanager
    def plain(self) -> Iterator[str]:
        """A path to the unpacked bytes. It has none of the characters that a library may take for a pattern."""
        with self.reporting():
            if not self.is_compressed:
                with self.path.open("rb") as file:
                    yield _path_of(file)
            else:
                self._unpacked = self._unpacked or self._unpack()
                yield _path_of(self._unpacked)

    def _unpack(self) -> IO[bytes]:
        target = tempfile.TemporaryFile()  # noqa: SIM115
        if self._magic.startswith(_ZSTD) and not self.member:
            # cramjam has no stream to read from, and its own files need the right to write.
            with self.path.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as packed:
                cramjam.zstd.decompress_into(packed, cramjam.File(_path_of(target)))
        else:
            with self.open() as stream:
                shutil.copyfileobj(stream, target, CHUNK_BYTES)
            target.flush()
        return target

    def binary_format(self) -> str:
        """``parquet``, ``sheets``, or nothing for text."""
        with self.open() as stream:
            magic = stream.read(16)
        if magic.startswith(b"SQLite format 3"):
            raise ImportProblem(f"{self.label} is a database; import sqlite:///{self.path}")
        if magic.startswith(b"PAR1\x15"):
            return "parquet"
        return "sheets" if magic.startswith((_ZIP, _OLD_OFFICE)) else ""

    def stamp(self) -> str:
        """It differs after any write."""
        with self.reporting():
            status = self.path.stat()
        return f"{status.st_ino}-{status.st_size}-{status.st_mtime_ns}-{status.st_ctime_ns}"

    def checksum(self) -> str:
        if self.archive:
            return self.archive.checksum()
        stamp = self.stamp()
        if self._checksum[0] != stamp:
            digest = xxhash.xxh3_64()
            with self.reporting(), self.path.open("rb") as file:
                while chunk := file.read(CHUNK_BYTES):
                    digest.update(chunk)
            self._checksum = (stamp, digest.hexdigest())
        return self._checksum[1]

    def close(self) -> None:
        if self._unpacked:
            self._unpacked.close()
            self._unpacked = None


def _path_of(file: IO[bytes]) -> str:
    return f"/proc/self/fd/{file.fileno()}"


def find(paths: Sequence[str], *, with_partitions: bool = False) -> tuple[list[Contents], list[str]]:
    """The files among files, folders, patterns and archives, and the names in those that are passed over.

    A path that exists is never a pattern.
    """
    files: list[Path] = []
    passed: list[str] = []
    for text in paths:
        matches = [text] if os.path.lexists(text) else sorted(glob.glob(text))  # noqa: PTH207
        if not matches:
            raise ImportProblem(f"there is no file {text}")
        for path in map(Path, matches):
            found = _in_folder(path, passed, with_partitions) if path.is_dir() else [path]
            if not found:
                raise ImportProblem(f"no file in {path} ends with one of {' '.join(sorted(_SUFFIXES))}")
            files += found
    schemas = set(map(path_beside, files))
    names = {path.name for path in schemas}
    files, passed = (
        [path for path in files if path not in schemas],
        [one for one in passed if one not in names],
    )
    return [contents for path in dict.fromkeys(files) for contents in _in_file(path, passed)], passed


def _is_hidden(name: str) -> bool:
    return any(part != "." and part.startswith((".", "~$", "__MACOSX")) for part in name.split("/"))


def _is_data(name: str) -> bool:
    return PurePosixPath(name).suffix.lower() in _SUFFIXES | _PACKED_SUFFIXES


def _in_folder(folder: Path, passed: list[str], with_partitions: bool) -> list[Path]:
    files = []
    with Contents(folder).reporting():
        for path in sorted(path for path in folder.iterdir() if not _is_hidden(path.name)):
            if with_partitions and partitions.is_partition(path.name) and path.is_dir():
                files += _in_folder(path, passed, with_partitions)
            elif _is_data(path.name) and path.is_file():
                files.append(path)
            else:
                passed.append(path.name)
    return files


def refuse_versioned(folder: Path) -> None:
    for pattern, kind in _TABLE_LOGS.items():
        if any(folder.glob(pattern)):
            raise ImportProblem(
                f"{folder} is a table of {kind}, whose files hold deleted rows too; export it as plain Parquet"
            )


def _in_file(path: Path, passed: list[str]) -> list[Contents]:
    whole = Contents(path)
    if path.exists() and not path.is_file():
        raise ImportProblem(f"{path} is a pipe or a device; name it alone, or save it as a file")
    with whole.reporting():
        found = _members(whole)
    if found is None:
        return [whole]
    found = [one for one in found if not _is_hidden(one.member)]
    passed += [one.label for one in found if not _is_data(one.member)]
    members = [one for one in found if _is_data(one.member)]
    if not members:
        raise ImportProblem(f"no file in {path} ends with one of {' '.join(sorted(_SUFFIXES))}")
    return members


def _members(whole: Contents) -> list[Contents] | None:
    """None if it is no archive. Nothing is unpacked under a member's name."""
    with whole.open() as stream:
        start = stream.read(tarfile.BLOCKSIZE)
    if start.startswith(_ZIP) and not whole.is_compressed:
        with zipfile.ZipFile(whole.path) as archive:
            names = archive.namelist()
        if "[Content_Types].xml" in names or "mimetype" in names:
            return None
        return [Contents(whole.path, name, whole) for name in names if not name.endswith("/")]
    if not start.startswith(_TAR, _TAR_AT):
        return None
    with whole.plain() as path, tarfile.open(path, "r:") as tar:
        headers = [one for one in tar if not one.isdir()]
        # tarfile takes a header that is cut off or damaged for the end.
        with Path(path).open("rb") as file:
            file.seek(tar.offset)
            if file.read(tarfile.BLOCKSIZE) != bytes(tarfile.BLOCKSIZE):
                raise tarfile.ReadError("the archive has no end")
    for one in headers:
        if not one.isfile() and _is_data(one.name) and not _is_hidden(one.name):
            raise ImportProblem(f"{whole.label}/{one.name} is a link or a device; unpack the archive first")
    return [Contents(whole.path, one.name.removeprefix("./"), whole, one) for one in headers]


_STANDARD_INPUT: Final = ("-", "/dev/stdin")


def is_pipe(source: str) -> bool:
    try:
        return source in _STANDARD_INPUT or Path(source).is_fifo()
    except OSError:
        return False


def save_pipe(source: str) -> Path:
    """Return the file, which has a folder of its own within the current one."""
    is_standard = source in _STANDARD_INPUT
    if is_standard and (not sys.stdin or sys.stdin.isatty()):
        raise ImportProblem("- stands for standard input; pipe a file into the command, or name the file")
    digest = xxhash.xxh3_64()
    try:
        with tempfile.TemporaryDirectory(prefix="stdin-", dir=".") as drafts:
            draft = Path(drafts, "stdin")
            with (
                nullcontext(sys.stdin.buffer) if is_standard else Path(source).open("rb") as pipe,
                draft.open("wb") as file,
            ):
                while chunk := pipe.read(CHUNK_BYTES):
                    digest.update(chunk)
                    file.write(chunk)
                if not file.tell():
                    raise ImportProblem("the input is empty; check the command that writes it")
            folder = Path(f"stdin-{digest.hexdigest()}")
            folder.mkdir(mode=0o700, exist_ok=True)
            return draft.replace(folder / draft.name)
    except OSError as error:
        raise ImportProblem(
            f"can't save the input in this folder: {error.strerror}; run the command in a folder that has room for it"
        ) from None
