"""Bounds of ``ouro import`` when it reads files."""

from __future__ import annotations

from typing import Final

FILE_RECORD_CHARACTERS_MAX: Final = 16 * 2**20
"""Of a line of text, a quoted cell, or an object of JSON."""

FILE_BATCH_ROWS_MAX: Final = 1_000
FILE_BATCH_CHARACTERS_MAX: Final = 2**20
"""A batch ends with the row that reaches either."""

FILE_SURVEY_ROWS_MAX: Final = 200
"""The survey goes over a batch several times, so this one should fit the processor's cache."""

FILE_HEAD_RECORDS_MAX: Final = 200
"""The separator and the header are found in these."""

FILE_TITLE_RECORDS_MAX: Final = 30
FILE_FOOTER_RECORDS_MAX: Final = 10
"""Above the header and below the last row, without empty lines."""

FILE_COMMENT_LINES_MIN: Final = 5
"""So many comments at the top of a file are a block, which may have any length."""

FILE_LEFT_OUT_RANGES_MAX: Final = 10_000
"""The account of a file names so many ranges of empty lines, and as many others. It counts the rest."""

FILE_COLUMNS_MAX: Final = 2_000
FILE_MISFITS_MAX: Final = 100
"""The survey of a column gives up a type after so many values that don't fit it."""

FILE_KEYS_TRIED_MAX: Final = 3
FILE_KEY_CHARACTERS_MAX: Final = 1_000
FILE_RECOGNIZED_ROWS_MAX: Final = 1_000
"""So many first rows of a file tell whether a table without a key was made from it."""

FILE_COMPRESSED_PARTS_MAX: Final = 16
"""Each part of a compressed file unpacks what lies before it."""

FILE_SHEET_CELLS_MAX: Final = 20_000_000
"""Of the rectangle around the values of a sheet of XLSX, which the reader holds whole."""

FILE_PARQUET_MEMORY_MB: Final = 256
"""What DuckDB may use in each process."""
