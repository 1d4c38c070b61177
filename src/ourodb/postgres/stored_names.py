"""Reads the names of tables and indexes from the stored catalog (``catalog_keys.h``), without a server.

It needs only the first columns of eight catalogs, which have fixed places in PostgreSQL 18's heap tuples. The scans are
of no single moment, so it leaves out a relation whose schema or table it hasn't seen.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from typing import Any, Final, NamedTuple, TypeVar

from ourodb.base import limits
from ourodb.base.time_slices import SlicedWork
from ourodb.postgres.index_classes import (
    GIN_METHOD,
    METHODS,
    gains_by_new_ranges,
    has_old_ranges,
    is_used,
    keeps_its_hash,
)
from ourodb.postgres.index_orders import ORDERED_OF_EXTENSIONS, has_encoding, may_gain_order
from ourodb.postgres.key_text import FORM_EXACT, KeyColumn
from ourodb.replication.kv.gateway.weighing import Scanner
from ourodb.replication.kv.messages.invalidations import end_of
from ourodb.storage.records.catalog_rows import (
    CLASS,
    DATABASES_PREFIX,
    FIRST_USER_OID,
    HEADER_LENGTH_AT,
    INITIAL_DATABASES,
    INITIAL_SCHEMAS,
    NAME,
    PG_ATTRIBUTE,
    PG_CLASS,
    PG_INDEX,
    PG_NAMESPACE,
    PG_OPCLASS,
    PG_RANGE,
    PG_TYPE,
    ROW_DELETED,
    SETTINGS_PREFIX,
    decode_name,
)

T = TypeVar("T")

INDEX: Final = struct.Struct("=4xI4x?x???")
"""The columns indrelid, indisunique, indisprimary, indisexclusion and indimmediate in a row of pg_index."""
OPERATOR_CLASS: Final = struct.Struct("=8x64s")
"""The column opcname in a row of pg_opclass."""
ATTRIBUTE: Final = struct.Struct("=68xI")
"""The column atttypid in a row of pg_attribute."""
TYPE: Final = struct.Struct("=132xI")
"""The column typbasetype in a row of pg_type. It is 0 unless the type is a domain."""
TYPE_KIND: Final = struct.Struct("=4x64s11xc12xI36xI")
"""The columns typname, typtype, typelem and typbasetype in a row of pg_type."""
RANGE: Final = struct.Struct("=5I")
"""The columns rngtypid, rngsubtype, rngmultitypid, rngcollation and rngsubopc in a row of pg_range."""
SIGNATURE: Final = struct.Struct("=q")
"""The count of rows with which the signature of large objects begins (``in_catalog.c``)."""

FORMAT_APART: Final = 3
"""The first byte of a table's descriptor (``descriptors.h``), if long values are stored apart from its rows."""
FORMAT_TERMS: Final = 4
"""The first byte of the descriptor of a GIN index with entries. Usable GiST, BRIN and vector indexes have more."""
FORMAT_SECONDARY: Final = 9
"""The first byte of the descriptor of an index that has entries even if it is the primary key."""
BTREE_METHOD: Final = 403
COLUMN_FORM_BYTES: Final = 9
"""The bytes that a descriptor has for each key column. The first is the column's form."""
INDEX_COUNTS: Final = struct.Struct("=8x2h12x")
"""indnatts and indnkeyatts. The vectors indkey, indcollation, indclass and indoption follow."""
VECTOR_HEAD_BYTES: Final = 24

KINDS: Final = {b"r": "table", b"m": "materialized view", b"i": "index"}


class UnusedIndex(NamedTuple):
    """The kind of an index in an old format, and the statement that converts it."""

    kind: str
    statement: str


class Relation(NamedTuple):
    """A table or an index. ``table`` is its own name, or that of an index's table."""

    database: str
    schema: str
    name: str
    kind: str
    table: str
    space: bytes
    has_old_format: bool
    oid: int
    is_secondary: bool
    unused: UnusedIndex | None
    can_spread: bool
    ordering_statement: str | None = None
    """For a B-tree that lacks ranges and order: the statement after which it has them."""


def read_databases(scan: Scanner) -> SlicedWork[dict[int, str]]:
    """Return the names of the databases by their OIDs."""
    return (yield from _names(scan, DATABASES_PREFIX, INITIAL_DATABASES))


def read_relations(scan: Scanner, database: int, database_name: str) -> SlicedWork[list[Relation]]:
    """Return the tables and indexes of one database that have a space."""
    prefix = database.to_bytes(4) + bytes(4) + b"r"
    classes = yield from _rows(scan, prefix + PG_CLASS.to_bytes(4), CLASS, {})
    indexes = yield from _rows(scan, prefix + PG_INDEX.to_bytes(4), INDEX, {})
    schemas = yield from _names(scan, prefix + PG_NAMESPACE.to_bytes(4), INITIAL_SCHEMAS)
    descriptors = yield from _values(scan, prefix[:-1] + b"b", bytes, {})
    found = []
    for oid, (name, schema, method, storage, kind) in classes.items():
        table, _, is_primary, is_exclusion, _ = indexes.get(oid, (oid, False, False, False, False))
        if oid >= FIRST_USER_OID and kind in KINDS and schema in schemas and table in classes:
            names = database_name, schemas[schema], decode_name(name)
            called = "primary key" if is_primary else KINDS[kind]
            descriptor, unused = descriptors.get(storage, b"\0"), None
            statement = "REINDEX INDEX" if is_exclusion else "REINDEX INDEX CONCURRENTLY"
            if kind == b"i" and has_old_ranges(descriptor):
                if gains_by_new_ranges(descriptor, is_exclusion, (yield from _types(scan, prefix, oid))):
                    unused = UnusedIndex("range", statement)
            elif (
                kind == b"i"
                and descriptor[0] < FORMAT_TERMS
                and (yield from _gains_by_rebuild(scan, prefix, oid, method, descriptor))
            ):
                unused = UnusedIndex(METHODS.get(method, "vector"), statement)
            is_old = unused is not None if kind == b"i" else descriptor[0] < FORMAT_APART
            space = prefix[:4] + storage.to_bytes(4)
            is_secondary = descriptor[0] == FORMAT_SECONDARY
            can_spread = oid not in indexes or _can_spread(method, indexes[oid], descriptor)
            of_table = decode_name(classes[table][0])
            ordering = None
            if (
                oid in indexes
                and method == BTREE_METHOD
                and (yield from _gains_order(scan, prefix, oid, descriptor))
            ):
                ordering = statement
            found.append(
                Relation(
                    *names, called, of_table, space, is_old, oid, is_secondary, unused, can_spread, ordering
                )
            )
        yield 1
    return found


def has_objects_in_catalog(scan: Scanner, database: int) -> SlicedWork[bool]:
    """Whether a database has large objects that await their migration."""
    key = database.to_bytes(4) + bytes(4) + b"l" + bytes(4)
    signatures = yield from _values(scan, key, SIGNATURE.unpack_from, {})
    return any(row_count > 0 for (row_count,) in signatures.values())


def _can_spread(method: int, index: tuple[Any, ...], descriptor: bytes) -> bool:
    """Whether ``ourodb.spread`` accepts an index, by the rule of ``descriptor_can_spread``."""
    _, is_unique, _, is_exclusion, is_immediate = index
    is_strict = is_immediate and all(form >= FORM_EXACT for form in descriptor[1:-1:COLUMN_FORM_BYTES])
    return method == BTREE_METHOD and not is_exclusion and (is_strict or not is_unique)


def _gains_by_rebuild(
    scan: Scanner, prefix: bytes, index: int, method: int, descriptor: bytes
) -> SlicedWork[bool]:
    if method == GIN_METHOD or (method not in METHODS and method < FIRST_USER_OID):
        return method == GIN_METHOD
    classes = yield from _values(
        scan, prefix + PG_INDEX.to_bytes(4) + index.to_bytes(4), _classes_of_columns, {}
    )
    for position, oid in enumerate(classes.get(0, ())):
        rows = yield from _rows(scan, prefix + PG_OPCLASS.to_bytes(4) + oid.to_bytes(4), OPERATOR_CLASS, {})
        if is_used(oid, decode_name(rows[0][0]) if rows else None) and not keeps_its_hash(
            oid, descriptor, position
        ):
            return True
    return False


def _gains_order(scan: Scanner, prefix: bytes, index: int, descriptor: bytes) -> SlicedWork[bool]:
    """An index from before descriptors counts as if it had a hash of each column."""
    forms = descriptor[1:-1:COLUMN_FORM_BYTES]
    if forms and min(forms) > FORM_EXACT:
        return False
    rows = yield from _values(scan, prefix + PG_INDEX.to_bytes(4) + index.to_bytes(4), bytes, {})
    types = yield from _rows(scan, prefix + PG_ATTRIBUTE.to_bytes(4) + index.to_bytes(4), ATTRIBUTE, {})
    for row in rows.values():
        at, keys = _find_classes(row)
        collations = struct.unpack_from(f"={keys}I", row, at - VECTOR_HEAD_BYTES - 4 * keys)
        for form, collation, (oid,) in zip(forms or [1] * keys, collations, types.values(), strict=False):
            if may_gain_order(form, collation) and (
                form == FORM_EXACT or (yield from _has_encoding(scan, prefix, oid))
            ):
                return True
    return False


def _has_encoding(scan: Scanner, prefix: bytes, oid: int) -> SlicedWork[bool]:
    """Looks through domains, arrays and ranges."""
    is_element = False
    while oid >= FIRST_USER_OID:
        rows = yield from _rows(scan, prefix + PG_TYPE.to_bytes(4) + oid.to_bytes(4), TYPE_KIND, {})
        name, kind, element, base = rows.get(0, (b"\0", b"b", 0, 0))
        if kind in b"rm":
            element = yield from _ordered_bounds(scan, prefix, oid)
            if not element:
                return False
        if not base and not element:
            return is_element if kind == b"e" else decode_name(name) in ORDERED_OF_EXTENSIONS
        oid, is_element = base or element, is_element or not base
    return has_encoding(oid, is_element=is_element)


def _ordered_bounds(scan: Scanner, prefix: bytes, oid: int) -> SlicedWork[int]:
    """The type of the bounds of a user's range or multirange; 0 if they have a collation, or an order of the user's."""
    ranges = yield from _rows(scan, prefix + PG_RANGE.to_bytes(4), RANGE, {})
    for single, bounds, multiple, collation, operator_class in ranges.values():
        if oid in (single, multiple) and not collation:
            # Only an extension's type needs a class that isn't built in.
            base = yield from _base_type(scan, prefix + PG_TYPE.to_bytes(4), bounds)
            return base if operator_class < FIRST_USER_OID or base >= FIRST_USER_OID else 0
    return 0


def read_types(scan: Scanner, index: Relation) -> SlicedWork[list[int]]:
    """The OIDs of the types of an index's columns. A domain counts as its base type."""
    return _types(scan, index.space[:4] + bytes(4) + b"r", index.oid)


def _types(scan: Scanner, prefix: bytes, index: int) -> SlicedWork[list[int]]:
    columns = yield from _rows(scan, prefix + PG_ATTRIBUTE.to_bytes(4) + index.to_bytes(4), ATTRIBUTE, {})
    types = []
    for (oid,) in columns.values():
        types.append((yield from _base_type(scan, prefix + PG_TYPE.to_bytes(4), oid)))
    return types


def _base_type(scan: Scanner, prefix: bytes, oid: int) -> SlicedWork[int]:
    while oid >= FIRST_USER_OID:
        (base,) = (yield from _rows(scan, prefix + oid.to_bytes(4), TYPE, {})).get(0, (0,))
        if not base:
            break
        oid = base
    return oid


def read_key_columns(index: Relation, scan: Scanner) -> SlicedWork[list[KeyColumn]]:
    """Describe the key columns of a B-tree. Any other index has none that can be decoded."""
    prefix, oid = index.space[:4] + bytes(4), index.oid.to_bytes(4)
    classes = yield from _rows(scan, prefix + b"r" + PG_CLASS.to_bytes(4) + oid, CLASS, {})
    if [method for _, _, method, _, _ in classes.values()] != [BTREE_METHOD]:
        return []
    types = yield from read_types(scan, index)
    orders = yield from _values(scan, prefix + b"r" + PG_INDEX.to_bytes(4) + oid, _descending_columns, {})
    descriptors = yield from _values(scan, prefix + b"b" + index.space[4:], bytes, {})
    forms = descriptors[0][1::COLUMN_FORM_BYTES] if descriptors else bytes([FORM_EXACT] * len(types))
    return list(map(KeyColumn, types, forms, orders.get(0, ())))


def _find_classes(row: bytes) -> tuple[int, int]:
    """Return where the elements of indclass begin in a row of pg_index, and their number."""
    start = row[HEADER_LENGTH_AT]
    columns, keys = INDEX_COUNTS.unpack_from(row, start)
    # indkey has two bytes a column, padded to four, and indcollation has four a key.
    return start + INDEX_COUNTS.size + 3 * VECTOR_HEAD_BYTES + 2 * (columns + columns % 2) + 4 * keys, keys


def _classes_of_columns(row: bytes) -> tuple[int, ...]:
    at, keys = _find_classes(row)
    return struct.unpack_from(f"={keys}I", row, at)


def _descending_columns(row: bytes) -> list[bool]:
    at, keys = _find_classes(row)
    at += 4 * keys + VECTOR_HEAD_BYTES
    return [bool(option & 1) for option in struct.unpack_from(f"={keys}h", row, at)]


def has_setting(name: str, scan: Scanner) -> SlicedWork[bool]:
    """Whether ALTER SYSTEM has stored a value for a setting."""
    key = SETTINGS_PREFIX + name.encode()
    return bool((yield from _values(scan, key, bytes, {})))


def _names(scan: Scanner, prefix: bytes, of_image: dict[int, bytes]) -> SlicedWork[dict[int, str]]:
    rows = yield from _rows(scan, prefix, NAME, {oid: (name,) for oid, name in of_image.items()})
    return {oid: decode_name(name) for oid, (name,) in rows.items()}


def _rows(
    scan: Scanner, prefix: bytes, columns: struct.Struct, of_image: dict[int, tuple[Any, ...]]
) -> SlicedWork[dict[int, tuple[Any, ...]]]:
    return _values(scan, prefix, lambda row: columns.unpack_from(row, row[HEADER_LENGTH_AT]), of_image)


def _values(
    scan: Scanner, prefix: bytes, decode: Callable[[bytes], T], of_image: dict[int, T]
) -> SlicedWork[dict[int, T]]:
    rows = dict(of_image)
    first: bytes | None = prefix
    while first is not None:
        cells, first = yield from scan(first, end_of(prefix), limits.GATEWAY_SCAN_KEYS_MAX, False)
        for key, row in zip(cells[::2], cells[1::2], strict=True):
            oid = int.from_bytes(key[len(prefix) :])
            if row == ROW_DELETED:
                rows.pop(oid, None)
            else:
                rows[oid] = decode(row)
    return rows
