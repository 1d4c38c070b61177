"""``ouro backup-job FOLDER``: lists, hashes and checks the files of a copy beside its node, and uploads them.

The node starts it (``backup.jobs``). It reads a ``Request``, and prints a ``Progress`` on each line.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from ourodb.backup.contents.files import describe, needed
from ourodb.backup.contents.postgres_tables import read_catalog
from ourodb.backup.manifest import CatalogEntry, File, Span
from ourodb.backup.stores import check_blocks, files_in
from ourodb.backup.targets.checksums import chunks_of, with_checksums
from ourodb.backup.targets.encryption import Encryptor
from ourodb.backup.targets.publication import check_sees_run
from ourodb.backup.targets.target import Target
from ourodb.backup.targets.transfers import Meter
from ourodb.backup.targets.upload import stock_of, upload
from ourodb.cluster.metadata.snapshot import decode_view
from ourodb.errors import StoreDamaged

CHECKSUMS: Final = "checksums.json"
"""Beside the folders of a node's copies."""
REPLACE: Final = "check its disk, and replace the node (docs/operations/failures.md)"


class Request(msgspec.Struct, frozen=True, omit_defaults=True):
    """What a job is to do.

    Attributes:
        view: of the backup.
        target: empty if the runner fetches the files.
        name: of the run in the target.
        rate: bytes a second; 0: any number.
        encryptor: None if the backup isn't encrypted.
        moment_us: the backup's moment.
    """

    view: bytes
    spans: tuple[Span, ...]
    target: str = ""
    name: str = ""
    rate: int = 0
    encryptor: Encryptor | None = None
    moment_us: int = 0


class Progress(msgspec.Struct, frozen=True, omit_defaults=True):
    """How far a job or a whole backup is.

    Attributes:
        done, total: bytes of this stage.
        files: all of the copy, in a job's last line; only those that are needed have checksums.
        is_final: the error is the target's, so a new cut wouldn't help.
        catalog: PostgreSQL's tables in the copy, in a job's last line.
    """

    stage: str = ""
    done: int = 0
    total: int = 0
    files: tuple[File, ...] = ()
    error: str = ""
    is_final: bool = False
    catalog: tuple[CatalogEntry, ...] = ()


def run_job(folder: Path, request: Request, report: Callable[[Progress], None]) -> None:
    """Do the job for the copy in this folder. Raises OuroError or OSError."""
    meter = Meter(request.rate)
    try:
        files = _files(folder, request, meter, lambda: report(Progress(meter.stage, meter.done, meter.total)))
        spans = request.spans if request.moment_us else ()
        catalog = read_catalog(folder, decode_view(request.view), spans, request.moment_us)
    except StoreDamaged as error:
        raise StoreDamaged(f"{error}; {REPLACE}") from error
    report(Progress(meter.stage, meter.done, meter.total, tuple(files), catalog=tuple(catalog)))


def _files(folder: Path, request: Request, meter: Meter, watch: Callable[[], None]) -> list[File]:
    target = Target(request.target) if request.target else None
    if target is not None:
        check_sees_run(target, request.name)
    files = describe(folder)
    wanted = needed(files, decode_view(request.view), request.spans)
    check = partial(check_blocks, files=files, paths=files_in(folder), what="its store")
    hashed = {
        one.name: one
        for one in with_checksums(folder, wanted, folder.parent / CHECKSUMS, meter, watch, check)
    }
    files = [hashed.get(file.name, file) for file in files]
    if target is None:
        return files
    return upload(
        target,
        request.name,
        stock_of(target),
        files,
        lambda one: chunks_of(folder / one.name),
        meter,
        watch,
        request.encryptor,
    )
