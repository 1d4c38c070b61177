"""Splits the CSV and the JSON lines of ``ouro export``. Their checksum shows that they are as it wrote them."""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import islice
from typing import IO, Final

import msgspec
import xxhash

from ourodb.connectors.importing.accounts import Account
from ourodb.connectors.importing.files.contents import CHUNK_BYTES, Contents
from ourodb.connectors.importing.files.options import Options
from ourodb.connectors.importing.files.tables import Span
from ourodb.connectors.importing.manifest import Manifest, path_beside
from ourodb.connectors.importing.source import Row
from ourodb.connectors.importing.spelled import Read, cell_reader, decode_json
from ourodb.connectors.problems import ImportProblem
from ourodb.cql.types import CqlType

_FIELD: Final = re.compile(r'((?:"[^"]*+")++|[^,\n]*+)[,\n]')
"""Python's ``csv`` tells an empty text from a null only since 3.13."""


def manifest_beside(contents: Contents, options: Options) -> Manifest | None:
    """Return it if it describes these bytes. Other programs write files with its ending too."""
    path = path_beside(contents.path.with_suffix("") if contents.is_compressed else contents.path)
    try:
        manifest = msgspec.json.decode(path.read_bytes(), type=Manifest)
    except (OSError, ValueError, msgspec.DecodeError) as error:
        if not isinstance(error, FileNotFoundError):
            options.note(f"{path.name} is no schema that this OuroDB can read ({error}), so it is ignored")
        return None
    if not contents.is_compressed:
        checksum = options.get("checksum") or contents.checksum()
    else:
        digest = xxhash.xxh3_64()
        for chunk in _chunks(contents):
            digest.update(chunk)
        checksum = digest.hexdigest()
    if checksum != manifest.checksum:
        options.note(
            f"it has changed since it was exported, so the types and the key in {path.name} are ignored"
        )
        return None
    return manifest


def _chunks(contents: Contents) -> Iterator[bytes]:
    with contents.open() as stream:
        yield from iter(lambda: stream.read(CHUNK_BYTES), b"")


class ExportedLines:
    def __init__(self, contents: Contents, manifest: Manifest) -> None:
        self._contents = contents
        self._manifest = manifest

    def _texts(self, stream: IO[bytes], offset: int) -> Iterator[bytes]:
        """The rows from there on."""
        stream.seek(offset)
        texts = _csv_records(stream) if self._manifest.format == "csv" else stream
        return islice(texts, self._manifest.has_header and not offset, None)

    def spans(self, rows_each: int) -> list[Span]:
        spans: list[Span] = []
        before = offset = 0
        with self._contents.open() as stream:
            texts = self._texts(stream, 0)
            while (count := sum(1 for _ in islice(texts, rows_each))) or not spans:
                spans.append((before, count, offset, 0))
                before, offset = before + count, stream.tell()
        return spans

    def account(self, label: str) -> Account:
        header = int(self._manifest.has_header)
        lines = sum(chunk.count(b"\n") for chunk in _chunks(self._contents))
        account = Account(label, lines, rows=-header, header=header)
        with self._contents.open() as stream:
            for text in _csv_records(stream) if self._manifest.format == "csv" else stream:
                account.rows += 1
                account.continued += text.count(b"\n") - 1
        return account

    def records(self, span: Span) -> Iterator[Row]:
        _, count, offset, _ = span
        split = _csv_values if self._manifest.format == "csv" else _json_values
        with self._contents.open() as stream:
            for text in islice(self._texts(stream, offset), count):
                values = split(text.decode())
                if len(values) != len(self._manifest.table.columns):
                    raise ImportProblem(
                        f"{self._contents.label} has other columns than its schema; export it again"
                    )
                yield values

    def reader(self, position: int, type_: CqlType) -> Read:
        return cell_reader(type_)


def _csv_records(stream: IO[bytes]) -> Iterator[bytes]:
    lines, quotes = [], 0
    for line in stream:
        lines.append(line)
        quotes += line.count(b'"')
        if quotes % 2 == 0:
            yield b"".join(lines)
            lines.clear()


def _csv_values(text: str) -> Row:
    return [one[1:-1].replace('""', '"') if one[:1] == '"' else one or None for one in _FIELD.findall(text)]


def _json_values(text: str) -> Row:
    return list(decode_json(text).values())
