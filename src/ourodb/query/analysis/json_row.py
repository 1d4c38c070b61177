"""INSERT JSON: a row whose values stand in one text.

Source: Apache Cassandra 5, ``Json``.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from ourodb.cql.schema.model import Column, Table
from ourodb.cql.types.json_text import from_json, lower_names, parse_json
from ourodb.cql.wire.primitives import UNSET, UnsetType, Value
from ourodb.errors import InvalidRequest
from ourodb.query.analysis.bound import NO_ENVIRONMENT, NO_VALUES, BoundTerm, Computed, Constant
from ourodb.query.analysis.functions.core import Environment


class JsonRow:
    """The terms of a row's columns, each of which takes its value from the text.

    The text is read once for all of them, in the order in which they are evaluated, and given up with the last.
    """

    __slots__ = ("_default_unset", "_document", "_last", "_read", "_table")

    def __init__(self, table: Table, document: BoundTerm, *, default_unset: bool) -> None:
        """
        Args:
            document: the text.
            default_unset: columns that it doesn't name stay as they are.
        Raises:
            InvalidRequest: the text is known already, and is wrong.
        """
        self._table = table
        self._document = document
        self._default_unset = default_unset
        self._last = table.select_order[-1].name
        self._read: tuple[bytes, Mapping[str, Any]] | None = None
        if isinstance(document, Constant):
            self._entries(NO_VALUES, NO_ENVIRONMENT)

    def term(self, column: Column) -> Computed:
        """The value of a column."""

        def evaluate(values: Sequence[Value], environment: Environment) -> Value:
            entries = self._entries(values, environment)
            if column.name == self._last:
                self._read = None
            if column.name not in entries:
                return UNSET if self._default_unset else None
            found = entries[column.name]
            if found is None:
                return None
            try:
                return from_json(column.type, found)
            except InvalidRequest as error:
                raise InvalidRequest(
                    f"Error decoding JSON value for {column.name}: {error.message}"
                ) from None

        return Computed(column.type, evaluate)

    def _entries(self, values: Sequence[Value], environment: Environment) -> Mapping[str, Any]:
        document = self._document.evaluate(values, environment)
        if document is None:
            raise InvalidRequest("Got null for INSERT JSON values")
        text = b"" if isinstance(document, UnsetType) else document
        if self._read is not None and self._read[0] is text:
            return self._read[1]
        try:
            found = parse_json(text.decode())
            if found is None:
                raise InvalidRequest("Got null for INSERT JSON values")
            if not isinstance(found, dict):
                raise ValueError("it is none")
        except ValueError as error:
            raise InvalidRequest(
                f"Could not decode JSON string as a map: {error}. (String was: {text.decode():.200})"
            ) from None
        entries = lower_names({self._meant(name, found): value for name, value in found.items()})
        for name in entries:
            if name not in self._table.columns:
                raise InvalidRequest(f"JSON values map contains unrecognized column: {name}")
        self._read = text, entries
        return entries

    def _meant(self, name: str, entries: Mapping[str, Any]) -> str:
        """Quote an entry's name if it exactly matches a mixed-case column and can't mean the lower-case one.

        Cassandra refuses such a name, or lets one entry overwrite the other. ``ouro shell --json`` writes them so.
        """
        lower, columns = name.lower(), self._table.columns
        is_exact = name != lower and name in columns and (lower not in columns or lower in entries)
        return f'"{name}"' if is_exact else name
