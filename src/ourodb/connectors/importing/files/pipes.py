"""Saves standard input or a pipe as a file, since an import reads its source several times.

The folder is called after the bytes. So the same input finds its plan and its state again, and a killed import goes on.
"""

from __future__ import annotations

import sys
import tempfile
from contextlib import nullcontext
from pathlib import Path
from typing import Final

import xxhash

from ourodb.connectors.importing.files.contents import CHUNK_BYTES
from ourodb.connectors.problems import ImportProblem

_STANDARD_INPUT: Final = ("-", "/dev/stdin")


def is_pipe(source: str) -> bool:
    try:
        return source in _STANDARD_INPUT or Path(source).is_fifo()
    except OSError:
        return False


def save(source: str) -> Path:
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
