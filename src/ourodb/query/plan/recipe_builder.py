"""Makes the ``Recipe`` of a statement that reads or writes one row by markers and constants."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from ourodb.base import limits
from ourodb.cql.schema.model import ColumnKind
from ourodb.query.analysis.bound import BoundTerm, Constant, Marker
from ourodb.query.analysis.modifications import Modification, ModificationKind
from ourodb.query.plan.indexed_values import vector_indexes
from ourodb.query.plan.recipe import DELETE, INSERT, READ, UPDATE, Recipe
from ourodb.storage.read.resolve import may_have_elements
from ourodb.storage.records.keys import TableKeys, composite_position, single_position

if TYPE_CHECKING:
    from ourodb.query.plan.recipe import Source

_KINDS = {ModificationKind.INSERT: INSERT, ModificationKind.UPDATE: UPDATE, ModificationKind.DELETE: DELETE}


def recipe_of_read(
    keys: TableKeys, markers: int, partition: Sequence[BoundTerm], clustering: Sequence[BoundTerm]
) -> Recipe | None:
    """Return the recipe that finds the row with this key, or None."""
    return _recipe(READ, keys, markers, partition, clustering, {}, (None, None))


def recipe_of_condition(modification: Modification, keys: TableKeys, markers: int) -> Recipe | None:
    """Return the recipe that finds the partition of a statement with conditions; None if they may take a scan."""
    key, table = modification.key, keys.table
    if not modification.is_conditional or key is None or key.clustering is None:
        return None
    if may_have_elements(table) or table.has_static_multicell:
        return None
    # A refusal for static columns alone shows the partition's first row.
    if any(each.column.kind is ColumnKind.STATIC for each in modification.conditions):
        return None
    return recipe_of_read(keys, markers, key.partition, ())


def recipe_of_write(modification: Modification, keys: TableKeys, markers: int) -> Recipe | None:
    """Return the recipe of a statement that deletes a row, or sets simple columns of it; else None.

    The recipe ignores conditions, and takes the amount of an increment for the counter's value.
    """
    key, kind = modification.key, _KINDS[modification.kind]
    if key is None or key.clustering is None or keys.normalizes:
        return None
    if kind == DELETE and modification.operations:
        return None
    cells: dict[int, BoundTerm] = {}
    for operation in modification.operations:
        column = operation.column
        if operation.term is None or column.kind is not ColumnKind.REGULAR or column.id in cells:
            return None
        cells[column.id] = operation.term
    # A recipe doesn't look at the values.
    if any(keys.table.columns[index.column].id in cells for index in vector_indexes(keys.table)):
        return None
    using = modification.ttl, modification.timestamp
    return _recipe(kind, keys, markers, key.partition, key.clustering, cells, using)


def _recipe(
    kind: int,
    keys: TableKeys,
    markers: int,
    partition: Sequence[BoundTerm],
    clustering: Sequence[BoundTerm],
    cells: dict[int, BoundTerm],
    using: tuple[BoundTerm | None, BoundTerm | None],
) -> Recipe | None:
    if not all(
        term is None or _is_plain(term, markers)
        for term in (*partition, *clustering, *cells.values(), *using)
    ):
        return None
    ttl, timestamp = [None if term is None else _source(term) for term in using]
    column_ids = sorted(cells)
    return Recipe(
        kind,
        keys.table.incarnation,
        markers,
        tuple([_source(term) for term in partition]),
        tuple([_source(term) for term in clustering]),
        None if keys.position in (single_position, composite_position) else keys.position,
        keys.clustering,
        tuple([_source(cells[column_id]) for column_id in column_ids]),
        tuple(column_ids),
        (ttl, timestamp),
        keys.table.options.default_time_to_live,
    )


def _is_plain(term: BoundTerm, markers: int) -> bool:
    """Whether the value is stored as it is given. Each request of a bundle copies a constant, so it has to be short."""
    if isinstance(term, Constant):
        return len(term.value or b"") <= limits.BUNDLE_BYTES_MAX // limits.BUNDLE_REQUESTS_MAX
    # A statement of a transaction is compiled before all markers are known.
    return isinstance(term, Marker) and term.ordered is None and term.index < markers


def _source(term: BoundTerm) -> Source:
    if isinstance(term, Constant):
        return -1, term.value, -1, False, None
    assert isinstance(term, Marker)
    return term.index, None, term.valid_length, term.type.cql_name in ("text", "ascii"), term.validator
