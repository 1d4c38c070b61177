"""The place where backups lie: a folder, or any address that fsspec knows, such as ``s3://bucket/prefix``.

    backups/000017-5f3a9c01.json        a backup's manifest, written after all its objects
    backups/000017-5f3a9c01.schema.cql  its schema, for people
    objects/000017-5f3a9c01/CHECKSUM    the files that run 17 uploaded; later backups name them, too
    runs/000017-5f3a9c01                the run, or the prune of an encrypted backup, is under way, or was killed
    damaged/PATH                        ``verification`` found the file at PATH damaged
    retired/MICROSECONDS.json           the objects that ``retention`` is going to delete
    owner/NUMBERS                       which copy of the cluster writes here (``ownership``)
    log/TIMELINE/HOUR/MINUTE/SEGMENT    the change log (``backup.log.segments``)
    timelines/NUMBER.claim              a cluster has taken the target over (``claims``)
    backups/000000-00.json              the target has only encrypted backups (``encryption``)

A file appears whole or not at all. A backup holds all rows and the hashes of passwords, so only the owner may read the
folders and files that this module makes. A folder needs no fsspec, and this module imports it only for other addresses.
"""

from __future__ import annotations

import errno
import os
import re
import secrets
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import IO, Any, Final

from ourodb.backup.manifest import Backup, File, decode_backup
from ourodb.backup.targets.encryption import Identities, is_encrypted, parts_of, stored_size
from ourodb.backup.write_behind import WriteBehind
from ourodb.base.installer import how_to_install
from ourodb.base.limits.backup import TARGET_CHUNK_BYTES, TARGET_PART_BYTES
from ourodb.base.secret import sync_folder
from ourodb.config import expanded
from ourodb.errors import StoreDamaged, StoreError

BACKUPS: Final = "backups"
OBJECTS: Final = "objects"
RUNS: Final = "runs"
DAMAGED: Final = "damaged"
RETIRED: Final = "retired"
OWNER: Final = "owner"
PROBES: Final = "probes"
ENCRYPTED: Final = f"{BACKUPS}/000000-00.json"
"""Older releases take this file for a manifest of a newer format, and so write no plain rows beside it."""

NOT_MOUNTED: Final = "If it is a share, mount it on all machines"
"""In the error for a target that lacks earlier backups. ``ouro status`` finds it there, and changes its advice."""

NAME: Final = re.compile(r"\d{6,}-[0-9a-f]+")
_S3: Final = ("s3", "s3a")
_S3_ACTIONS: Final = {
    "read": "GetObject",
    "write": "PutObject",
    "delete": "DeleteObject",
    "list": "ListBucket",
}
_ADDRESS: Final = re.compile(r"([A-Za-z][A-Za-z0-9+.-]*)://(.*)", re.DOTALL)
_MISSPELLED: Final = re.compile(r"[A-Za-z][A-Za-z0-9+]*:[:/\\]")
"""An address that lacks a slash, or a chain of fsspec. Taken for a folder, it would keep the backup on this machine."""


class TargetError(StoreError):
    """The target can't be reached, read or written. The message says what to do."""


class KeyNeeded(TargetError):
    """None of the operator's private keys opens a backup."""

    def __init__(self, target: Target, outline: Backup, *, has_older: bool = False) -> None:
        assert outline.encryption is not None
        given = target.identities
        wrong = "" if given is None else f", not to the given key {' or '.join(given.hints)}"
        older = ", or an older backup with --backup" if has_older and wrong else ""
        super().__init__(
            f"backup {outline.name} is encrypted to {' and '.join(outline.encryption.hints)}{wrong}; name the file"
            f" of its private key with --identity{older}"
        )


class Missing(StoreDamaged):
    """The target lacks a file."""


def number_of(name: str) -> int:
    """The number in the name of a run or a backup."""
    return int(name.partition("-")[0])


def in_order(names: Iterable[str]) -> list[str]:
    """Those that are names of runs, the oldest first."""
    return sorted(filter(NAME.fullmatch, set(names)), key=lambda name: (number_of(name), name))


def manifest_path(name: str) -> str:
    return f"{BACKUPS}/{name}.json"


def schema_path(name: str) -> str:
    return f"{BACKUPS}/{name}.schema.cql"


def run_path(name: str) -> str:
    return f"{RUNS}/{name}"


def mark_of(path: str) -> str:
    """The file that says that the one at this path is damaged."""
    return f"{DAMAGED}/{path}"


def lacking(backup: Backup, sizes: dict[str, int]) -> list[str]:
    """The backup's objects that are absent, or have another size, by ``Target.list(OBJECTS)``."""
    return [path for path, file in backup.objects.items() if sizes.get(path) != stored_size(file)]


class Target:
    """A target. Paths are relative to it. Every method raises TargetError, and several threads may call them.

    Attributes:
        address: in its usual spelling; a folder's path is absolute.
        has_scheme: the nodes reach it by themselves. Otherwise it is a folder of this machine.
        folder: where it is on this machine, for a plain folder and ``file://``.
        identities: the private keys with which it is read.
    """

    def __init__(self, address: str, identities: Identities | None = None) -> None:
        """Check the address; nothing is read or written yet."""
        if not address.strip():
            raise TargetError("name a folder, or an address such as s3://bucket/prefix")
        found = _ADDRESS.fullmatch(address.strip())
        if not found and _MISSPELLED.match(address.strip()):
            raise TargetError(
                "the target is neither a folder nor one address; write s3://BUCKET/PREFIX, or ./NAME for a folder"
                " with a colon in its name"
            )
        scheme, rest = (found[1].lower(), found[2]) if found else ("", address)
        if found and (re.match(r"[^/]*:[^/]*@|[^/@]*:[^@]*[^\d@/][^@]*@", rest) or "?" in rest):
            raise TargetError(
                "an address with a password or with options is refused, since the cluster would keep and show it;"
                " put credentials into the environment, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
            )
        self.identities = identities
        self.has_scheme = bool(scheme)
        self.folder: Path | None = None
        self._files: _Folder | _Remote
        if scheme in ("", "file", "local"):
            if scheme and not rest.startswith("/"):
                raise TargetError(f"{address} isn't an absolute path; write file:///PATH, with three slashes")
            self.folder = Path(os.path.normpath(expanded(rest).absolute()))
            self.address = f"file://{self.folder}" if scheme else str(self.folder)
            self._files = _Folder(self.folder)
        else:
            if not rest.strip("/"):
                raise TargetError(f"{address} names no place; write {scheme}://BUCKET/PREFIX")
            if scheme in _S3 and "" in rest.rstrip("/").split("/")[:2]:
                meant = "/".join(filter(None, rest.split("/")))
                raise TargetError(f"{address} has a slash too many; write {scheme}://{meant}")
            self.address = f"{scheme}://{rest.rstrip('/')}"
            self._files = _Remote(scheme, self.address)

    def names(self) -> list[str]:
        """The names of all manifests, the oldest first."""
        paths = (path.removeprefix(f"{BACKUPS}/") for path in self.list(BACKUPS) if path != ENCRYPTED)
        return in_order(path.removesuffix(".json") for path in paths if path.endswith(".json"))

    def is_for_encrypted(self) -> bool:
        return ENCRYPTED in self.list(BACKUPS)

    def lost(self) -> list[str]:
        """The encrypted backups that have ended, and have a schema but no manifest."""
        running, paths = self.list(RUNS), self.list(BACKUPS)
        if ENCRYPTED not in paths:
            return []
        # A prune may have begun between the two lists.
        running |= self.list(RUNS)
        named = in_order(path.removeprefix(f"{BACKUPS}/").removesuffix(".schema.cql") for path in paths)
        ended = [name for name in named if run_path(name) not in running]
        return [name for name in ended if manifest_path(name) not in paths]

    def read(self, name: str) -> Backup:
        """Read a backup's manifest; without its private key, the outline. Raises Missing, or as ``decode_backup``."""
        path = manifest_path(name)
        where = f"{self.address}/{path}"
        backup = decode_backup(self.get(path), where)
        if self.identities is not None:
            # Anybody who may write to the target could have made a plain one.
            if backup.encryption is None or not backup.is_outline:
                raise TargetError(f"{where} isn't encrypted; if you expect that, leave out --identity")
            if set(backup.encryption.hints) & set(self.identities.hints):
                whole = self.identities.decrypt(backup.encryption.manifest.encode(), where)
                backup = decode_backup(whole, where)
        if backup.name != name:
            raise StoreDamaged(f"{where} is the manifest of {backup.name}; give it that name")
        return backup

    def backups(self, damaged: dict[str, str] | None = None) -> list[Backup]:
        """All backups, the oldest first. As ``each_backup``."""
        return [*self.each_backup(self.names(), damaged)]

    def each_backup(self, names: Iterable[str], damaged: dict[str, str] | None = None) -> Iterator[Backup]:
        """Read these manifests one at a time, and leave out those that are no backups.

        A run checks its objects again after it has written its manifest. If it was killed before that, its note in
        ``runs`` is still there, and this method checks them.

        Args:
            damaged: gets the names of the damaged manifests, each with its error.
        """
        unchecked = self.list(RUNS)
        sizes: dict[str, int] | None = None
        for name in names:
            try:
                backup = self.read(name)
            except Missing:
                continue
            except StoreDamaged as error:
                if damaged is not None:
                    damaged[name] = str(error)
                continue
            if run_path(name) in unchecked:
                sizes = self.list(OBJECTS) if sizes is None else sizes
                if lacking(backup, sizes):
                    continue
            yield backup

    def newest(self) -> Backup | None:
        """The newest backup whose run has checked it."""
        names, unchecked = self.names(), self.list(RUNS)
        for name in reversed(names):
            if run_path(name) not in unchecked:
                with suppress(StoreDamaged):
                    return self.read(name)
        return None

    def local_path(self, path: str) -> Path | None:
        """Where a file can be read in place; None if it is encrypted, or the target is no folder."""
        return None if self.folder is None or is_encrypted(path) else self.folder / _checked(path)

    def chunks(self, path: str) -> Iterator[bytes]:
        """A file's content, in constant memory. Raises Missing."""
        with self._explaining("read", path), self._files.open(_checked(path)) as file:
            while chunk := file.read(TARGET_CHUNK_BYTES):
                yield chunk

    def content(self, file: File) -> Iterator[bytes]:
        """A file of a backup, decrypted if need be. Raises Missing or Altered."""
        if not is_encrypted(file.object):
            return self.chunks(file.object)
        where = f"{self.address}/{file.object}"
        if self.identities is None:
            raise TargetError(f"{where} is encrypted; name the file of its private key with --identity")
        return self.identities.decrypted(file, self.ciphertext(file), where)

    def ciphertext(self, file: File) -> Iterator[bytes]:
        """As ``encryption.parts_of``. Raises Missing or Altered."""
        with self._explaining("read", file.object), self._files.open(_checked(file.object)) as stored:
            yield from parts_of(file, stored, f"{self.address}/{file.object}")

    def get(self, path: str) -> bytes:
        """A small file's content. Raises Missing."""
        return b"".join(self.chunks(path))

    def put(self, path: str, content: bytes | Iterable[bytes | memoryview]) -> None:
        """Write a file durably, in the place of one of that name. If ``content`` raises, nothing changes."""
        with self._explaining("write", path):
            writer = self._files.create(_checked(path))
        try:
            for chunk in [content] if isinstance(content, bytes) else content:
                with self._explaining("write", path):
                    writer.write(chunk)
            with self._explaining("write", path):
                writer.commit()
        except BaseException:
            with suppress(Exception):
                writer.discard()
            raise

    def put_new(self, path: str, content: bytes) -> bool:
        """Write a small file durably, unless there is one of that name. Of several writers, only one gets True."""
        with self._explaining("write", path):
            return self._files.create_new(_checked(path), content)

    def delete(self, *paths: str) -> None:
        """Delete those of these files that are there."""
        for path in paths:
            with self._explaining("delete", path), suppress(FileNotFoundError):
                self._files.delete(_checked(path))

    def folders(self, folder: str) -> list[str]:
        """The names right below a folder."""
        with self._explaining("list", folder):
            return self._files.folders(folder)

    def list(self, folder: str) -> dict[str, int]:
        """The paths of all files below a folder, in order, with their sizes."""
        with self._explaining("list", folder):
            return dict(sorted(self._files.sizes(folder)))

    def files(self, folder: str) -> dict[str, int]:
        """As ``list``, for a folder without folders. It costs a remote target one request in place of two."""
        with self._explaining("list", folder):
            return dict(sorted(self._files.files(folder)))

    @contextmanager
    def _explaining(self, verb: str, path: str) -> Iterator[None]:
        """Turn whatever a file system raises into one of this module's errors."""
        try:
            yield
        except StoreError:
            raise
        except Exception as error:
            if verb == "read" and isinstance(error, FileNotFoundError):
                raise Missing(f"{self.address} lacks {path}") from error
            raise TargetError(
                f"can't {verb} {self.address}/{path}: {self._files.explain(error, verb)}"
            ) from error


def _is_path(path: str) -> bool:
    return {"", ".", ".."}.isdisjoint(path.split("/"))


def _checked(path: str) -> str:
    """Manifests and notes name paths, and none of them may lead out of the target."""
    if not _is_path(path):
        raise StoreDamaged(f"'{path}' is no path within a target")
    return path


def _temporary(path: str) -> str:
    return f"{path}.{secrets.token_hex(4)}.part"


class _Folder:
    """The files of a target on this machine."""

    def __init__(self, root: Path) -> None:
        self._root = root

    def open(self, path: str) -> IO[bytes]:
        return (self._root / path).open("rb")

    def create(self, path: str) -> _FolderWriter:
        _make_folder((self._root / path).parent)
        return _FolderWriter(self._root / path)

    def create_new(self, path: str, content: bytes) -> bool:
        writer = self.create(path)
        try:
            writer.write(content)
            writer.commit(replaces=False)
        except FileExistsError:
            return False
        finally:
            writer.discard()
        return True

    def delete(self, path: str) -> None:
        (self._root / path).unlink()
        # The folders that are empty now go too, except for those at the top.
        with suppress(OSError):
            for folder in Path(path).parents[:-2]:
                (self._root / folder).rmdir()

    def folders(self, folder: str) -> list[str]:
        try:
            return [path.name for path in (self._root / folder).iterdir()]
        except FileNotFoundError:
            return []

    def sizes(self, folder: str) -> Iterator[tuple[str, int]]:
        with suppress(FileNotFoundError), os.scandir(self._root / folder) as entries:
            for entry in entries:
                if entry.is_dir():
                    yield from self.sizes(f"{folder}/{entry.name}")
                else:
                    with suppress(FileNotFoundError):
                        yield f"{folder}/{entry.name}", entry.stat().st_size

    def files(self, folder: str) -> Iterator[tuple[str, int]]:
        return self.sizes(folder)

    def explain(self, error: Exception, verb: str) -> str:
        reason = getattr(error, "strerror", None) or str(error)
        if isinstance(error, PermissionError) and verb in ("write", "delete"):
            return f"{reason}; run this as a user that may {verb} there"
        if isinstance(error, PermissionError):
            return f"{reason}; only the user that writes backups may read them, so run this as that user"
        if getattr(error, "errno", None) in (errno.ENOSPC, errno.EDQUOT):
            return f"{reason}; make room, for example with ouro backup prune TARGET --keep TIME --now"
        if isinstance(error, NotADirectoryError | FileExistsError):
            return "a file stands where a folder is needed; name a folder"
        return reason


class _FolderWriter:
    def __init__(self, path: Path) -> None:
        self._path = path
        self._part = Path(_temporary(str(path)))
        self._file = os.fdopen(os.open(self._part, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb")
        self._behind = WriteBehind(self._part)

    def write(self, chunk: bytes | memoryview) -> None:
        self._file.write(chunk)
        self._behind.wrote(len(chunk))

    def commit(self, *, replaces: bool = True) -> None:
        with self._file as file:
            file.flush()
            os.fsync(file.fileno())
            # The page cache is for the rows of a node on this machine.
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        if replaces:
            self._part.rename(self._path)
        else:
            os.link(self._part, self._path)
        sync_folder(self._path.parent)

    def discard(self) -> None:
        with closing(self._file):
            self._part.unlink(missing_ok=True)


def _make_folder(folder: Path) -> None:
    if not folder.is_dir():
        _make_folder(folder.parent)
        folder.mkdir(0o700, exist_ok=True)
        sync_folder(folder.parent)


class _Remote:
    """The files of a target that fsspec reaches."""

    def __init__(self, scheme: str, address: str) -> None:
        self._scheme = scheme
        self._address = address
        self._opened: tuple[Any, str] | None = None

    def _at(self, path: str) -> tuple[Any, str]:
        """The file system, and the path in it."""
        if self._opened is None:
            import fsspec

            try:
                fsspec.get_filesystem_class(self._scheme)
            except ValueError:
                raise TargetError(
                    f"{self._scheme}:// is no known kind of address; name a folder, file:///PATH or s3://BUCKET/PREFIX"
                ) from None
            except ImportError as error:
                advice = how_to_install("s3") if self._scheme in _S3 else error
                raise TargetError(
                    f"{self._scheme}:// needs a package that isn't installed: {advice}"
                ) from None
            # Other processes write here, too.
            self._opened = fsspec.url_to_fs(self._address, use_listings_cache=False)
        return self._opened[0], f"{self._opened[1].rstrip('/')}/{path}"

    def open(self, path: str) -> IO[bytes]:
        system, whole = self._at(path)
        file: IO[bytes] = system.open(whole, "rb", block_size=TARGET_PART_BYTES)
        return file

    def create(self, path: str) -> _RemoteWriter:
        return _RemoteWriter(*self._at(path))

    def create_new(self, path: str, content: bytes) -> bool:
        system, whole = self._at(path)
        if not system.async_impl:
            system.makedirs(whole.rpartition("/")[0], exist_ok=True)
        try:
            # For S3 this is a PUT with If-None-Match.
            system.pipe_file(whole, content, mode="create")
        except OSError as error:
            # Only AWS names the condition that has failed, and s3fs needs that to raise FileExistsError.
            if isinstance(error, FileExistsError) or _code_of(error) == "PreconditionFailed":
                return False
            raise
        return True

    def delete(self, path: str) -> None:
        system, whole = self._at(path)
        system.rm_file(whole)

    def folders(self, folder: str) -> list[str]:
        system, whole = self._at(folder)
        try:
            return [path.rstrip("/").rpartition("/")[2] for path in system.ls(whole, detail=False)]
        except FileNotFoundError as error:
            _raise_if_no_bucket(error)
            return []

    def sizes(self, folder: str) -> Iterator[tuple[str, int]]:
        system, whole = self._at(folder)
        # ``find`` takes a folder that it may not list for an empty one.
        if self.folders(folder):
            for path, found in system.find(whole, detail=True).items():
                # Some tools make an empty key for each folder, which ends with a slash.
                if (
                    found["type"] == "file"
                    and path != whole
                    and _is_path(inner := folder + path[len(whole) :])
                ):
                    yield inner, found["size"]

    def files(self, folder: str) -> Iterator[tuple[str, int]]:
        system, whole = self._at(folder)
        try:
            for found in system.ls(whole, detail=True):
                if found["type"] == "file":
                    yield f"{folder}/{found['name'].rpartition('/')[2]}", found["size"]
        except FileNotFoundError as error:
            _raise_if_no_bucket(error)

    def explain(self, error: Exception, verb: str) -> str:
        reason = " ".join(str(error).split()).removesuffix(".") or type(error).__name__
        if self._scheme not in _S3:
            return reason
        if isinstance(error, PermissionError):
            # The reply to a HEAD request has only its status.
            code = _code_of(error) or "403"
            if code in ("AccessDenied", "403"):
                return f"{reason}; allow s3:{_S3_ACTIONS[verb]} there for the credentials in use"
            return f"{reason}; S3 refuses the credentials in use ({code}), so check them and this machine's clock"
        if "Credentials" in type(error).__name__:
            return (
                f"{reason}; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or another of the usual sources of"
                " credentials, for this command and for each node"
            )
        if _is_no_bucket(error):
            return f"there is no bucket {self._address.split('/')[2]}; create it first"
        if "Connect" in type(error).__name__:
            return f"{reason}; check the network, and AWS_ENDPOINT_URL"
        return reason


def _code_of(error: Exception) -> str:
    """The code in S3's reply, if that has caused an error."""
    return str(getattr(error.__cause__, "response", {}).get("Error", {}).get("Code", ""))


def _is_no_bucket(error: Exception) -> bool:
    return "bucket does not exist" in str(error)


def _raise_if_no_bucket(error: FileNotFoundError) -> None:
    if _is_no_bucket(error):
        raise error


class _RemoteWriter:
    """An object store shows a file when it is closed. Any other file system gets it under a temporary name."""

    def __init__(self, system: Any, path: str) -> None:
        self._system = system
        self._path = path
        self._part = None if system.async_impl else _temporary(path)
        if self._part:
            system.makedirs(path.rpartition("/")[0], exist_ok=True)
        self._file = system.open(self._part or path, "wb", block_size=TARGET_PART_BYTES)

    def write(self, chunk: bytes | memoryview) -> None:
        self._file.write(bytes(chunk))

    def commit(self) -> None:
        self._file.close()
        if self._part:
            self._system.mv(self._part, self._path)

    def discard(self) -> None:
        if self._part:
            self._file.close()
            self._system.rm_file(self._part)
        else:
            # Else the garbage collector would close it, and so publish a part.
            self._file.closed = True
            self._file.discard()
