"""Follows the binlog of MySQL or MariaDB.

A transaction is put aside until it ends, in a file if it is large: the binlog may still take back a part of it or all,
and it has an XA transaction when that is prepared, long before its outcome. A position lies between transactions. It
also names the XA transactions that are prepared there, which are read again after a restart, and the server and the
second that began its file, so that a file of the same name on another server isn't taken for it.

The binlog has a transaction before readers of the tables see it. ``begin`` therefore returns a position before which
all is visible, or the copy could miss what the log has already passed.

Nothing is stored in the source, and nothing keeps it from removing old files of its binlog.

``mysql_events`` and ``mysql_rows`` decode the binlog, and say why no library does.
"""

from __future__ import annotations

import re
import struct
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from tempfile import SpooledTemporaryFile
from typing import Final

import msgspec
from msgspec.structs import replace

from ourodb.base import limits
from ourodb.connectors.importing.databases import mysql_events as kinds
from ourodb.connectors.importing.databases.mysql_events import Event, events, statement_of
from ourodb.connectors.importing.databases.mysql_rows import RowReader, table_of
from ourodb.connectors.importing.databases.mysql_server import Refused, Server, quoted
from ourodb.connectors.importing.databases.mysql_statements import Statements
from ourodb.connectors.importing.databases.mysql_types import Convert, Field, fields_of
from ourodb.connectors.importing.databases.mysql_writers import replication
from ourodb.connectors.importing.plan import Table
from ourodb.connectors.importing.source import Change, Notice, Reached, Truncated
from ourodb.connectors.problems import ImportProblem, LogLost, SchemaChanged, SourceAway

_NEEDED: Final = {"binlog_format": "ROW", "binlog_row_image": "FULL", "binlog_row_value_options": ""}
_GRANT: Final = "type in the source: GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO USER"
_DENIED: Final = (1044, 1045, 1227)
_UNREADABLE_BINLOG: Final = 1236
_CASCADE: Final = re.compile(r"\) REFERENCES (.*?) \(.*\).* ON (?:DELETE|UPDATE) (?:CASCADE|SET)")
_BORROWING_ENGINE: Final = re.compile(r"\n\) ENGINE=(MRG_MyISAM|FEDERATED|SPIDER|CONNECT)", re.IGNORECASE)
"""Their rows lie in other tables."""
_RECORD: Final = struct.Struct("<BI")
_TRUNCATE: Final = 0
"""A kind of record, beside those of events."""


class _Place(msgspec.Struct, frozen=True, omit_defaults=True):
    """Attributes:
    made: who began the file, and when.
    prepared: where each XA transaction begins that has no outcome yet.
    """

    file: str
    offset: int
    made: str = ""
    prepared: dict[str, _Place] = {}

    @property
    def order(self) -> tuple[int, int]:
        return int(self.file.rpartition(".")[2]), self.offset

    @property
    def text(self) -> str:
        return msgspec.json.encode(self).decode()


def obstacles(server: Server) -> list[str]:
    """What has to be done before the binlog can be followed."""
    have = server.variables("log_bin", "log_slave_updates", *_NEEDED)
    if have.get("log_bin") != "ON":
        return [
            "the source needs a binlog: write log_bin and binlog_format=ROW under [mysqld] in my.cnf, and restart it"
        ]
    found = [
        f"type in the source: SET GLOBAL {name} = '{value}' (now {have[name]}); write it into my.cnf too, and let the"
        " application connect anew"
        for name, value in _NEEDED.items()
        if have.get(name, value).upper() != value
    ]
    if have.get("log_slave_updates") == "OFF" and _is_replica(server):
        found.append(
            "the source is a replica, and needs log_slave_updates in my.cnf; or import from its primary"
        )
    try:
        only, ignored = (names.split(",") if names else [] for names in _status(server)[2:4])
    except Refused:
        return [*found, _grant(server)]
    if server.address.database in ignored or (only and server.address.database not in only):
        found.append(
            "the binlog has to have this database: correct binlog_do_db and binlog_ignore_db in my.cnf"
        )
    return found


def _is_replica(server: Server) -> bool:
    """MariaDB shows its channels only to privileged users, and MySQL 8 lacks the variable."""
    return server.ask("SHOW STATUS LIKE 'Slave_running'") == [("Slave_running", "ON")] or any(
        channel.get("Replica_SQL_Running") == "Yes" for channel in replication(server)
    )


def _status(server: Server) -> Sequence[str]:
    """The binlog's last file, its size, and the databases that it is limited to and leaves out."""
    try:
        found = server.ask("SHOW MASTER STATUS")
    except Refused as error:
        if error.number in _DENIED:
            raise
        found = server.ask("SHOW BINARY LOG STATUS")
    if not found:
        raise LogLost("the source has switched its binlog off")
    status: Sequence[str] = found[0]
    return status


def _grant(server: Server, words: str = _GRANT) -> str:
    user, _, host = server.ask("SELECT CURRENT_USER()")[0][0].rpartition("@")
    return words.removesuffix("USER") + f"{quoted(user)}@{quoted(host)}"


class _Transaction:
    """The events of one transaction that are about followed tables.

    Attributes:
        is_single: it ends with its first statement.
    """

    def __init__(self, start: _Place, folder: Path) -> None:
        self.start = replace(start, prepared={})
        self.is_single = True
        self.xid = ""
        self.maps: dict[bytes, bytes] = {}
        self._savepoints: dict[str, int] = {}
        self._file = SpooledTemporaryFile(limits.IMPORT_BATCH_BYTES_MAX, dir=str(folder))  # noqa: SIM115

    def add(self, kind: int, body: bytes) -> None:
        self._file.write(_RECORD.pack(kind, len(body)))
        self._file.write(body)

    def save(self, name: str) -> None:
        self._savepoints[name] = self._file.tell()

    def roll_back(self, name: str = "") -> None:
        # A savepoint that was set before the first change isn't in the binlog.
        self._file.seek(self._savepoints.get(name, 0))
        self._file.truncate()

    def records(self) -> Iterator[tuple[int, bytes]]:
        self._file.seek(0)
        while header := self._file.read(_RECORD.size):
            kind, size = _RECORD.unpack(header)
            yield kind, self._file.read(size)

    def close(self) -> None:
        self._file.close()


class _Assembler:
    """Puts events together into transactions.

    Attributes:
        place: behind the last transaction that has ended.
        has_definitions: a statement has come that may have changed the catalog. The caller resets it.
    """

    def __init__(self, place: _Place, statements: Statements, folder: Path) -> None:
        self.place = place
        self.has_definitions = False
        self.prepared: dict[str, _Transaction] = {}
        self._statements = statements
        self._folder = folder
        self._file = place.file
        self._open: _Transaction | None = None

    def take(self, event: Event) -> _Transaction | None:
        """Return the transaction that the event commits, if it does. The caller closes it."""
        kind, body = event.kind, event.body
        if kind == kinds.ROTATE:
            self._file = body[8:].decode()
        elif kind == kinds.FORMAT:
            self._begin_file(event)
        elif kind == kinds.MARIADB_GTID or kind in kinds.MYSQL_GTIDS:
            self._current().is_single = kind != kinds.MARIADB_GTID or bool(body[12] & 1)
        elif kind == kinds.TABLE_MAP:
            self._current().maps[body[:6]] = body if self._statements.followed(*table_of(body)) else b""
        elif kind in kinds.ROWS or kind == kinds.PARTIAL_UPDATE:
            self._add_rows(event)
        elif kind in (kinds.QUERY, kinds.LOAD_QUERY):
            return self._statement(event)
        elif kind == kinds.XID or (kind == kinds.XA_PREPARE and body[0]):
            return self._end(event)
        elif kind == kinds.XA_PREPARE:
            ended = self._end(event)
            self.prepared[ended.xid] = ended
            self._note_prepared()
        elif kind == kinds.INCIDENT:
            raise LogLost("the source says that its binlog lacks changes")
        elif self._open is None and kind not in kinds.HEARTBEATS:
            self._advance(event)
        return None

    def wants(self, table_number: bytes) -> bool:
        return bool(self._current().maps.get(table_number))

    def close(self) -> None:
        for transaction in filter(None, (self._open, *self.prepared.values())):
            transaction.close()

    def _begin_file(self, event: Event) -> None:
        made = f"{event.server_id}/{event.written_s}"
        if self._file != self.place.file:
            self.place = _Place(self._file, max(event.end, 4), made, self.place.prepared)
        elif self.place.made not in ("", made):
            raise LogLost(
                f"the source's {self._file} is another file than before: it is another server, or was reset"
            )
        self.place = replace(self.place, made=made)
        if self._open is not None:
            # The server crashed in the middle of it.
            self._open.close()
            self._open = None

    def _add_rows(self, event: Event) -> None:
        if event.kind == kinds.PARTIAL_UPDATE:
            raise LogLost(
                "the binlog has only a part of a JSON value: a session has set binlog_row_value_options"
            )
        transaction = self._current()
        transaction.add(kinds.TABLE_MAP, transaction.maps[event.body[:6]])
        transaction.add(event.kind, event.body)

    def _statement(self, event: Event) -> _Transaction | None:
        database, text = statement_of(event)
        transaction = self._current()
        if text == "BEGIN" or text.startswith("XA START"):
            transaction.is_single = False
        elif text.startswith("XA END "):
            transaction.xid = text.removeprefix("XA END ")
        elif outcome := re.fullmatch(r"XA (COMMIT|ROLLBACK) (.*)", text):
            return self._decide(event, outcome[2], is_committed=outcome[1] == "COMMIT")
        elif point := re.fullmatch(r"(SAVEPOINT|ROLLBACK TO) (.*)", text, re.DOTALL):
            (transaction.save if point[1] == "SAVEPOINT" else transaction.roll_back)(
                point[2].strip('`"').lower()
            )
        elif text in ("COMMIT", "ROLLBACK"):
            if text == "ROLLBACK":
                transaction.roll_back()
            return self._end(event)
        else:
            self.has_definitions = True
            if table := self._statements.truncated(database, text):
                transaction.add(_TRUNCATE, table.encode())
            if transaction.is_single:
                return self._end(event)
        return None

    def _decide(self, event: Event, xid: str, *, is_committed: bool) -> _Transaction | None:
        """One that was prepared before the first position isn't known; ``begin`` has waited for it."""
        self._end(event).close()
        decided = self.prepared.pop(xid, None)
        self._note_prepared()
        if decided is not None and not is_committed:
            decided.roll_back()
        return decided

    def _note_prepared(self) -> None:
        self.place = replace(self.place, prepared={xid: one.start for xid, one in self.prepared.items()})

    def _current(self) -> _Transaction:
        if self._open is None:
            self._open = _Transaction(self.place, self._folder)
        return self._open

    def _end(self, event: Event) -> _Transaction:
        ended, self._open = self._current(), None
        self._advance(event)
        return ended

    def _advance(self, event: Event) -> None:
        # Offsets have 32 bits, and wrap in a transaction of gigabytes. A new file follows that at once.
        if event.end > self.place.offset:
            self.place = replace(self.place, offset=event.end)


class MysqlLog:
    def __init__(
        self,
        server: Server,
        tables: Sequence[Table],
        reader: Callable[[str, Field], Convert | None],
        folder: Path,
    ) -> None:
        """Args:
        reader: (a table, its column) -> what converts its values; None if the plan leaves it out.
        """
        self._server = server
        self._tables = sorted({table.source for table in tables})
        self._keys = [(table.source, table.source_key) for table in tables]
        self._reader = reader
        self._folder = folder
        self._columns_path = folder / "columns.json"
        """The tables' columns at the first position. They hold as long as the log can be followed."""
        self._readers: dict[bytes, RowReader] = {}
        self._labels: dict[Field, list[str]] = {}
        self._exact: dict[tuple[str, str, int], str] = {}

    def begin(self) -> str:
        with closing(self._server), self._on_disk():
            return self._begin()

    def changes(
        self, position: str, *, until_now: bool = False
    ) -> Iterator[Change | Truncated | Reached | Notice]:
        with closing(self._server), self._on_disk():
            yield from self._changes(msgspec.json.decode(position, type=_Place), until_now=until_now)

    def logged_tables(self) -> list[str]:
        """A cascade shows only by the change of its parent. The catalog may hide foreign keys from a mere reader."""
        followed = set(map(quoted, self._tables))
        with closing(self._server) as server:
            definitions = {
                name: server.ask(f"SHOW CREATE TABLE {quoted(name)}")[0][1] for name in self._tables
            }
        return [
            name
            for name, text in definitions.items()
            if followed.issuperset(_CASCADE.findall(text)) and not _BORROWING_ENGINE.search(text)
        ]

    def confirm(self, position: str) -> None:
        """The source removes its files by their age alone."""

    def drop(self) -> None:
        self._columns_path.unlink(missing_ok=True)

    @contextmanager
    def _on_disk(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise ImportProblem(f"can't write in {self._folder}: {error.strerror}") from None

    def _begin(self) -> str:
        self._readers.clear()
        self._exact.clear()
        server = self._server
        if missing := obstacles(server) or self._unfit_tables():
            raise ImportProblem(f"can't follow {server.address.text}: {'; and '.join(missing)}")
        place = self._visible_place()
        self._await_prepared()
        fields = fields_of(server)
        self._columns_path.write_bytes(
            msgspec.json.encode({name: fields.get(name, []) for name in self._tables})
        )
        # This also finds a missing privilege before the copy, not after it.
        with closing(_Assembler(place, self._statements(), self._folder)) as assembler:
            for event in self._events(assembler):
                assembler.take(event)
                if event.kind == kinds.FORMAT:
                    break
            return assembler.place.text

    def _changes(self, place: _Place, *, until_now: bool) -> Iterator[Change | Truncated | Reached | Notice]:
        statements, fields = self._statements(), self._fields()
        status = _status(self._server)
        end = _Place(status[0], int(status[1])).order
        ahead_s = int(self._server.ask("SELECT UNIX_TIMESTAMP()")[0][0]) - time.time()
        with closing(_Assembler(place, statements, self._folder)) as assembler:
            for xid, start in place.prepared.items():
                assembler.prepared[xid] = self._prepared(xid, start, statements)
            reported_s = checked = time.monotonic()
            for event in self._events(assembler):
                committed = assembler.take(event)
                lag_s = (
                    max(time.time() + ahead_s - event.written_s, 0.001)
                    if event.end and event.written_s
                    else 0.0
                )
                for change in self._changes_of(committed, statements, fields) if committed else ():
                    yield change
                    if time.monotonic() - reported_s >= limits.IMPORT_REACHED_S:
                        yield Reached(place.text, lag_s)
                        reported_s = time.monotonic()
                place = assembler.place
                is_done = until_now and event.kind != kinds.ROTATE and place.order >= end
                pause_s = (
                    limits.IMPORT_REACHED_S if assembler.has_definitions else limits.IMPORT_SCHEMA_CHECK_S
                )
                # MySQL logs a statement before its catalog shows it, so the check waits for a later event.
                if is_done or (event.kind != kinds.QUERY and time.monotonic() - checked >= pause_s):
                    self._check_keys()
                    yield from () if until_now else self._cascades()
                    assembler.has_definitions, checked = False, time.monotonic()
                if is_done:
                    yield Reached(place.text, 0.0)
                    return
                if event.kind in kinds.HEARTBEATS:
                    yield Reached(place.text, 0.0)
                elif lag_s and time.monotonic() - reported_s >= limits.IMPORT_REACHED_S:
                    yield Reached(place.text, lag_s)
                    reported_s = time.monotonic()

    def _check_keys(self) -> None:
        """A statement that drops an index names only the index, so the catalog has to tell whether a key went."""
        unique: dict[str, dict[str, set[str]]] = {}
        for table, index, column in self._server.ask(
            "SELECT TABLE_NAME, INDEX_NAME, COLUMN_NAME FROM information_schema.STATISTICS"
            " WHERE TABLE_SCHEMA = DATABASE() AND NON_UNIQUE = 0"
        ):
            unique.setdefault(table, {}).setdefault(index, set()).add(column)
        for table, key in self._keys:
            if not any(columns.issubset(key) for columns in unique.get(table, {}).values()):
                raise SchemaChanged(f"the source no longer has the key ({', '.join(key)}) of {table}")

    def _cascades(self) -> Iterator[Notice]:
        for (table,) in self._server.ask(
            "SELECT DISTINCT TABLE_NAME FROM information_schema.REFERENTIAL_CONSTRAINTS"
            " WHERE CONSTRAINT_SCHEMA = DATABASE() AND CONCAT(UPDATE_RULE, DELETE_RULE) REGEXP 'CASCADE|SET'"
        ):
            if table in self._tables:
                yield Notice(
                    f"The binlog may lack what foreign keys change in {table} by cascades; --switch mends it."
                )

    def _unfit_tables(self) -> list[str]:
        versioned = self._server.ask(
            "SELECT TABLE_NAME FROM information_schema.TABLES"
            " WHERE TABLE_SCHEMA = DATABASE() AND TABLE_TYPE = 'SYSTEM VERSIONED'"
        )
        return [
            *(f"the binlog mixes {name} with its history: import it by a plan of its own" for (name,) in versioned
              if name in self._tables),
            *(f"{name} stores times in an old form: type in the source: ALTER TABLE {quoted(name)} FORCE"
              for name, fields in fields_of(self._server).items()
              if name in self._tables and any(one.declared.endswith(("5.3 */", "format */")) for one in fields)),
        ]  # fmt: skip

    def _visible_place(self) -> _Place:
        server = self._server
        if server.is_mariadb:
            server.ask("START TRANSACTION WITH CONSISTENT SNAPSHOT")
            found = dict(server.ask("SHOW STATUS LIKE 'Binlog\\_snapshot\\_%'"))
            server.ask("COMMIT")
            return _Place(found["Binlog_snapshot_file"], int(found["Binlog_snapshot_position"]))
        status = _status(server)
        # A lock is granted when the table's writers have committed. New ones wait behind it, but a second at most.
        server.ask("SET SESSION lock_wait_timeout = 1")
        try:
            for table in self._tables:
                server.ask(f"LOCK TABLES {quoted(table)} READ")
                server.ask("UNLOCK TABLES")
        except Refused as error:
            grant = f"type in the source: GRANT LOCK TABLES ON {quoted(server.address.database)}.* TO USER"
            raise (
                ImportProblem(f"can't follow: {_grant(server, grant)}") if error.number in _DENIED else error
            ) from None
        except SourceAway as away:
            raise SourceAway(
                f"{away}. The log begins once the open writes of {table} have committed"
            ) from None
        finally:
            server.close()
        return _Place(status[0], int(status[1]))

    def _await_prepared(self) -> None:
        """Wait for the XA transactions whose rows lie before the first position, so that the copy sees them."""
        deadline = time.monotonic() + limits.IMPORT_SILENCE_SECONDS_MAX
        try:
            waiting = set(self._server.ask_for_bytes("XA RECOVER"))
        except Refused:
            # MySQL 8 shows them only with XA_RECOVER_ADMIN. The switch mends what such a transaction changes.
            return
        while waiting:
            if time.monotonic() > deadline:
                raise SourceAway(
                    "the source has prepared XA transactions that don't end; XA RECOVER lists them"
                )
            time.sleep(limits.IMPORT_REACHED_S)
            waiting &= set(self._server.ask_for_bytes("XA RECOVER"))

    def _statements(self) -> Statements:
        folds_case = self._server.variables("lower_case_table_names")["lower_case_table_names"] != "0"
        return Statements(self._server.address.database, self._tables, folds_case=folds_case)

    def _fields(self) -> dict[str, list[Field]]:
        try:
            fields = msgspec.json.decode(self._columns_path.read_bytes(), type=dict[str, list[Field]])
        except OSError, msgspec.DecodeError:
            raise LogLost(f"{self._columns_path} is missing or damaged") from None
        if added := [name for name in self._tables if name not in fields]:
            raise LogLost(f"the plan didn't have {added[0]} when following began")
        if unplaced := [name for name in self._tables if not all(one.position for one in fields[name])]:
            for name, now in fields_of(self._server).items():
                if name in unplaced and now[-1].position != len(now):
                    raise LogLost(f"{self._columns_path} lacks the positions of the columns of {name}")
        return fields

    def _events(self, assembler: _Assembler) -> Iterator[Event]:
        place = assembler.place
        try:
            yield from events(self._server, place.file, place.offset, assembler.wants, self._folder)
        except Refused as error:
            if error.number == _UNREADABLE_BINLOG:
                raise LogLost(
                    f"the binlog from {place.file} on can't be read ({error}); if the source has removed it, raise"
                    " binlog_expire_logs_seconds"
                ) from None
            raise (
                ImportProblem(f"can't follow: {_grant(self._server)}") if error.number in _DENIED else error
            ) from None

    def _prepared(self, xid: str, start: _Place, statements: Statements) -> _Transaction:
        with closing(_Assembler(start, statements, self._folder)) as assembler:
            for event in self._events(assembler):
                if (other := assembler.take(event)) is not None:
                    other.close()
                if xid in assembler.prepared or event.kind in kinds.HEARTBEATS:
                    break
            if xid not in assembler.prepared:
                raise LogLost(f"the binlog no longer has the XA transaction {xid}")
            return assembler.prepared.pop(xid)

    def _changes_of(
        self, transaction: _Transaction, statements: Statements, fields: dict[str, list[Field]]
    ) -> Iterator[Change | Truncated]:
        with closing(transaction):
            table_map = b""
            for kind, body in transaction.records():
                if kind == _TRUNCATE:
                    yield Truncated(body.decode())
                elif kind == kinds.TABLE_MAP:
                    table_map = body
                else:
                    table = statements.followed(*table_of(table_map))
                    yield from self._reader_of(table, table_map, fields).changes(kind, body)

    def _reader_of(self, table: str, table_map: bytes, fields: dict[str, list[Field]]) -> RowReader:
        # The map's first bytes are a number that the table has only for a while.
        layout = table_map[8:]
        if layout not in self._readers:
            converts = [self._reader(table, field) for field in fields[table]]
            self._readers[layout] = RowReader(
                table,
                table_map,
                fields[table],
                converts,
                lambda field, place: self._label(table, field, place),
            )
        return self._readers[layout]

    def _label(self, table: str, field: Field, place: int) -> str:
        """Where the catalog's ? may stand for another character, a row that has the label tells."""
        if field not in self._labels:
            self._labels[field] = field.labels
        if place >= len(self._labels[field]):
            raise SchemaChanged(f"the binlog has more labels for {table}.{field.name} than the table had")
        label, key = self._labels[field][place], (table, field.name, place)
        if "?" in label and key not in self._exact:
            name = quoted(field.name)
            has_it = f"{name} + 0 = {place + 1}" if field.kind == "enum" else f"{name} & {1 << place}"
            for text, number in self._server.ask(
                f"SELECT CONVERT({name} USING utf8mb4), {name} + 0 FROM {quoted(table)} WHERE {has_it} LIMIT 1"
            ):
                before = (int(number) & (1 << place) - 1).bit_count()
                self._exact[key] = text if field.kind == "enum" else text.split(",")[before]
        return self._exact.get(key, label)
