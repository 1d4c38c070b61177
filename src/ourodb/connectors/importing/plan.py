"""A plan: what each table of the source becomes. The operator edits it as a file (``plan_file``)."""

from __future__ import annotations

from typing import Literal

from msgspec import Struct


class Column(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """A column in the cluster.

    Attributes:
        name: as the cluster stores it, without quotes.
        type: as CQL writes it.
        source: the source's column.
        holds: CQL's timestamps have milliseconds; a second column keeps the ``microseconds`` beyond them, 0 to 999.
        zone: where the source's times without a zone were taken; UTC if it is empty.
        encoding: of the source's text, if it isn't the one that the source declares.
    """

    name: str
    type: str
    source: str
    holds: Literal["value", "microseconds"] = "value"
    zone: str = ""
    encoding: str = ""


class Table(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """A table in the cluster. Several may have the same source, under different keys.

    Attributes:
        source: the source's table, as its ``SourceTable.name``.
        source_key: columns of the source that name one row and are never null; the primary key holds all of them.
        indexes: columns that get a secondary index.
        descending, static: clustering columns in descending order, and static columns.
        append: the table may have other rows, and keeps them (``append``).
    """

    name: str
    source: str
    source_key: tuple[str, ...]
    partition_key: tuple[str, ...]
    columns: tuple[Column, ...]
    clustering_key: tuple[str, ...] = ()
    indexes: tuple[str, ...] = ()
    descending: tuple[str, ...] = ()
    static: tuple[str, ...] = ()
    append: bool = False

    @property
    def primary_key(self) -> tuple[str, ...]:
        return self.partition_key + self.clustering_key

    @property
    def source_columns(self) -> tuple[str, ...]:
        """What is read from the source, in the order of a source's rows."""
        return tuple(dict.fromkeys(column.source for column in self.columns))


class Plan(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """All that an import needs but passwords.

    Attributes:
        source: an address without its password, or the path of a file.
        options: how the source is read, such as a file's separator; each kind of source knows its own.
        consistency: ``global`` for a keyspace with leaders.
        replication: the replication factor; 0 for three, or as many nodes as there are.
        types: the ``CREATE TYPE`` statements that the tables need, without a keyspace.
        known: the tables and columns that a database had when the plan was made; see ``additions``.
    """

    source: str
    keyspace: str
    tables: tuple[Table, ...]
    consistency: Literal["global", "eventual"] = "global"
    replication: int = 0
    options: dict[str, str] = {}
    types: tuple[str, ...] = ()
    known: dict[str, tuple[str, ...]] = {}
