"""The loader: reads from a backup the rows that one node misses, and sends them to that node's admin port.

A node runs it as its job, ``ouro restore-job``. For a folder of the operator's machine, or an encrypted backup, the
command runs one for each node. It keeps no state: the node knows what it has loaded, so a loader may die at any time.

Two pieces are under way while the next is read, so that the node writes one while it syncs the other. But a piece that
goes on with a partition is sent only once all before it are on the node's disk. After any doubt the loader asks anew
what the node misses. If the node refuses a piece's file, the loader reads that piece's spans again, and sends them in
batches.

One loader keeps one core busy. So a node's job starts a second loader for the later halves of large tables. Only the
first reports errors: it goes on with all that the second has left.
"""

from __future__ import annotations

import gc
import shutil
import subprocess
import sys
import tempfile
import uuid
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from itertools import cycle
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from ourodb.backup.clients import Backoff, upload_client
from ourodb.backup.contents.reader import SCRATCH, BackupReader
from ourodb.backup.load.messages import Work
from ourodb.backup.load.piece_builder import NewFile, pieces
from ourodb.backup.load.piece_files import FOLDER, FileWriter, parts_of, warm
from ourodb.backup.load.pieces import Piece, Span, encode_piece
from ourodb.backup.targets.encryption import Identities
from ourodb.backup.targets.target import Missing, Target, TargetError
from ourodb.base import limits
from ourodb.base.children import child_command
from ourodb.base.machine import usable_cores
from ourodb.client.admin import AdminClient, AdminError
from ourodb.storage.spans import without

TIMEOUT_SECONDS: Final = 60.0
"""A loader gives up if its node takes nothing for so long."""
SWITCH_SECONDS: Final = 0.0002
"""The thread that sends needs the interpreter many times for a piece, and would wait 5 ms for it each time."""

Deliver = Callable[[AdminClient, str], int]
"""Brings the file of this name to the node, and returns its size."""

Share = dict[int, list[Span]]
"""Spans of tables, by their incarnations."""


class Request(msgspec.Struct, frozen=True):
    """What ``ouro restore-job`` reads from its standard input.

    Attributes:
        admin: HOST:PORT of the node's admin port.
        key: of a node's own job (``Credentials.key``).
        data: the folder of the node or its ring, for its secret and its TLS files.
        cache: a folder for the objects that it fetches; by default the one for temporary files.
        share: what a second loader loads.
        identities: only the operator's command has any.
    """

    admin: str
    key: str = ""
    data: str | None = None
    cache: str | None = None
    share: Share | None = None
    identities: Identities | None = None


def run_job(request: Request, on_progress: Callable[[int], None]) -> None:
    """Be a loader's process; as ``load_node``."""
    sys.setswitchinterval(SWITCH_SECONDS)
    gc.freeze()
    cache = None if request.cache is None else Path(request.cache)
    if request.key and cache is not None and request.share is None:
        # A node has one job at a time, and the last may have been killed.
        _sweep(cache)
        if usable_cores() > 1:
            _load_halves(request, cache)
    load_node(
        request.admin,
        cache,
        on_progress,
        is_beside=bool(request.key),
        share=request.share,
        identities=request.identities,
    )


def _load_halves(request: Request, cache: Path) -> None:
    """Load the earlier halves of the large tables, while a second loader takes the later ones."""
    middles = {}
    with suppress(AdminError), closing(_Backups(cache)) as backups:
        middles = backups.middles(_work_of(upload_client([request.admin])))
    if not middles:
        return
    earlier: Share = {incarnation: [(b"", middle)] for incarnation, middle in middles.items()}
    later: Share = {incarnation: [(middle, None)] for incarnation, middle in middles.items()}
    quiet = subprocess.DEVNULL
    second = subprocess.Popen(
        child_command(["restore-job"]), stdin=subprocess.PIPE, stdout=quiet, stderr=quiet
    )
    assert second.stdin is not None
    with suppress(BrokenPipeError), second.stdin:
        second.stdin.write(msgspec.json.encode(replace(request, share=later)))
    load_node(request.admin, cache, is_beside=True, share=earlier)
    if second.wait():
        _sweep(cache)


def _sweep(cache: Path) -> None:
    """Delete what dead loaders have left."""
    for folder in cache.glob(f"{SCRATCH}*"):
        shutil.rmtree(folder, ignore_errors=True)


def load_node(
    admin: str,
    cache: Path | None,
    on_progress: Callable[[int], None] = lambda sent: None,
    *,
    is_beside: bool = False,
    share: Share | None = None,
    identities: Identities | None = None,
) -> None:
    """Load a node until it misses nothing, or knows of no restore.

    Args:
        on_progress: gets the bytes that the node has taken so far.
        is_beside: ``cache`` is the node's own folder, so files needn't be uploaded.
        share: load only this.
    Raises:
        AdminError: the node refuses, or takes nothing for a minute.
        OuroError: the backup can't be read.
    """
    sent, backoff = 0, Backoff(TIMEOUT_SECONDS)
    client, other = upload_client([admin]), upload_client([admin])
    files = _Files(cache, is_beside=is_beside)
    refused: Piece | None = None
    with client, other, closing(files), closing(_Backups(cache, identities)) as backups:
        while True:
            try:
                work = _work_of(client) if share is None else _only(_work_of(client), share)
                if not work.tables:
                    return
                files.clear()
                made = (
                    backups.pieces(work, files.new)
                    if refused is None
                    else backups.pieces(_only(work, {refused.incarnation: refused.spans}))
                )
                refused = None
                for size in _sending([client, other], made, files.deliver):
                    sent, backoff = sent + size, Backoff(TIMEOUT_SECONDS)
                    on_progress(sent)
            except _RefusedError as error:
                refused = error.piece
            except AdminError as error:
                # After a refusal, the restore may have ended, or been cancelled.
                if error.is_temporary or _has_work(client):
                    backoff.pause(error)


def _work_of(client: AdminClient) -> Work:
    return msgspec.convert(client.call("/restore/work", b"{}"), Work)


def _only(work: Work, share: Share) -> Work:
    tables = [
        replace(missing, spans=tuple(spans))
        for missing in work.tables
        if (spans := without(missing.spans, without(missing.spans, share.get(missing.incarnation, []))))
    ]
    return replace(work, tables=tuple(tables))


def _has_work(client: AdminClient) -> bool:
    try:
        return bool(_work_of(client).tables)
    except AdminError:
        return True


def _sending(
    clients: Sequence[AdminClient], made: Iterator[Piece], deliver: Deliver = lambda client, name: 0
) -> Iterator[int]:
    """Send pieces while the next are made, one for each client; yield the size of each that the node has written.

    Raises:
        AdminError: the node may lack a piece, or had its rows already.
        _RefusedError: it hasn't taken a file.
    """
    under_way: deque[Future[int]] = deque()
    is_open = False
    with ThreadPoolExecutor(len(clients), "ouro-sender") as senders:
        for client, piece in zip(cycle(clients), made):
            while len(under_way) >= (1 if is_open else len(clients)):
                yield under_way.popleft().result()
            under_way.append(senders.submit(_send, client, piece, deliver))
            is_open = piece.completes != piece.spans
        while under_way:
            yield under_way.popleft().result()


def _send(client: AdminClient, piece: Piece, deliver: Deliver) -> int:
    body, file_size = encode_piece(piece), deliver(client, piece.file) if piece.file else 0
    if client.call("/restore/piece", body)["written"]:
        return len(body) + file_size
    if piece.file:
        raise _RefusedError(piece)
    raise AdminError(f"{client.address} has got these rows from another loader", is_temporary=True)


class _RefusedError(Exception):
    """The node hasn't taken the file of a piece."""

    def __init__(self, piece: Piece) -> None:
        self.piece = piece


class _Files:
    """The files of pieces, from their writing until the node has them."""

    def __init__(self, cache: Path | None, *, is_beside: bool) -> None:
        self._is_beside = is_beside and cache is not None
        name = FOLDER if self._is_beside else f"{FOLDER}-{uuid.uuid4().hex}"
        self._folder = (cache or Path(tempfile.gettempdir())) / name
        self._names: list[str] = []

    def new(self, sample: list[bytes]) -> FileWriter:
        writer = FileWriter(self._folder, sample)
        self._names.append(writer.name)
        return writer

    def deliver(self, client: AdminClient, name: str) -> int:
        """Have a file in the node's folder, and return its size."""
        path = self._folder / name
        size = path.stat().st_size
        if self._is_beside:
            warm(path)
        else:
            for part in parts_of(path):
                client.call("/restore/file", part)
            path.unlink()
        return size

    def clear(self) -> None:
        """Delete the files that weren't sent. Another loader may have its own in the node's folder."""
        while self._names:
            (self._folder / self._names.pop()).unlink(missing_ok=True)

    def close(self) -> None:
        self.clear()
        if not self._is_beside:
            shutil.rmtree(self._folder, ignore_errors=True)


class _Backups:
    """The readers of the backups that a restore names."""

    def __init__(self, cache: Path | None, identities: Identities | None = None) -> None:
        self._cache = cache
        self._identities = identities
        self._readers: dict[tuple[str, str], BackupReader] = {}
        self._stack = ExitStack()

    def pieces(self, work: Work, new_file: NewFile | None = None) -> Iterator[Piece]:
        """The pieces of all that a node misses."""
        for missing in work.tables:
            reader = self._reader(work.target, missing.backup)
            table = reader.table(missing.keyspace, missing.table, missing.at_us)
            if missing.timeline:
                chunks = reader.replayed_chunks(table, missing.spans, missing.timeline, missing.at_us)
            else:
                chunks = reader.chunks(missing.keyspace, table, missing.spans, missing.at_us)
            yield from pieces(chunks, table, missing.incarnation, missing.spans, new_file)

    def middles(self, work: Work) -> dict[int, bytes]:
        """The position that halves each large table, by its incarnation."""
        found = {}
        for missing in work.tables:
            reader = self._reader(work.target, missing.backup)
            table = reader.table(missing.keyspace, missing.table, missing.at_us)
            if middle := reader.middle(table, missing.spans, limits.LOAD_ALONE_BYTES_MAX):
                found[missing.incarnation] = middle
        return found

    def close(self) -> None:
        self._stack.close()

    def _reader(self, address: str, name: str) -> BackupReader:
        if (address, name) not in self._readers:
            target = Target(address, self._identities)
            try:
                reader = BackupReader(target, target.read(name), self._cache)
            except Missing as error:
                raise TargetError(f"{error}; every node has to see the same files there") from error
            self._readers[address, name] = self._stack.enter_context(reader)
        return self._readers[address, name]
