"""PostgreSQL's changes, by a logical replication slot and a publication of the plan's tables.

The slot keeps the server's log from the last confirmed position on, over restarts too. Changes go on as they arrive,
so a transaction may have any size. A position is the end of a commit, or a point up to which there was nothing to send.

The log may leave out generated columns, and large values that an update didn't touch. These come from the old row if
the log has it, and else from the table as it is now. That value may be newer than the change, but then a later change
follows, and the last change of a row finds its last value.

The log has no DDL. So ``begin`` stores the tables' columns, and the stream stops when it meets others. If a
migration has rewritten values, the log counts as lost.
"""

from __future__ import annotations

import json
import math
import threading
import time
import weakref
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, Final

import psycopg2
from psycopg2.extras import LogicalReplicationConnection

from ourodb.connectors.addresses import Address
from ourodb.connectors.importing.databases.postgresql_types import parsers
from ourodb.connectors.importing.plan import Table
from ourodb.connectors.importing.source import Change, Event, Notice, Truncated
from ourodb.connectors.postgresql import pgoutput
from ourodb.connectors.postgresql.catalog import Catalog, Relation
from ourodb.connectors.postgresql.guard import Publication, watch
from ourodb.connectors.postgresql.publication import (
    could_be_standby,
    followed,
    members,
    server_needs,
    table_needs,
    why_left_out,
)
from ourodb.connectors.postgresql.rewrites import is_rewritten, versions
from ourodb.connectors.postgresql.session import Locked, Session, identifier, selected
from ourodb.connectors.postgresql.slots import check_position, check_slot, drop_slot, slot_name
from ourodb.connectors.postgresql.stream import Stream, lsn_number
from ourodb.connectors.problems import ImportProblem, LogLost, SchemaChanged
from ourodb.cql.types.base import quote_string

_PAUSE_S: Final = 0.05


def key_columns(tables: Sequence[Table]) -> dict[str, list[str]]:
    """For each source table, the columns that find an old row in all its tables of the cluster."""
    found: dict[str, set[str]] = {}
    for table in tables:
        names = found.setdefault(table.source, set())
        names.update(column.source for column in table.columns if column.name in table.primary_key)
    return {source: sorted(names) for source, names in found.items()}


class PostgresqlLog:
    def __init__(self, address: Address, name: str, tables: Sequence[Table], folder: Path) -> None:
        self._address = address
        self._name = slot_name(name)
        self._tables = tables
        self._keys = key_columns(tables)
        self._schema_path = folder / "postgresql.json"
        self._stream: Stream | None = None
        self._watch()

    def _watch(self) -> None:
        """The thread ends with ``drop``, or with this object."""
        ended = threading.Event()
        self._end_watch = weakref.finalize(self, ended.set)
        threading.Thread(target=watch, args=(self._address, self._name, ended), daemon=True).start()

    def begin(self) -> str:
        return self.begin_within(math.inf)

    def begin_within(self, wait_s: float) -> str:
        self.drop()
        try:
            return self._begin(wait_s)
        except BaseException:
            # No position is saved, so nothing would remind the operator of a slot or a publication that stayed.
            with suppress(ImportProblem):
                self.drop()
            raise

    def _begin(self, wait_s: float) -> str:
        with closing(Session(self._address)) as session:
            catalog = Catalog(session, self._keys)
            for table in self._tables:
                catalog.table(table.source, table.source_columns)
            keys = followed(session, catalog, self._keys)
            if needs := [*server_needs(session), *table_needs(session, catalog, keys)]:
                raise ImportProblem(
                    "to follow this source, run this in it as a superuser, and import again:\n  "
                    + "\n  ".join(needs)
                )
            published = dict.fromkeys(
                f"ONLY {one.sql}" for name in keys for one in members(session, catalog.tables[name])
            )
            marks = versions(session, catalog)
            schema = {
                name: _schema_of(session, catalog.tables[name]) | {"versions": marks[name]} for name in keys
            }
            left_out = {
                name: why_left_out(session, catalog.tables[name], key)
                for name, key in self._keys.items()
                if name not in keys
            }
            # The publication comes first: the slot reads the catalog as it was at each change.
            Publication(session, self._name).create(published, wait_s)
            if wait_s < math.inf:
                session.rows(f"SET lock_timeout = {int(wait_s * 1000) + 1}")
            self._watch()
            position: str = session.wait_for(
                f"SELECT lsn::text FROM pg_create_logical_replication_slot('{self._name}', 'pgoutput')"
            )
            # A commit may lie before that position and not be visible yet, so the copy would miss it too.
            xid, end_s = session.value("SELECT txid_current()"), time.monotonic() + wait_s
            while not session.is_ourodb and session.value(
                f"SELECT txid_snapshot_xmin(txid_current_snapshot()) <= {xid}"
            ):
                if time.monotonic() > end_s:
                    raise Locked("the source has transactions that stay open")
                time.sleep(_PAUSE_S)
        self._schema_path.write_text(json.dumps({"keys": self._keys, "schema": schema, "left_out": left_out}))
        return position

    def changes(self, position: str, *, until_now: bool = False) -> Iterator[Event]:
        with (
            closing(Session(self._address)) as session,
            closing(Session(self._address, LogicalReplicationConnection)) as replication,
        ):
            stored = self._stored(session)
            check_position(session, lsn_number(position))
            publication = Publication(session, self._name)
            decoder = _Decoder(session, publication, self._tables, stored["schema"])
            if not until_now:
                if not publication.has_trigger():
                    yield Notice(
                        "While this import doesn't run, migrate no table's key, replica identity or generated"
                        " columns: the source could refuse its updates until the import runs again. Only an import"
                        " that a superuser has begun prevents that."
                    )
                for name, reason in stored.get("left_out", {}).items():
                    yield Notice(f"Only --switch brings the changes of {name}, because {reason}.")
            # This commit also flushes those of sessions that don't wait for the disk.
            marker = f"SELECT pg_logical_emit_message(true, '{self._name}', '')::text"
            end = lsn_number(session.value(marker)) if until_now else None
            with replication.guarded():
                cursor = replication.connection.cursor()
                options = {"proto_version": "1", "publication_names": self._name}
                cursor.start_replication(self._name, start_lsn=position, options=options, status_interval=1)
                self._stream = Stream(session, cursor, decoder, lsn_number(position))
                try:
                    yield from self._stream.events(end)
                except psycopg2.Error:
                    # The server fails the stream if the publication is gone.
                    decoder.check_source()
                    raise
                finally:
                    self._stream = None

    def _stored(self, session: Session) -> dict[str, Any]:
        """Raises LogLost unless the slot, the publication and the plan are still those of ``begin``."""
        check_slot(session, self._name)
        try:
            stored = json.loads(self._schema_path.read_text())
        except OSError, ValueError:
            raise LogLost(f"{self._schema_path} can't be read") from None
        if stored["keys"] != self._keys:
            raise LogLost("the plan has other tables or keys now")
        return dict(stored)

    def logged_tables(self) -> list[str]:
        schema = json.loads(self._schema_path.read_text())["schema"]
        with closing(Session(self._address)) as session:
            return sorted(set(schema).difference(repartitioned(session, Catalog(session, schema), schema)))

    def confirm(self, position: str) -> None:
        if self._stream is not None:
            self._stream.confirm(lsn_number(position))

    def drop(self) -> None:
        """The publication goes first, since it may block writes and the slot's removal may wait."""
        self._end_watch()
        with closing(Session(self._address)) as session:
            Publication(session, self._name).drop()
            drop_slot(session, self._name)
        self._schema_path.unlink(missing_ok=True)


class _Decoder:
    """Turns the messages about rows into changes of the plan's tables.

    Attributes:
        xid: of the transaction that is being read.
    """

    def __init__(
        self, session: Session, publication: Publication, tables: Sequence[Table], schema: Mapping[str, Any]
    ) -> None:
        self.xid = 0
        self._visible_xid = 0
        self._session = session
        self._publication = publication
        self._schema = schema
        self._keys = key_columns(tables)
        self._stale: dict[str, None] = {}
        self._shapes: dict[int, tuple[Relation, list[str], list[str]]] = {}
        self._roots: dict[int, Relation] = {}
        self.check_schema()
        self._targets: dict[str, dict[str, dict[str, Any]]] = {name: {} for name in schema}
        for table in tables:
            if table.source in schema:
                relation = self._catalog.table(table.source, table.source_columns)
                self._targets[table.source][table.name] = parsers(session, self._catalog, relation, table)

    def check_source(self) -> None:
        """Raises SchemaChanged or LogLost if following would hold up the source's writes, or has missed some."""
        if table := self._publication.unfit_table():
            raise SchemaChanged(
                f"the source's table {table} has lost its primary key or replica identity, or has a generated"
                " column in that identity which isn't published"
            )
        if not self._publication.is_active():
            raise LogLost("the publication was dropped, or suspended while a table had no replica identity")
        if could_be_standby(self._session):
            raise LogLost("the source's synchronous_standby_names matches the import now")

    def begin(self, transaction: pgoutput.Begin) -> None:
        self.xid = transaction.xid

    def check_schema(self) -> list[Notice]:
        """Read the catalog anew. Raises SchemaChanged and LogLost."""
        self._read_catalog()
        self.check_source()
        for name, now in versions(self._session, self._catalog).items():
            if is_rewritten(self._schema[name].get("versions", {}), now):
                # That migration may have committed after the catalog was read.
                self._read_catalog()
                raise LogLost(f"a migration has rewritten values of {name}, which the log doesn't tell")
        return [
            Notice(f"{name} has gained or lost a partition. Only --switch brings or removes its rows.")
            for name in repartitioned(self._session, self._catalog, self._schema)
        ]

    def _read_catalog(self) -> None:
        self._catalog = Catalog(self._session, self._schema)
        for name, stored in self._schema.items():
            relation = self._catalog.tables.get(name)
            if relation is None or relation.oid != stored["oid"]:
                raise SchemaChanged(f"the source's table {name} was dropped or renamed")
            _compare(name, stored["columns"], _columns_of(relation))
            key = set(stored.get("key", relation.key))
            if not any(key.issuperset(one) for one in relation.unique_keys):
                raise SchemaChanged(f"the source's table {name} has lost its key")
            self._roots |= {leaf.oid: relation for leaf in relation.leaves}

    def take(
        self, event: pgoutput.Shape | pgoutput.Write | pgoutput.Truncate
    ) -> Iterator[Change | Truncated]:
        if isinstance(event, pgoutput.Shape):
            self._take_shape(event)
        elif isinstance(event, pgoutput.Truncate):
            for name in dict.fromkeys(self._roots[oid].name for oid in event.oids if oid in self._roots):
                if {leaf.oid for leaf in self._catalog.tables[name].leaves} <= set(event.oids):
                    yield Truncated(name)
                else:
                    self._stale[name] = None
        elif event.oid in self._shapes:
            yield from self._take_write(event, *self._shapes[event.oid])

    def take_stale(self) -> tuple[str, ...]:
        """The tables of which the last transaction has truncated some partitions."""
        if not self._stale:
            return ()
        self._wait_until_visible()
        stale, self._stale = tuple(self._stale), {}
        return stale

    def _take_shape(self, shape: pgoutput.Shape) -> None:
        if shape.oid not in self._roots:
            self._wait_until_visible()
            self.check_schema()
        relation = self._roots.get(shape.oid)
        if relation is None:
            # This partition has been dropped or detached since.
            return
        fields = {self._session.charset.decode(one.name): one for one in shape.fields}
        stored = self._schema[relation.name]["columns"]
        _compare(
            relation.name,
            {
                name: type_
                for name, type_ in stored.items()
                if name in fields or not relation.attributes[name].is_generated
            },
            {name: [one.type_oid, one.modifier] for name, one in fields.items()},
        )
        identity = [name for name, one in fields.items() if one.is_identity]
        if not set(self._keys[relation.name]) <= set(identity):
            raise SchemaChanged(
                f"the source's table {relation.name}, or a new partition of it, lacks REPLICA IDENTITY FULL"
            )
        self._shapes[shape.oid] = relation, list(fields), identity

    def _take_write(
        self, write: pgoutput.Write, relation: Relation, names: list[str], identity: list[str]
    ) -> Iterator[Change]:
        new = None if write.new is None else dict(zip(names, write.new, strict=True))
        old = None
        if not write.is_insert:
            whole = dict(zip(names, write.old or write.new or (), strict=True))
            old = {name: whole[name] for name in identity}
        targets = self._targets[relation.name]
        if new is not None:
            for name, value in (old or {}).items():
                if new[name] is pgoutput.UNCHANGED:
                    new[name] = value
            unchanged = pgoutput.UNCHANGED
            missing = {
                name: None
                for one in targets.values()
                for name in one
                if new.get(name, unchanged) is unchanged
            }
            if missing:
                new = self._completed(relation, new, list(missing))
        key = self._keys[relation.name]
        for target, parse in targets.items():
            before = old and {name: _parsed(parse[name], old[name]) for name in key if name in parse}
            after = new and {name: _parsed(one, new[name]) for name, one in parse.items()}
            yield Change(relation.name, before, after, target)

    def _completed(
        self, relation: Relation, row: dict[str, Any], missing: list[str]
    ) -> dict[str, Any] | None:
        """None if the table has no row of that key any more: a later change deletes it, or brings its new key."""
        self._wait_until_visible()
        decode = self._session.charset.decode
        tests = " AND ".join(
            f"{identifier(name)} = {quote_string(decode(row[name]))}" for name in relation.key
        )
        types = [self._catalog.type_of(relation.attributes[name].type_oid).oid for name in missing]
        found = self._session.raw(
            f"{relation.key_path} SELECT {selected(missing)} FROM {relation.only} WHERE {tests}", types
        )
        return row | dict(zip(missing, found[0], strict=True)) if found else None

    def _wait_until_visible(self) -> None:
        """The log has a commit before other sessions see it, and long before if it waits for a standby.

        The log has only the low 32 bits of its id, so the query takes the nearest id that ends in them.
        """
        while self._visible_xid != self.xid and not self._session.is_ourodb:
            if self._session.value(
                f"""SELECT txid_visible_in_snapshot(
                    txid_snapshot_xmax(now) + ({self.xid} - txid_snapshot_xmax(now))::bit(32)::int, now)
                FROM txid_current_snapshot() AS now"""
            ):
                self._visible_xid = self.xid
            else:
                self.check_source()
                time.sleep(_PAUSE_S)


def _parsed(parse: Any, printed: bytes | None) -> Any:
    return None if printed is None else parse(printed)


def _schema_of(session: Session, relation: Relation) -> dict[str, Any]:
    return {
        "oid": relation.oid,
        "columns": _columns_of(relation),
        "key": relation.key,
        "leaves": [leaf.oid for leaf in relation.leaves],
        "is_whole": any(one is relation for one in members(session, relation)),
    }


def _columns_of(relation: Relation) -> dict[str, list[int]]:
    return {name: [one.type_oid, one.modifier] for name, one in relation.attributes.items()}


def _compare(table: str, before: Mapping[str, Any], now: Mapping[str, Any]) -> None:
    changes = [
        *(f"has lost the column {name}" for name in before if name not in now),
        *(f"has a new column {name}" for name in now if name not in before),
        *(f"has another type for {name}" for name in before if now.get(name, before[name]) != before[name]),
    ]
    if changes:
        raise SchemaChanged(f"the source's table {table} {' and '.join(changes)}")


# Migrations that change a table's values or rows without a trace in the log or in its columns' types


def repartitioned(session: Session, catalog: Catalog, schema: Mapping[str, Any]) -> Iterator[str]:
    """The tables that have gained or lost a partition whose rows the log lacks.

    A partition that was created as one began empty, so the log has all its rows if the whole table is published.
    """
    for name, stored in schema.items():
        now = {leaf.oid for leaf in catalog.table(name).leaves}
        before = set(stored.get("leaves", now))
        if before == now:
            continue
        if before - now or session.value(
            f"""SELECT true FROM pg_inherits i JOIN pg_type t ON typrelid = inhrelid
            JOIN pg_class c ON c.oid = inhrelid WHERE inhrelid = ANY (ARRAY{sorted(now - before)}::oid[])
                AND NOT (i.xmin = t.xmin AND relpersistence = 'p' AND {bool(stored["is_whole"])})"""
        ):
            yield name
