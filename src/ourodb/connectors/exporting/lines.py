"""Turns pages into CSV or JSON lines, in UTF-8 and with the change feed's spelling of values."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from ourodb.connectors.exporting import csv_fields
from ourodb.connectors.importing.spelled import text_writer
from ourodb.cql.types import CqlType
from ourodb.cql.wire.cells import gathered, listed
from ourodb.cql.wire.client_messages import Page
from ourodb.query.feed.json_values import object_template, spelling_of


def json_lines(columns: Mapping[str, CqlType], pages: Iterable[Page]) -> Iterator[bytes]:
    template = object_template(list(columns)) + b"\n"
    spells = [spelling_of(type_) for type_ in columns.values()]
    for page in pages:
        spelled = [map(spell, cells) for spell, cells in zip(spells, _columns(page), strict=True)]
        yield b"".join([template % row for row in zip(*spelled, strict=True)])


def csv_lines(
    columns: Mapping[str, CqlType], pages: Iterable[Page], *, has_header: bool, is_for_spreadsheet: bool
) -> Iterator[bytes]:
    field = csv_fields.spreadsheet_field if is_for_spreadsheet else csv_fields.exported_field
    if has_header:
        yield (
            ",".join(map(csv_fields.spreadsheet_name if is_for_spreadsheet else field, columns)) + "\n"
        ).encode()
    writers = [text_writer(type_) for type_ in columns.values()]
    for page in pages:
        fields = [
            ["" if cell is None else field(write(cell)) for cell in cells]
            for write, cells in zip(writers, _columns(page), strict=True)
        ]
        yield "".join([",".join(row) + "\n" for row in zip(*fields, strict=True)]).encode()


def _columns(page: Page) -> list[list[bytes | None]]:
    return [listed(*buffers) for buffers in gathered([(page.rows, page.body)], page.width)]
