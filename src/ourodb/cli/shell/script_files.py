"""Text from files as people save them: with a byte order mark or without, in UTF-8 or another encoding."""

from __future__ import annotations

import codecs
from collections.abc import Iterator
from io import BufferedIOBase
from pathlib import Path
from typing import Final

from ourodb.cli.shell.commands import CommandError

_PART_BYTES: Final = 1 << 20
_BYTE_ORDER_MARKS: Final = {
    codecs.BOM_UTF8: "utf-8",
    codecs.BOM_UTF16_LE: "utf-16-le",
    codecs.BOM_UTF16_BE: "utf-16-be",
}
_MARK_BYTES: Final = max(map(len, _BYTE_ORDER_MARKS))


def file_text(path: str, encoding: str) -> Iterator[str]:
    """As ``decoded``. Raises CommandError if the file can't be read."""
    try:
        with Path(path).expanduser().open("rb") as file:
            yield from decoded(file, encoding, path)
    except OSError as error:
        raise CommandError(f"can't read {path}: {error.strerror or error}") from error


def decoded(file: BufferedIOBase, encoding: str, name: str) -> Iterator[str]:
    """The text of a file in parts, as they come; its byte order mark names the encoding if ``encoding`` doesn't.

    Raises:
        CommandError: it isn't in that encoding.
    """
    part = file.read1(_PART_BYTES)
    while len(part) < _MARK_BYTES and (more := file.read1(_PART_BYTES)):
        part += more
    if not encoding:
        mark = next((mark for mark in _BYTE_ORDER_MARKS if part.startswith(mark)), b"")
        encoding = _BYTE_ORDER_MARKS.get(mark, "utf-8")
        part = part[len(mark) :]
    decoder = codecs.getincrementaldecoder(encoding)()
    line = 1
    while True:
        try:
            text = decoder.decode(part, final=not part)
        except UnicodeDecodeError as error:
            line += part.count(b"\n", 0, error.start)
            raise CommandError(
                f"{name}:{line}: not in {encoding.upper()}; save the file as UTF-8,"
                " or name its encoding: --encoding latin-1"
            ) from error
        line += text.count("\n")
        yield text
        if not part:
            return
        part = file.read1(_PART_BYTES)
