"""PostgreSQL's changes, by a logical replication slot and a publication of the plan's tables.

The slot keeps the server's log from the last confirmed position on, over restarts too. Changes go on as they arrive,
so a transaction may have any size. A position is the end of a commit, or a point up to which there was nothing to send.

The log leaves out generated columns, and large values that an update didn't touch. These come from the old row if the
log has it, and else from the table as it is now. That value may be newer than the change, but then a later change
follows, and the last change of a row finds its last value.

The log has no DDL. So ``begin`` stores the tables' columns, and the stream stops when it meets others.
"""

from __future__ import annotations

import json
import select
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, Final

from psycopg2.extras import LogicalReplicationConnection

from ourodb import limits
from ourodb.importing.addresses import Address
from ourodb.importing.databases import pgoutput
from ourodb.importing.databases.postgresql_catalog import Catalog, Relation
from ourodb.importing.databases.postgresql_publication import (
    followed,
    key_columns,
    members,
    server_needs,
    table_needs,
)
from ourodb.importing.databases.postgresql_session import Session, identifier, literal, selected
from ourodb.importing.databases.postgresql_types import parsers
from ourodb.importing.plan import Table
from ourodb.importing.problems import ImportProblem, LogLost, SchemaChanged
from ourodb.importing.source import Change, Reached, Truncated

PREFIX: Final = "ouro_import_"
"""Of the names of slots and publications."""

_PAUSE_S: Final = 0.05


def slot_name(name: str) -> str:
    """Of the slot and the publication of the import with this name."""
    return PREFIX + name.removeprefix("ouro_")


class PostgresqlLog:
    def __init__(self, address: Address, name: str, tables: Sequence[Table], folder: Path) -> None:
        self._address = address
        self._name = slot_name(name)
        self._tables = tables
        self._keys = key_columns(tables)
        self._schema_path = folder / "postgresql.json"
        self._stream: _Stream | None = None

    def begin(self) -> str:
        self.drop()
        try:
            return self._begin()
        except BaseException:
            # No position is saved, so nothing would remind the operator of a slot or a publication that stayed.
            with suppress(ImportProblem):
                self.drop()
            raise

    def _begin(self) -> str:
        with closing(Session(self._address)) as session:
            catalog = Catalog(session, self._keys)
            for table in self._tables:
                catalog.table(table.source, table.source_columns)
            keys = followed(catalog, self._keys)
            if needs := [*server_needs(session), *table_needs(session, catalog, keys)]:
                raise ImportProblem(
                    "to follow this source, run this in it as a superuser, and import again:\n  "
                    + "\n  ".join(needs)
                )
            published = dict.fromkeys(
                f"ONLY {one.sql}" for name in keys for one in members(session, catalog.tables[name])
            )
            tables = f"FOR TABLE {', '.join(published)}" if published else ""
            # The publication comes first: the slot reads the catalog as it was at each change.
            session.wait_for(f"CREATE PUBLICATION {self._name} {tables}")
            position: str = session.wait_for(
                f"SELECT lsn::text FROM pg_create_logical_replication_slot('{self._name}', 'pgoutput')"
            )
            # A commit may lie before that position and not be visible yet, so the copy would miss it too.
            xid = session.value("SELECT txid_current()")
            while session.value(f"SELECT txid_snapshot_xmin(txid_current_snapshot()) <= {xid}"):
                time.sleep(_PAUSE_S)
        schema = {name: _schema_of(catalog.tables[name]) for name in keys}
        self._schema_path.write_text(json.dumps({"keys": self._keys, "schema": schema}))
        return position

    def changes(self, position: str, *, until_now: bool = False) -> Iterator[Change | Truncated | Reached]:
        with (
            closing(Session(self._address)) as session,
            closing(Session(self._address, LogicalReplicationConnection)) as replication,
        ):
            decoder = _Decoder(session, self._tables, self._stored_schema(session))
            # This commit also flushes those of sessions that don't wait for the disk.
            marker = f"SELECT pg_logical_emit_message(true, '{self._name}', '')::text"
            end = _number(session.value(marker)) if until_now else None
            with replication.guarded():
                cursor = replication.connection.cursor()
                options = {"proto_version": "1", "publication_names": self._name}
                cursor.start_replication(self._name, start_lsn=position, options=options, status_interval=1)
                self._stream = _Stream(session, cursor, decoder, _number(position))
                try:
                    yield from self._stream.events(end)
                finally:
                    self._stream = None

    def _stored_schema(self, session: Session) -> dict[str, Any]:
        """Raises LogLost unless the slot, the publication and the plan are still those of ``begin``."""
        slot = session.value(
            f"SELECT to_json(s)::text FROM pg_replication_slots s WHERE slot_name = '{self._name}'"
        )
        if slot is None:
            raise LogLost(f"the source has no replication slot {self._name} any more")
        if json.loads(slot).get("wal_status") == "lost":
            raise LogLost("the source has removed changes that weren't read yet (max_slot_wal_keep_size)")
        if not session.value(f"SELECT true FROM pg_publication WHERE pubname = '{self._name}'"):
            raise LogLost(f"the source has no publication {self._name} any more")
        try:
            stored = json.loads(self._schema_path.read_text())
        except (OSError, ValueError):
            raise LogLost(f"{self._schema_path} can't be read") from None
        if stored["keys"] != self._keys:
            raise LogLost("the plan has other tables or keys now")
        return dict(stored["schema"])

    def logged_tables(self) -> list[str]:
        return list(json.loads(self._schema_path.read_text())["schema"])

    def confirm(self, position: str) -> None:
        if self._stream is not None:
            self._stream.confirm(_number(position))

    def drop(self) -> None:
        with closing(Session(self._address)) as session:
            if session.value(f"SELECT true FROM pg_replication_slots WHERE slot_name = '{self._name}'"):
                # The server may not have noticed yet that the slot's last reader has gone.
                with closing(Session(self._address, LogicalReplicationConnection)) as replication:
                    replication.wait_for(f"DROP_REPLICATION_SLOT {self._name} WAIT")
            if session.value(f"SELECT true FROM pg_publication WHERE pubname = '{self._name}'"):
                session.rows(f"DROP PUBLICATION {self._name}")
        self._schema_path.unlink(missing_ok=True)


class _Stream:
    """One replication connection: it reads, finds the positions, and tells the server those that are confirmed.

    psycopg2 confirms a keepalive's position by itself if the last message lies before the position that it was told
    last. That holds for the changes of a transaction that began earlier, and it would give up whole transactions that
    the cluster doesn't have yet. So after such a message the stream has everything confirmed before it reads on. It
    tells the server a position only a second later, which makes such messages rare.
    """

    def __init__(self, session: Session, cursor: Any, decoder: _Decoder, position: int) -> None:
        self._session = session
        self._cursor = cursor
        self._decoder = decoder
        self._position = self._confirmed = self._to_tell = position
        self._told = 0
        self._tell_at = self._reached_at = self._checked_at = time.monotonic()
        self._source_end, self._committed_s = self._source_now()

    def events(self, end: int | None) -> Iterator[Change | Truncated | Reached]:
        cursor, decoder = self._cursor, self._decoder
        is_inside = has_news = False
        while end is None or self._position < end:
            message = cursor.read_message()
            if message is None:
                if not is_inside:
                    self._position = max(self._position, cursor.wal_end)
                is_urgent = has_news and time.monotonic() > self._reached_at + _PAUSE_S
                if not is_urgent:
                    select.select([cursor], [], [], _PAUSE_S if has_news or end else limits.IMPORT_REACHED_S)
            else:
                event = pgoutput.decode(message.payload)
                if isinstance(event, pgoutput.Begin):
                    is_inside, decoder.xid = True, event.xid
                    self._committed_s = event.committed_s
                elif isinstance(event, pgoutput.Commit):
                    is_inside, has_news = False, True
                    self._position = event.end
                elif event is not None:
                    yield from decoder.take(event)
                is_urgent = message.data_start <= self._told and self._confirmed < self._position
            stale = () if is_inside else decoder.take_stale()
            if stale or is_urgent or time.monotonic() > self._reached_at + limits.IMPORT_REACHED_S:
                has_news = False
                yield self._reached(stale)
                self._reached_at = time.monotonic()
        decoder.check_schema()
        yield Reached(_text(self._position), 0)

    def _reached(self, stale: tuple[str, ...]) -> Reached:
        if time.monotonic() > self._checked_at + limits.IMPORT_SCHEMA_CHECK_S:
            self._decoder.check_schema()
            self._checked_at = time.monotonic()
        is_behind = self._position < self._source_end
        self._source_end, now_s = self._source_now()
        if not is_behind:
            self._committed_s = now_s
        return Reached(_text(self._position), max(now_s - self._committed_s, 0), stale)

    def _source_now(self) -> tuple[int, float]:
        """The end of the source's log, and its clock."""
        [(end, now_s)] = self._session.rows(
            "SELECT pg_current_wal_flush_lsn()::text, extract(epoch FROM clock_timestamp())::float8"
        )
        return _number(end), now_s

    def confirm(self, position: int) -> None:
        self._confirmed = position
        if time.monotonic() >= self._tell_at:
            self._told, self._to_tell = self._to_tell, position
            self._tell_at = time.monotonic() + 1
            # This only notes the position; the next read sends it.
            self._cursor.send_feedback(flush_lsn=self._told)


class _Decoder:
    """Turns the messages about rows into changes of the plan's tables.

    Attributes:
        xid: of the transaction that is being read.
    """

    def __init__(self, session: Session, tables: Sequence[Table], schema: Mapping[str, Any]) -> None:
        self.xid = 0
        self._visible_xid = 0
        self._session = session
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

    def check_schema(self) -> None:
        """Read the catalog anew. Raises SchemaChanged."""
        self._catalog = Catalog(self._session, self._schema)
        for name, stored in self._schema.items():
            relation = self._catalog.tables.get(name)
            if relation is None or relation.oid != stored["oid"]:
                raise SchemaChanged(f"the source's table {name} was dropped or renamed")
            _compare(name, stored["columns"], _schema_of(relation)["columns"])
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
        fields = {one.name.decode(self._session.codec, "surrogateescape"): one for one in shape.fields}
        stored = self._schema[relation.name]["columns"]
        _compare(
            relation.name,
            {name: type_ for name, type_ in stored.items() if not relation.attributes[name].is_generated},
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
        codec = self._session.codec
        tests = " AND ".join(
            f"{identifier(name)} = {literal(row[name].decode(codec, 'surrogateescape'))}"
            for name in relation.key
        )
        types = [self._catalog.type_of(relation.attributes[name].type_oid).oid for name in missing]
        found = self._session.raw(f"SELECT {selected(missing)} FROM {relation.only} WHERE {tests}", types)
        return row | dict(zip(missing, found[0], strict=True)) if found else None

    def _wait_until_visible(self) -> None:
        """The log has a commit before other sessions see it, and long before if it waits for a standby.

        The log has only the low 32 bits of its id, so the query takes the nearest id that ends in them.
        """
        while self._visible_xid != self.xid:
            if self._session.value(
                f"""SELECT txid_visible_in_snapshot(
                    txid_snapshot_xmax(now) + ({self.xid} - txid_snapshot_xmax(now))::bit(32)::int, now)
                FROM txid_current_snapshot() AS now"""
            ):
                self._visible_xid = self.xid
            else:
                time.sleep(_PAUSE_S)


def _parsed(parse: Any, printed: bytes | None) -> Any:
    return None if printed is None else parse(printed)


def _schema_of(relation: Relation) -> dict[str, Any]:
    columns = {name: [one.type_oid, one.modifier] for name, one in relation.attributes.items()}
    return {"oid": relation.oid, "columns": columns}


def _compare(table: str, before: Mapping[str, Any], now: Mapping[str, Any]) -> None:
    changes = [
        *(f"has lost the column {name}" for name in before if name not in now),
        *(f"has a new column {name}" for name in now if name not in before),
        *(f"has another type for {name}" for name in before if now.get(name, before[name]) != before[name]),
    ]
    if changes:
        raise SchemaChanged(f"the source's table {table} {' and '.join(changes)}")


def _number(position: str) -> int:
    high, low = position.split("/")
    return int(high, 16) << 32 | int(low, 16)


def _text(position: int) -> str:
    return f"{position >> 32:X}/{position & 0xFFFF_FFFF:X}"
