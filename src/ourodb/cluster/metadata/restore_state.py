"""What the metadata log knows of restores from backups: the one that is under way, and how the last one ended.

``restore_rules`` has the commands' effects. Snapshots of the view store these classes as they are, so the names of
their fields never change.
"""

from __future__ import annotations

from collections.abc import Iterator

import msgspec


class Follow(msgspec.Struct, frozen=True, omit_defaults=True):
    """The cluster is to become a standby as its restore ends; the attributes are those of ``Standby``."""

    target: str
    timeline: str
    key_file: str = ""
    mode_epoch: int = 0


class Source(msgspec.Struct, frozen=True, omit_defaults=True):
    """Where the restored tables of one keyspace come from.

    Attributes:
        keyspace, source: its names here and in the backup.
        at_us: the moment that is read.
        tables: the name in the backup of each table, by its name here.
        is_whole: these are all the tables that it had.
        timeline: of the change log that leads from the backup to ``at_us``; empty: the backup has that moment.
        is_log_end: the operator has named no moment, and that log ended at ``at_us`` when the restore began.
        follow: only for PostgreSQL's keyspace.
    """

    keyspace: str
    source: str
    backup: str
    at_us: int
    tables: dict[str, str]
    is_whole: bool = False
    timeline: str = ""
    is_log_end: bool = False
    follow: Follow | None = None


class Restore(msgspec.Struct, frozen=True, omit_defaults=True):
    """A restore under way.

    Attributes:
        id: the index of the entry that began it.
        definitions: of each keyspace, as it was (``cql.schema.definitions``).
        first: the first reserved incarnation. The tables have them in the order of the keyspaces, and of their names.
        is_relayed: the nodes don't reach the target; the operator's command sends them their rows.
        replaces: it may drop what exists.
        dropped: the tables that it replaces or drops, as ``keyspace.table``.
        loaded: the nodes that have loaded all that they hold, ascending, each with the digest of what it held then.
    """

    id: int
    target: str
    began_us: int
    keyspaces: tuple[Source, ...]
    definitions: tuple[bytes, ...]
    first: int
    is_relayed: bool = False
    replaces: bool = False
    dropped: tuple[str, ...] = ()
    loaded: tuple[tuple[int, bytes], ...] = ()

    @property
    def reserved(self) -> range:
        """The incarnations of its tables."""
        return range(self.first, self.first + sum(len(source.tables) for source in self.keyspaces))

    @property
    def at_us(self) -> int:
        """The latest moment that it reads."""
        return max(source.at_us for source in self.keyspaces)

    def tables(self) -> Iterator[tuple[int, tuple[Source, str]]]:
        """Each table's incarnation, with its keyspace and its name here."""
        named = ((source, name) for source in self.keyspaces for name in sorted(source.tables))
        return zip(self.reserved, named, strict=True)


class Ended(msgspec.Struct, frozen=True, omit_defaults=True):
    """A restore that is over.

    Attributes:
        error: why it was cancelled; empty if it succeeded.
        replaces, dropped: as of ``Restore``.
        is_seen: a command has told the operator of its end, or one of its tables was dropped or truncated since. Until
            then the same command, which may have been killed, only tells of it.
    """

    id: int
    target: str
    keyspaces: tuple[Source, ...]
    ended_us: int = 0
    error: str = ""
    replaces: bool = False
    dropped: tuple[str, ...] = ()
    is_seen: bool = False


class Restores(msgspec.Struct, frozen=True, omit_defaults=True):
    """The restores' part of the view."""

    run: Restore | None = None
    last: Ended | None = None

    @property
    def reserved(self) -> range:
        """The incarnations of tables that are being loaded, and are in no schema yet."""
        return range(0) if self.run is None else self.run.reserved

    def seen(self, restore: int) -> Restores:
        """After the end of a restore has become old news."""
        if self.last is None or self.last.id != restore:
            return self
        return Restores(self.run, msgspec.structs.replace(self.last, is_seen=True))
