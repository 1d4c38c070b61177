"""Folds a table's changes, and writes them with a DELETE, an UPDATE and an INSERT.

Only each key's last row is written, so a hot row costs one write. An update in place leaves unchanged index entries and
long values alone. A row whose key changes is *replaced*: deleted, and inserted anew. So are all updated rows if the
caller asks for it, which lets them swap their unique values. So is a row that is too long for literals, since only
COPY can write it.
"""

from __future__ import annotations

import io
import re
import zlib
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from itertools import compress
from typing import Final

from ourodb.base import limits
from ourodb.connectors.moving.tables import ChangesLost, Table
from ourodb.connectors.postgresql.pgoutput import UNCHANGED
from ourodb.connectors.postgresql.session import Session, StatementFailed, identifier

Row = tuple[bytes | None, ...]

TOO_LARGE: Final = "54000"
CONFLICTS: Final = ("23505", "23P01")
"""SQLSTATEs: a unique index or an exclusion constraint has the value already."""

_BY_INDEX: Final = (
    "SET LOCAL enable_seqscan = off; SET LOCAL enable_mergejoin = off; SET LOCAL cpu_operator_cost = 10;"
)
"""A table may have grown far beyond its statistics. The cost keeps a join from comparing each row with each key."""
_ANY_PLAN: Final = (
    "RESET enable_seqscan; RESET enable_mergejoin; RESET cpu_operator_cost; RESET enable_hashjoin"
)
_ESCAPE: Final = re.compile(rb"\\(.)")
_ESCAPED: Final = {b"b": b"\b", b"f": b"\f", b"n": b"\n", b"r": b"\r", b"t": b"\t", b"v": b"\v"}


def parse_line(line: bytes) -> Row:
    """One of COPY's text format."""
    return tuple(
        None if field == rb"\N" else _ESCAPE.sub(lambda found: _ESCAPED.get(found[1], found[1]), field)
        for field in line.removesuffix(b"\n").split(b"\t")
    )


def _line_of(row: Row) -> bytes:
    """The inverse of ``parse_line``."""
    return b"\t".join([rb"\N" if one is None else _escaped(one) for one in row]) + b"\n"


def _escaped(field: bytes) -> bytes:
    return field.replace(b"\\", rb"\\").replace(b"\n", rb"\n").replace(b"\r", rb"\r").replace(b"\t", rb"\t")


def fetch(session: Session, query: str, settings: str = "") -> list[Row]:
    file = io.BytesIO()
    session.copy(f"{settings} COPY ({query}) TO STDOUT", file)
    file.seek(0)
    return list(map(parse_line, file))


def _literals(row: Iterable[bytes | None]) -> bytes:
    return b"(%b)" % b",".join(
        [b"NULL" if one is None else b"'%b'" % one.replace(b"'", b"''") for one in row]
    )


def share_of(key: Row, count: int) -> int:
    """Which of so many shares a key belongs to. Stored facts depend on this function."""
    return zlib.crc32(b"".join(filter(None, key))) % count


def _size(row: Row) -> int:
    return sum([len(one) for one in row if one and one is not UNCHANGED])


def _is_huge(row: Row) -> bool:
    return _size(row) > limits.MOVE_IN_LITERAL_BYTES_MAX


def _completed(new: Row, old: Row) -> Row:
    """The log leaves out the long values that an update didn't touch."""
    return tuple([before if value is UNCHANGED else value for before, value in zip(old, new, strict=True)])


class BatchLimit:
    """The changes in one commit. It falls when a batch is too large, and rises again once that batch is passed."""

    def __init__(self) -> None:
        self.rows = self._patience = limits.MOVE_IN_BATCH_ROWS_MAX
        self._written = 0

    def lower(self) -> None:
        """Each failure costs a restart, so the next rise comes twice as late."""
        self.rows, self._patience, self._written = max(1, self.rows // 8), 2 * self._patience, 0

    def note_written(self, rows: int) -> None:
        self._written += rows
        if self._written >= self._patience:
            self.rows = limits.MOVE_IN_BATCH_ROWS_MAX


class Batch:
    """Attributes:
    is_divisible: the changes of each key can be written without those of the others.
    """

    def __init__(self, table: Table, *, is_partial: bool = False) -> None:
        """``is_partial`` says that only some chunks of the table are copied, or verified."""
        self.table, self.is_divisible, self._is_partial = table, bool(table.key), is_partial
        self._is_key = [name in table.key for name in table.columns]
        self._key = list(compress(table.columns, self._is_key))
        self._rows: dict[Row, Row] = {}
        self._origins: dict[Row, Row] = {}
        """The key that an updated row had before the batch, by its present key."""
        self._deleted: dict[Row, None] = {}
        self._counts: Counter[Row] = Counter()
        """Without a key: how many copies of each row the table gains."""

    def __len__(self) -> int:
        return len(self._rows) + len(self._deleted) + len(self._counts)

    def key_of(self, row: Row) -> Row:
        """The values of the key's columns, in the table's order."""
        return tuple(compress(row, self._is_key))

    def is_stored(self, session: Session, row: Row) -> bool:
        """Whether the table has a row with the same key."""
        found = self._among(session, self._key, [self.key_of(row)])
        return bool(
            session.rows(f"{self.table.relation.key_path} SELECT FROM ONLY {self.table.sql} WHERE {found}")
        )

    def add(self, old: Row | None, new: Row | None) -> int:
        """Take a change, and return about its bytes. With a key, ``old`` needs no other columns."""
        if self._key:
            self._fold(old, new)
        else:
            if old is not None:
                self._counts[old] -= 1
            if new is not None:
                new = _completed(new, old) if old else new
                self._counts[new] += 1
        return _size(new or old or ())

    def _fold(self, old: Row | None, new: Row | None) -> None:
        origin = old_key = None if old is None else self.key_of(old)
        if old_key in self._rows:
            assert old_key is not None
            former, origin = self._rows.pop(old_key), self._origins.pop(old_key, None)
            new = new and _completed(new, former)
        key = old_key if new is old else new and self.key_of(new)
        if old and new and key and UNCHANGED in key:
            known = [
                before if is_key else now for before, now, is_key in zip(old, new, self._is_key, strict=True)
            ]
            new = _completed(new, tuple(known))
            key = self.key_of(new)
        if key != old_key:
            if origin:
                self._deleted[origin] = None
            if old and new:
                self.is_divisible = False
                new = _completed(new, old) if self.table.relation.identity == "f" else new
        if new and key:
            self._rows[key] = new
            if origin:
                self._origins[key] = origin

    def divide(self, count: int) -> list[Batch]:
        pieces = [Batch(self.table, is_partial=self._is_partial) for _ in range(count)]
        for key, row in self._rows.items():
            pieces[share_of(key, count)]._rows[key] = row
        for key in self._deleted:
            pieces[share_of(key, count)]._deleted[key] = None
        for piece in pieces:
            piece._origins = self._origins
        return pieces

    def join(self, piece: Batch) -> None:
        """Take in another piece of the batch that this one was divided from."""
        self._rows |= piece._rows
        self._deleted |= piece._deleted

    def write(self, session: Session, *, replaces: bool = False) -> None:
        """Write within a transaction, which keeps the table's settings to its end. The batch stays as it is."""
        table = self.table
        if not self:
            return
        if table.settings.for_rows:
            session.rows(table.settings.for_rows)
        if self._key:
            rows = self._change_by_key(session, replaces=replaces)
        else:
            counts = self._counts.copy()
            if surplus := [row for row, count in counts.items() if count < 0]:
                counts.update(self._delete_copies(session, surplus))
            rows = list(counts.elements())
        if any(map(_is_huge, rows)):
            session.copy(f"COPY {table.with_columns} FROM STDIN", io.BytesIO(b"".join(map(_line_of, rows))))
        elif rows and table.columns:
            session.raw(session.charset.encode(table.insertion) + b",".join(map(_literals, rows)))
        elif rows:
            session.rows(f"INSERT INTO {table.sql} SELECT FROM generate_series(1, {len(rows)})")

    def _change_by_key(self, session: Session, *, replaces: bool) -> list[Row]:
        """Delete and update, and return the rows to insert."""
        table, deleted = self.table, self._deleted.copy()
        if not deleted and not self._origins:
            return list(self._rows.values())
        inserted: dict[Row, Row] = {}
        updated: dict[tuple[bool, ...], list[Row]] = defaultdict(list)
        everything = (True,) * len(table.columns)
        for key, row in self._rows.items():
            if (origin := self._origins.get(key)) is None:
                inserted[key] = row
            elif replaces or origin in deleted or _is_huge(row):
                inserted[key], deleted[origin] = row, None
            else:
                updated[
                    tuple([one is not UNCHANGED for one in row]) if UNCHANGED in row else everything
                ].append(row)
        # Any other key has no index until the copy ends.
        hashing = f"SET LOCAL enable_hashjoin = {not table.is_keyed_by_primary};"
        session.rows(f"{_BY_INDEX} {hashing} {table.relation.key_path}")
        self._fetch_long_values(session, inserted)
        if deleted:
            session.rows(f"DELETE FROM ONLY {table.sql} WHERE {self._among(session, self._key, deleted)}")
        for is_given, rows in updated.items():
            self._update(session, is_given, rows)
        session.rows(_ANY_PLAN)
        return list(inserted.values())

    def _update(self, session: Session, is_given: Sequence[bool], rows: Sequence[Row]) -> None:
        table = self.table
        names = list(compress(table.columns, is_given))
        given = {name: f"{identifier(name)} = new.column{number}" for number, name in enumerate(names, 1)}
        tests = " AND ".join([f"own.{given.pop(name)}" for name in self._key])
        if not given:
            return
        head = f"UPDATE ONLY {table.sql} AS own SET {', '.join(given.values())} FROM (VALUES {self._types(names)},"
        values = b",".join([_literals(compress(row, is_given)) for row in rows])
        encode = session.charset.encode
        if session.change(encode(head) + values + encode(f") AS new WHERE {tests}")) != len(rows):
            self._on_absent_row()

    def _on_absent_row(self) -> None:
        if not self._is_partial:
            raise ChangesLost(self.table, "the cluster lacks a row that the source has updated")

    def _fetch_long_values(self, session: Session, rows: dict[Row, Row]) -> None:
        """Complete the rows that will replace others, from those."""
        table = self.table
        if not (origins := {key: self._origins[key] for key, row in rows.items() if UNCHANGED in row}):
            return
        if self._is_partial and any(key != origin for key, origin in origins.items()):
            raise ChangesLost(table, "a row with long values may have left an unfinished chunk")
        stored = f"FROM {table.rows} WHERE {self._among(session, self._key, origins.values())}"
        size = " + ".join(f"coalesce(sum(pg_column_size({identifier(one)})), 0)" for one in table.columns)
        # A batch can't be smaller than one row.
        if len(origins) > 1 and session.value(f"SELECT {size} {stored}") > limits.MOVE_IN_FETCHED_BYTES_MAX:
            failure = StatementFailed(f"a batch replaces too many long values of {table.name}")
            failure.code, failure.reason = TOO_LARGE, str(failure)
            raise failure
        found = {self.key_of(row): row for row in fetch(session, f"SELECT * {stored}", table.settings.undo)}
        if table.settings.for_rows:
            session.rows(table.settings.for_rows)
        for key, origin in origins.items():
            if origin in found:
                rows[key] = _completed(rows[key], found[origin])
            else:
                self._on_absent_row()
                del rows[key]

    def _delete_copies(self, session: Session, rows: list[Row]) -> list[Row]:
        """Delete and return all rows that print like these. A deferrable key spares the scan."""
        table, key = self.table, self.table.relation.key
        if not table.columns:
            return rows * len(session.rows(f"DELETE FROM ONLY {table.sql} RETURNING 1"))
        texts = session.charset.decode(b",".join(b"(ROW%b::text)" % _literals(row) for row in rows))
        test = f"{table.row_text} IN (VALUES {texts})"
        if key and set(key) <= set(table.columns):
            keys = [tuple(row[table.columns.index(name)] for name in key) for row in rows]
            test += f" AND {self._among(session, key, keys)}"
        printing, computing = f"{table.settings.undo} {table.relation.key_path}", table.settings.for_rows
        if computing and table.has_computed_index:
            # The test needs the fixed format, but the deletion computes the index entries that it removes.
            query = f"SELECT ctid, {table.column_list} FROM ONLY {table.sql} WHERE {test}"
            found = fetch(session, query, printing)
            places = b",".join(_literals(row[:1]) for row in found).decode()
            session.rows(
                f"{computing} DELETE FROM ONLY {table.sql} WHERE ctid = ANY (ARRAY[{places}]::tid[])"
            )
            return [row[1:] for row in found]
        deletion = f"DELETE FROM ONLY {table.sql} WHERE {test} RETURNING {table.column_list}"
        found = fetch(session, deletion, printing)
        if computing:
            session.rows(computing)
        return found

    def _among(self, session: Session, columns: Sequence[str], keys: Iterable[Row]) -> str:
        values = session.charset.decode(b",".join(map(_literals, keys)))
        return f"({', '.join(map(identifier, columns))}) IN (VALUES {self._types(columns)}, {values})"

    def _types(self, columns: Sequence[str]) -> str:
        """A first row of nulls, which gives the literals of a VALUES list their types."""
        return f"({', '.join(f'(NULL::{self.table.sql}).{identifier(name)}' for name in columns)})"
