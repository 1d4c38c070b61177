"""A connection to PostgreSQL that gives values as the server's own bytes, and its errors as an import's problems.

The server converts no text for this connection, so one bad byte fails one row and not the query. The settings fix how
values are printed, whatever the role or the database has set: queries and the replication stream print them alike.

``Charset`` reads a database's encoding by the server's own tables: Python's differ from them, and lack characters. The
server converts each distinct character once. If it converted whole results, one character without a counterpart would
fail a query, and stop the log for good.

Source: PostgreSQL's src/common/wchar.c, for the lengths of characters.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from functools import cache, cached_property
from typing import IO, Any, Final

import psycopg2
import psycopg2.extensions

from ourodb.base import limits
from ourodb.connectors.addresses import Address
from ourodb.connectors.problems import ImportProblem, SourceAway

VERSION_MIN: Final = 12

_PARAMETERS: Final = {
    "application_name": "ouro import",
    "connect_timeout": "10",
    # The kernel notices within a minute that a server's machine is gone.
    "keepalives_idle": "20",
    "keepalives_interval": "10",
    "keepalives_count": "3",
    "tcp_user_timeout": "60000",
}
_SETTINGS: Final = """
    SET DateStyle = 'ISO, YMD'; SET IntervalStyle = postgres; SET TimeZone = UTC; SET extra_float_digits = 3;
    SET bytea_output = hex; SET standard_conforming_strings = on; SET array_nulls = on; SET search_path = public;
    SET statement_timeout = 0; SET lock_timeout = 0; SET idle_in_transaction_session_timeout = 0;
    SET default_transaction_isolation = 'read committed'; SET synchronous_commit = local;
    SET row_security = off; SET jit = off; SET default_transaction_read_only = off;
    SELECT set_config(name, '0', false) FROM pg_settings WHERE name IN ('transaction_timeout', 'idle_session_timeout')
"""
"""With ``row_security`` off, a query fails if a policy could hide rows from it."""

_COPY_BYTES: Final = 2**16
_TEXT_TYPES: Final = (18, 19, 25, 1043)
"""Of the catalogs: "char", name, text, varchar."""
_PASSING: Final = ("08", "40", "53", "57", "55006", "25P03")
"""SQLSTATEs: a lost connection, a conflict with recovery, a lack of resources, a shutdown, a slot still in use,
a transaction that was idle for too long."""
_REFUSALS: Final = (
    (
        "password",
        (
            "check the user and its password, which .pgpass can give, or for a source OURO_SOURCE_PASSWORD or"
            " --source-password @FILE"
        ),
    ),
    ("pg_hba.conf", "let the server's pg_hba.conf admit this user from this machine"),
    ("walsender|WAL sender process", "following needs ALTER ROLE ... REPLICATION for this user"),
    ("does not exist|invalid|authentication|permission denied|not permitted", "check the address"),
    ("certificate|SSL was required", "check sslmode and sslrootcert in the address"),
)
"""libpq gives no SQLSTATE for a connection that fails; these words tell a refusal from an absence."""


class StatementFailed(ImportProblem):
    """The server has refused a statement, with this SQLSTATE and for this reason."""

    code = reason = ""


class Locked(StatementFailed):
    """A statement has waited for a lock as long as it was allowed to."""


def identifier(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


def selected(names: Iterable[str]) -> str:
    """Columns for a SELECT. They lose their names, which psycopg2 would read as ASCII."""
    return ", ".join(f'{identifier(name)} AS "?"' for name in names)


class Session:
    """It connects when it is first used, and again after an error.

    Each connection begins with the statements ``settings``. ``overrides`` are parameters of libpq.
    """

    def __init__(self, address: Address, factory: Any = None, settings: str = "", **overrides: str) -> None:
        self._overrides = overrides
        self._settings = settings
        self.address = address
        self._factory = factory
        self._connection: Any = None
        self._charset: Charset | None = None

    @property
    def parameters(self) -> dict[str, Any]:
        """For libpq, with the password."""
        address = self.address
        given = {"host": address.host, "port": address.port, "user": address.user, "dbname": address.database}
        given = {name: value for name, value in {**given, "password": address.password}.items() if value}
        return {**_PARAMETERS, **address.parameters, **given, **self._overrides}

    def connect(self, encoding: str) -> Any:
        """Open a further connection, which commits each statement."""
        connection = self._open(encoding)
        with self.guarded():
            if self._factory is None and self._is_pooled(connection, encoding):
                connection.close()
                raise ImportProblem(
                    f"{self.address.text} is a pooler that shares sessions between clients, so this command's"
                    " settings would reach the application. Use the host and port of PostgreSQL itself"
                )
            connection.cursor().execute(f"{_SETTINGS}; {self._settings}")
        return connection

    def _is_pooled(self, connection: Any, encoding: str) -> bool:
        """Whether other clients get this connection's backend between its transactions, as PgBouncer's may.

        A proxy makes up the process id of the handshake. That is harmless if each client keeps a backend of its own.
        The turns are uneven, so that a pool which rotates its backends shows too.
        """
        own = _backend_pid(connection)
        if own == connection.get_backend_pid():
            return False
        with closing(self._open(encoding)) as other:
            return any(
                _backend_pid(other) == own or {_backend_pid(connection), _backend_pid(connection)} != {own}
                for _ in range(limits.IMPORT_POOLER_PROBES)
            )

    def _open(self, encoding: str) -> Any:
        address = self.address
        try:
            connection = psycopg2.connect(
                **{**self.parameters, "client_encoding": encoding},
                connection_factory=self._factory,
            )
        except psycopg2.Error as error:
            reason = reason_of(error).rstrip(".")
            for words, advice in _REFUSALS:
                if re.search(words, reason):
                    raise ImportProblem(
                        f"{address.text} refuses the connection: {reason}; {advice}"
                    ) from None
            raise SourceAway(f"can't reach {address.text}: {reason}") from None
        if connection.server_version < VERSION_MIN * 10_000:
            connection.close()
            raise ImportProblem(
                f"an import needs PostgreSQL {VERSION_MIN} or newer; export the tables to CSV"
            )
        if self._factory is None:
            connection.autocommit = True
        return connection

    @property
    def connection(self) -> Any:
        if self._connection is None:
            self._connection = self.connect("SQL_ASCII")
        return self._connection

    @property
    def encoding(self) -> str:
        """The database's, as PostgreSQL calls it."""
        return str(self.connection.get_parameter_status("server_encoding"))

    @cached_property
    def is_ourodb(self) -> bool:
        """Whether the server is one of an OuroDB cluster's. Each has its own counters and local transaction ids."""
        return bool(self.rows("SELECT WHERE current_setting('ourodb.server_number', true) IS NOT NULL"))

    @property
    def charset(self) -> Charset:
        if self._charset is None:
            if self.encoding == "MULE_INTERNAL":
                raise ImportProblem("the encoding MULE_INTERNAL can't be read; convert the database to UTF8")
            self._charset = Charset(self.encoding, self._convert)
        return self._charset

    def _convert(self, character: bytes, source: str, target: str) -> bytes | None:
        """A savepoint keeps a failure from ending the transaction of an open cursor."""
        with self.guarded(), self.connection.cursor() as cursor:
            is_inside = (
                self.connection.get_transaction_status() != psycopg2.extensions.TRANSACTION_STATUS_IDLE
            )
            query = f"SELECT convert(decode('{character.hex()}', 'hex'), '{source}', '{target}')"
            try:
                cursor.execute(f"SAVEPOINT conversion; {query}" if is_inside else query)
                converted = bytes(cursor.fetchone()[0])
            except psycopg2.DataError:
                converted = None
            if is_inside:
                cursor.execute("ROLLBACK TO conversion; RELEASE conversion")
            return converted

    def raw(self, statement: str | bytes, types: Collection[int] = ()) -> list[tuple[Any, ...]]:
        """Run a statement. Its texts, and its values of these types, come as the bytes that the server prints."""
        with self.guarded(), self.connection.cursor() as cursor:
            cursor.string_types = dict.fromkeys((*_TEXT_TYPES, *types), psycopg2.extensions.BYTES)
            cursor.execute(self.charset.encode(statement) if isinstance(statement, str) else statement)
            return list(cursor.fetchall()) if cursor.description is not None else []

    def rows(self, statement: str, types: Collection[int] = ()) -> list[tuple[Any, ...]]:
        """As ``raw``, with strings that give the same bytes again in a statement."""
        return [
            tuple(self.charset.decode(one) if isinstance(one, bytes) else one for one in row)
            for row in self.raw(statement, types)
        ]

    def value(self, statement: str) -> Any:
        """The first value of a query; None if it has no row."""
        rows = self.rows(statement)
        return rows[0][0] if rows else None

    def change(self, statement: bytes) -> int:
        """Run a statement, and return how many rows it has changed."""
        with self.guarded(), self.connection.cursor() as cursor:
            cursor.execute(statement)
            return int(cursor.rowcount)

    def warnings_of(self, statement: str) -> list[str]:
        """Run a statement, and return the first line of each notice."""
        notices = self.connection.notices
        notices.clear()
        self.raw(statement)
        return [one.partition(":")[2].strip().partition("\n")[0] for one in notices]

    def copy(self, statement: str, file: IO[bytes]) -> int:
        """Run a COPY from or to the file, and return its number of rows."""
        with self.guarded(), self.connection.cursor() as cursor:
            cursor.copy_expert(self.charset.encode(statement), file, _COPY_BYTES)
            return int(cursor.rowcount)

    def wait_for(self, statement: str) -> Any:
        """As ``value``, for a statement that may wait long: libpq itself doesn't let Ctrl-C through."""
        connection = self.connection
        with ThreadPoolExecutor(1) as pool:
            try:
                return pool.submit(self.value, statement).result()
            except KeyboardInterrupt:
                connection.cancel()
                raise

    @contextmanager
    def guarded(self) -> Iterator[None]:
        """Raise the driver's errors as problems."""
        try:
            yield
        except UnicodeEncodeError as error:
            name = error.object[error.start : error.end]
            raise ImportProblem(f"the plan names {name!r}, which the source's encoding lacks") from None
        except psycopg2.Error as error:
            self.close()
            reason = reason_of(error).rstrip(".")
            if error.pgcode is None or error.pgcode.startswith(_PASSING):
                raise SourceAway(f"{self.address.text}: {reason}") from None
            kind = Locked if error.pgcode == "55P03" else StatementFailed
            failure = kind(f"{self.address.text}: {reason}{_advice(error)}")
            failure.code, failure.reason = error.pgcode, reason
            raise failure from None

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()
            self._connection = None


def _backend_pid(connection: Any) -> int:
    with connection.cursor() as cursor:
        cursor.execute("SELECT pg_catalog.pg_backend_pid()")
        return int(cursor.fetchone()[0])


def reason_of(error: psycopg2.Error) -> str:
    """On one line."""
    return " ".join((error.diag.message_primary or str(error)).split())


def _advice(error: Any) -> str:
    if error.diag.source_function == "check_enable_rls":
        return "; a policy may hide rows from this user: import as a superuser, or as a role with BYPASSRLS"
    if error.pgcode == "42501":
        return "; GRANT this user that right, or leave the table out of the plan"
    return ""


Convert = Callable[[bytes, str, str], bytes | None]
"""From one encoding to another; None if that lacks the character."""

_UTF8: Final = "UTF8"
_JAPANESE: Final = r"\x8f..|[\x80-\xff]."
_CHARACTERS: Final = {
    "EUC_JP": _JAPANESE,
    "EUC_JIS_2004": _JAPANESE,
    "EUC_TW": r"\x8e...|[\x80-\xff].",
    "EUC_CN": r"[\x80-\xff].",
    "EUC_KR": r"[\x80-\xff].",
}
"""Those beyond ASCII. A database's other encodings have one byte for each."""


class Charset:
    """SQL_ASCII takes any bytes, and is read as UTF-8."""

    def __init__(self, name: str, convert: Convert) -> None:
        self._name = name
        self._is_utf8 = name in (_UTF8, "SQL_ASCII")
        self._convert = cache(convert)
        self._characters = re.compile("({})".format(_CHARACTERS.get(name, r"[\x80-\xff]")))
        self._known = cache(self._character)

    def text(self, printed: bytes) -> str | bytes:
        """A value as the server's clients read it; it stays bytes if they can't."""
        if self._is_utf8 or printed.isascii():
            try:
                return printed.decode()
            except UnicodeDecodeError:
                return printed
        pieces = self._characters.split(printed.decode("latin-1"))
        pieces[1::2] = characters = list(map(self._known, pieces[1::2]))
        return "".join(pieces) if all(characters) else printed

    def decode(self, printed: bytes) -> str:
        """A name or a key, from which ``encode`` gives the same bytes again."""
        if self._is_utf8:
            return printed.decode(errors="surrogateescape")
        return self._characters.sub(self._reversible, printed.decode("latin-1"))

    def encode(self, text: str) -> bytes:
        """Raises UnicodeEncodeError."""
        if self._is_utf8 or text.isascii():
            return text.encode(errors="surrogateescape")
        # The stored bounds of a part may have a character that only Python's table gives.
        codec = psycopg2.extensions.encodings.get(self._name, "ascii")
        return b"".join(self._bytes(one) or one.encode(codec) for one in text)

    def _character(self, stored: str) -> str:
        return (self._convert(stored.encode("latin-1"), self._name, _UTF8) or b"").decode()

    def _bytes(self, character: str) -> bytes | None:
        plain = character.encode(errors="surrogateescape")
        return plain if len(plain) == 1 else self._convert(plain, _UTF8, self._name)

    def _reversible(self, found: re.Match[str]) -> str:
        stored, character = found[0].encode("latin-1"), self._known(found[0])
        if len(character) == 1 and self._bytes(character) == stored:
            return character
        return stored.decode("ascii", "surrogateescape")
