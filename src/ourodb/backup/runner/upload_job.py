"""``ouro backup-job FOLDER``: lists, hashes and checks the files of a copy beside its node, and uploads them.

The node starts it (``backup.jobs``). It reads a ``Request``, and prints a ``Progress`` on each line.
"""

from __future__ import annotations

import sys
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from ourodb.backup.contents.files import describe, needed
from ourodb.backup.manifest import File, Span
from ourodb.backup.stores import check_blocks, files_in
from ourodb.backup.targets.checksums import chunks_of, with_checksums
from ourodb.backup.targets.publication import check_sees_run
from ourodb.backup.targets.target import Target, TargetError
from ourodb.backup.targets.transfers import Meter
from ourodb.backup.targets.upload import stock_of, upload
from ourodb.cluster.metadata.snapshot import decode_view
from ourodb.errors import OuroError, StoreDamaged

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
    """

    view: bytes
    spans: tuple[Span, ...]
    target: str = ""
    name: str = ""
    rate: int = 0


class Progress(msgspec.Struct, frozen=True, omit_defaults=True):
    """How far a job or a whole backup is.

    Attributes:
        done, total: bytes of this stage.
        files: all of the copy, in a job's last line; only those that are needed have checksums.
        is_final: the error is the target's, so a new cut wouldn't help.
    """

    stage: str = ""
    done: int = 0
    total: int = 0
    files: tuple[File, ...] = ()
    error: str = ""
    is_final: bool = False


def run_job(folder: Path) -> int:
    """Do the job that standard input describes, and return the exit code."""
    meter = Meter()
    try:
        request = msgspec.json.decode(sys.stdin.buffer.read(), type=Request)
        meter = Meter(request.rate)
        files = _files(folder, request, meter)
    except StoreDamaged as error:
        _tell(Progress(error=f"{error}; {REPLACE}"))
        return 1
    except (OuroError, OSError, msgspec.MsgspecError) as error:
        _tell(Progress(error=str(error), is_final=isinstance(error, TargetError)))
        return 1
    _tell(Progress(meter.stage, meter.done, meter.total, tuple(files)))
    return 0


def _files(folder: Path, request: Request, meter: Meter) -> list[File]:
    def watch() -> None:
        _tell(Progress(meter.stage, meter.done, meter.total))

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
        target, request.name, stock_of(target), files, lambda one: chunks_of(folder / one.name), meter, watch
    )


def _tell(progress: Progress) -> None:
    sys.stdout.buffer.write(msgspec.json.encode(progress) + b"\n")
    sys.stdout.buffer.flush()
