"""Finds a file's encoding, and reads its lines from a place that was noted earlier.

A byte that the encoding doesn't have becomes a lone surrogate, so that only its row is rejected.
"""

from __future__ import annotations

import codecs
import io
import re
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import IO, Final

import charset_normalizer

from ourodb.base import limits
from ourodb.connectors.importing.files.contents import CHUNK_BYTES, Contents
from ourodb.connectors.importing.files.options import Options, shown

Place = tuple[int, int]
"""Where a stream goes on (``tell``), and how many lines lie before."""
START: Final[Place] = (0, 0)
COMMENT_MARKS: Final = ("#", "//", "%")

_BOMS: Final = {
    codecs.BOM_UTF32_LE: "utf-32-le",
    codecs.BOM_UTF32_BE: "utf-32-be",
    codecs.BOM_UTF8: "utf-8",
    codecs.BOM_UTF16_LE: "utf-16-le",
    codecs.BOM_UTF16_BE: "utf-16-be",
}
_UNDECODED: Final = re.compile("[\udc00-\udcff]")
_DECODED: Final = re.compile("[^\0-\x7f\udc00-\udcff]")
_CONTROL: Final = re.compile(rb"[\0\x02-\x08\x0e-\x19]")
_NOT_WESTERN: Final = re.compile(
    r"[\udc00-\udcff¤¦¨¬¯¸ˆ˜ƒ†‡‹›]|[À-ÿ]{4}|[a-z][À-ÞŠŒŽŸ]|[A-Za-z][‚„…‰•¡-©«±-³¶¹-¿÷][a-z]|(?<![A-Za-z])[šžŸ]"
)
"""What texts in other encodings look like when they are read as Windows-1252."""
_WESTERN_ALPHABETS: Final = (
    "àâæçéèêëîïôœùûüÿ", "äöüßé", "áéíóúñüºª", "áâãàçéêíóôõúüºª", "àèéìíïòóúùüç", "åäæéöøü", "áðéíóúýþæöø", "äõöüšž",
)  # fmt: skip
_EASTERN_ALPHABETS: Final = {
    "cp1250": ("áäčďéěíĺľňóôöŕřšťúůüýž", "ąćęéłńóśźż", "áéíóöőúüű", "čćđšž", "ăâîşţ"),
    "cp1254": ("âçğıİîöşûü",),
    "cp1257": ("ąčęėįšųūž", "āčēģīķļņšūž"),
}
_MISPLACED: Final = re.compile(
    r"[ìù]\w|^è[^r]|è[aeiouk]|õ(?!e)|iæ$|ñ(?![aeiouáéíóú])|\wþ|ý$|ý.*ý|[pt]øe|ã[^oes]|º\w"
)
"""Western languages have these letters, but hardly ever at these places of a word."""
_WORD: Final = re.compile(r"[^\W\d_]{3,}")
_SAMPLE_BYTES: Final = 2**16


def _escape(error: UnicodeError) -> tuple[str, int]:
    """As ``surrogateescape``, which fails on the bytes below 128 of a broken UTF-16."""
    assert isinstance(error, UnicodeDecodeError)
    return "".join(chr(0xDC00 + byte) for byte in error.object[error.start : error.end]), error.end


_ERRORS: Final = "ourodb.escape"
codecs.register_error(_ERRORS, _escape)


class Lines:
    """Attributes:
    number: of the last line that was given.
    """

    def __init__(self, stream: IO[str], number: int, options: Options) -> None:
        self.stream = stream
        self.number = number
        self._options = options

    def __iter__(self) -> Iterator[str]:
        read, length_max = self.stream.readline, limits.FILE_RECORD_CHARACTERS_MAX
        while line := read(length_max):
            self.number += 1
            if len(line) == length_max:
                raise self._options.problem(f"line {self.number} is longer than {length_max:,} characters")
            # Files that were joined have a mark in the middle, and DOS ends a file with Ctrl-Z.
            yield line.lstrip("\ufeff\x1a")

    def place(self) -> Place:
        return self.stream.tell(), self.number


@contextmanager
def open_lines(contents: Contents, options: Options, place: Place = START) -> Iterator[Lines]:
    encoding = options.get("encoding") or options.found("encoding", _detect(contents, options))
    with contents.open() as binary:
        try:
            stream = io.TextIOWrapper(binary, encoding, _ERRORS, newline="")
        except LookupError:
            raise options.problem(f"there is no encoding {encoding!r}; try utf-8 or windows-1252") from None
        try:
            stream.seek(place[0])
            yield Lines(stream, place[1], options)
        except UnicodeError as error:
            raise options.problem(f"it isn't {encoding} ({error}); change the option encoding") from None


def chunks(contents: Contents, options: Options) -> Iterator[str]:
    """All of the text, in pieces that end with a line."""
    with open_lines(contents, options) as lines:
        while chunk := lines.stream.read(CHUNK_BYTES):
            yield chunk + lines.stream.readline(limits.FILE_RECORD_CHARACTERS_MAX)


def count_lines(contents: Contents, options: Options) -> int:
    """Count the line ends without ``Lines``, so that the count can judge the readers."""
    count, last = 0, "\n"
    with contents.open() as binary:
        stream = io.TextIOWrapper(binary, options.get("encoding") or "utf-8", _ERRORS)
        while chunk := stream.read(CHUNK_BYTES):
            count, last = count + chunk.count("\n"), chunk[-1]
    return count + (last != "\n")


def undecoded(text: str, options: Options) -> str:
    """Why the text isn't valid, or nothing."""
    try:
        text.encode()
        return ""
    except UnicodeEncodeError:
        found = _UNDECODED.search(text)
    if not found:
        return ""
    return (
        f"the byte 0x{ord(found[0]) - 0xDC00:02x} at character {found.start() + 1} isn't {options.get('encoding')};"
        f" mend it, or use {options.flag('encoding', 'NAME')}"
    )


def printable(text: str) -> str:
    return _UNDECODED.sub(lambda found: f"\\x{ord(found[0]) - 0xDC00:02x}", text)


def _detect(contents: Contents, options: Options) -> str:
    with contents.open() as stream:
        head = stream.read(4096)
        wide = _wide_encoding(head)
        if wide:
            return wide
        if len(_CONTROL.findall(head.rstrip(b"\0"))) * 20 > len(head):
            raise options.problem("it is neither text, Parquet nor a spreadsheet")
        stream.seek(0)
        with suppress(UnicodeDecodeError):
            for _ in codecs.iterdecode(iter(lambda: stream.read(CHUNK_BYTES), b""), "utf-8"):
                pass
            return "utf-8"
        stream.seek(0)
        decoder = codecs.getincrementaldecoder("utf-8")(_ERRORS)
        valid = invalid = 0
        while chunk := stream.read(CHUNK_BYTES):
            text = decoder.decode(chunk)
            if not text.isascii():
                valid += _DECODED.subn("", text)[1]
                invalid += _UNDECODED.subn("", text)[1]
    return "utf-8" if valid >= invalid else _legacy_encoding(contents, options)


def _wide_encoding(head: bytes) -> str:
    """By a byte order mark, or by the zeros of ASCII's characters in UTF-16 and UTF-32."""
    for mark, encoding in _BOMS.items():
        if head.startswith(mark):
            return encoding
    shape = "".join("0" if head[start::4].count(0) * 12 > len(head) else "x" for start in range(4))
    return {"x0x0": "utf-16-le", "0x0x": "utf-16-be", "x000": "utf-32-le", "000x": "utf-32-be"}.get(shape, "")


def _legacy_encoding(contents: Contents, options: Options) -> str:
    """Bytes don't tell these apart. Take Windows-1252 if all of the text looks right in it, and say so; else ask."""
    sample = bytearray()
    used: set[int] = set()
    first = odd = foreign = (0, b"")
    with contents.open() as stream:
        for number, line in enumerate(Lines(io.TextIOWrapper(stream, "latin-1", newline=""), 0, options), 1):
            if line.isascii():
                continue
            data = line.encode("latin-1")
            first = first if first[0] else (number, data)
            if not odd[0] and _NOT_WESTERN.search(data.decode("windows-1252", _ERRORS)):
                odd = (number, data)
            sample += data[: max(0, _SAMPLE_BYTES - len(sample))]
            used.update(data)
            if not foreign[0] and not _has_western_words(data.decode("windows-1252", _ERRORS)):
                foreign = (number, data)
    eastern = _eastern_encodings(bytes(byte for byte in sorted(used) if byte > 127))
    odd = foreign if eastern and not odd[0] else odd
    if not odd[0]:
        options.note(
            f"it isn't UTF-8, and is read as Windows-1252; if line {first[0]} shouldn't read"
            f" {_excerpt(first[1], 'windows-1252')}, use {options.flag('encoding', 'NAME')}"
        )
        return "windows-1252"
    likely = [match.encoding for match in charset_normalizer.from_bytes(bytes(sample))][:3]
    readings: dict[str, str] = {}
    for encoding in (*eastern, *likely, "cp1252", "cp1250", "cp1251", "mac_roman", "cp850"):
        readings.setdefault(_excerpt(odd[1], encoding), encoding)
    choices = "".join(f"\n  {options.flag('encoding', name)} reads {text}" for text, name in readings.items())
    raise options.problem(f"line {odd[0]} isn't UTF-8, and its encoding is unclear; choose one:{choices}")


def _fits(text: str, alphabets: Iterable[str]) -> bool:
    letters = {letter for letter in text if letter.isalpha() and not letter.isascii()}
    return any(letters.issubset(alphabet + alphabet.upper()) for alphabet in alphabets)


def _has_western_words(line: str) -> bool:
    words = (word.lower() for word in _WORD.findall(line) if not word.isascii())
    return all(_fits(word, _WESTERN_ALPHABETS) and not _MISPLACED.search(word) for word in words)


def _eastern_encodings(used: bytes) -> list[str]:
    """Those in which the bytes are the letters of one language, and differ from Windows-1252."""
    return [
        encoding
        for encoding, alphabets in _EASTERN_ALPHABETS.items()
        if (text := used.decode(encoding, "replace")) != used.decode("cp1252", "replace")
        and _fits(text, alphabets)
    ]


def _excerpt(line: bytes, encoding: str) -> str:
    text = line.decode(encoding, "replace").rstrip()
    start = next((index for index, character in enumerate(text) if not character.isascii()), 0)
    return shown(text[max(0, start - 20) :])
