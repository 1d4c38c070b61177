"""Asks a cluster one thing at a time, at QUORUM, and asks another node if one fails.

Every statement that is sent here can be repeated: reads, changes of the schema, TRUNCATE. Writes go through ``writer``.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from ipaddress import ip_address
from typing import Any, Final, NamedTuple, TypeVar

from ourodb.base import limits
from ourodb.base.trust import NO_TLS, Trust
from ourodb.cli.bench.options import BenchError, LoginRefused, LoginWanted
from ourodb.client.connection import Client
from ourodb.client.routing import STARTUP
from ourodb.connectors.problems import ImportProblem
from ourodb.cql.types.identifiers import quote_identifier
from ourodb.cql.wire import codes
from ourodb.cql.wire.client_messages import decode_response, encode_execute, encode_query, read_specs
from ourodb.cql.wire.columns import ColumnSpec
from ourodb.cql.wire.envelopes import Envelope
from ourodb.cql.wire.primitives import Reader
from ourodb.cql.wire.requests import QueryParameters
from ourodb.errors import (
    ConfigurationException,
    CqlSyntaxError,
    InvalidRequest,
    ProtocolError,
    RequestError,
    Unauthorized,
)

T = TypeVar("T")
Host = tuple[str, int]

VERSION: Final = 4
"""Of the protocol. It has no checksums to compute, and every server since Cassandra 2.2 speaks it."""

REFUSALS: Final = (InvalidRequest, CqlSyntaxError, Unauthorized, ConfigurationException, ProtocolError)
"""Errors that another try won't change."""

_HANDSHAKE_SECONDS: Final = 5
_PAGE_ROWS_MIN: Final = 8
_PAGE_ROWS_MAX: Final = 5_000


@dataclass(frozen=True)
class Access:
    """How to reach a cluster."""

    hosts: tuple[Host, ...]
    user: str = ""
    password: str = field(default="", repr=False)
    trust: Trust = NO_TLS


class Refused(ImportProblem):
    """The cluster refuses a statement."""

    def __init__(self, text: str, error: RequestError | None = None) -> None:
        super().__init__(text)
        self.error = error


class Page(NamedTuple):
    """Rows as they are on the wire, from ``start`` in ``body`` to its end."""

    body: bytes
    start: int
    rows: int
    width: int
    specs: tuple[ColumnSpec, ...] = ()
    is_in_columns: bool = False
    """Only on a link that has asked for ``codes.IN_COLUMNS``."""

    def cells(self) -> list[list[bytes | None]]:
        reader = Reader(self.body[self.start :])
        return [[reader.nullable_bytes() for _ in range(self.width)] for _ in range(self.rows)]


class Link(Client):
    """A connection to one node."""

    def __init__(
        self, access: Access, host: Host, name: str = "OuroDB import", startup: Mapping[str, str] = STARTUP
    ) -> None:
        """Raises as ``Client``."""
        login = (access.user, access.password)
        super().__init__(host, VERSION, "", login, _HANDSHAKE_SECONDS, name, startup, trust=access.trust)
        self.socket.settimeout(limits.IMPORT_SILENCE_SECONDS_MAX)

    def page(self, statement: str, parameters: QueryParameters) -> tuple[Page, bytes | None]:
        """Return one page without decoding its rows, and where the next one begins. Raises as ``query``."""
        self.wire.send(0, codes.QUERY, encode_query(VERSION, statement, parameters))
        answers: list[Envelope] = []
        while not answers:
            answers = [one for one in self._receive() if one[0] == 0]
        _, opcode, flags, body, _ = answers[0]
        if opcode == codes.ERROR:
            raise decode_response(VERSION, opcode, flags, body).message
        reader = Reader(body)
        if flags & codes.FLAG_WARNING:
            reader.string_list(0xFFFF)
        if flags & codes.FLAG_CUSTOM_PAYLOAD:
            reader.bytes_map(0xFFFF)
        if reader.int32() != codes.RESULT_ROWS:
            return Page(b"", 0, 0, 0), None
        shape, width = reader.int32(), reader.int32()
        state = reader.nullable_bytes() if shape & codes.ROWS_MORE_PAGES else None
        specs = () if shape & codes.ROWS_NO_METADATA else read_specs(reader, shape, width)
        rows = reader.int32()
        return Page(body, reader.offset, rows, width, specs, bool(shape & codes.ROWS_IN_COLUMNS)), state

    def first_rows(self, statement: str, each: Sequence[QueryParameters]) -> list[list[bytes | None] | None]:
        """Run a SELECT with each of the parameters, all at once. Raises as ``query``."""
        prepared = self.prepare(statement).statement_id
        for stream, parameters in enumerate(each):
            self.wire.send(stream, codes.EXECUTE, encode_execute(VERSION, prepared, b"", parameters))
        answers: dict[int, Any] = {}
        while len(answers) < len(each):
            for stream, opcode, flags, body, _ in self._receive():
                answers[stream] = decode_response(VERSION, opcode, flags, body).message
        for answer in answers.values():
            if isinstance(answer, RequestError):
                raise answer
        return [next(iter(answers[stream].rows), None) for stream in range(len(each))]


class Cluster:
    """Attributes:
    hosts: those of the access, and after ``members`` all.
    """

    def __init__(
        self,
        access: Access,
        tell: Callable[[str], None] = lambda _: None,
        *,
        name: str = "the cluster",
        level: int = codes.Consistency.QUORUM,
    ) -> None:
        """Args:
        tell: learns why a request waits.
        name: for messages.
        """
        self.access = access
        self.hosts = list(access.hosts)
        self.tell = tell
        self._name = name
        self._level = level
        self._link: Link | None = None

    def connect(self, login: str, address: str) -> None:
        """Connect at once. Raises ImportProblem: at the start, a cluster that is away has a wrong address.

        Args:
            login, address: tell the operator how to give them.
        """
        failures = []
        for host in self.hosts:
            try:
                self._link = self.open_link(host)
                return
            except LoginWanted as error:
                raise Refused(f"{error}; {login}") from None
            except LoginRefused as error:
                raise Refused(f"{error}; check the user and its password") from None
            except BenchError as error:
                failures.append(str(error))
        raise ImportProblem(f"{self._name} can't be reached: {failures[0]}; {address}")

    def open_link(self, host: Host) -> Link:
        return Link(self.access, host)

    def members(self) -> dict[bytes, Host]:
        """Return the addresses of all nodes by their ids, and use all of them from now on."""

        def ask(link: Link) -> dict[bytes, Host]:
            found = {own or b"": link.address for (own,) in link.query("SELECT host_id FROM system.local")}
            for node, host, port in link.query(
                "SELECT host_id, native_address, native_port FROM system.peers_v2"
            ):
                if node and host and port:
                    found[node] = (str(ip_address(host)), int.from_bytes(port, "big"))
            return found

        members = self.attempt(ask, "read its system tables")
        self.hosts = list(dict.fromkeys([*self.hosts, *members.values()]))
        return members

    def rows(self, statement: str, values: Sequence[bytes | None] = ()) -> Iterator[list[bytes | None]]:
        """Give the cells of all rows. Raises as ``attempt``."""
        for page in self.pages(statement, values):
            yield from page.cells()

    def first_rows(
        self, statement: str, keys: Sequence[list[bytes | None]]
    ) -> Iterator[list[bytes | None] | None]:
        """Give the first row that a SELECT finds for each of the keys, or None. Raises as ``attempt``."""
        for start in range(0, len(keys), limits.IMPORT_LOOKUPS_MAX):
            some = keys[start : start + limits.IMPORT_LOOKUPS_MAX]
            each = [QueryParameters(self._level, False, list(key)) for key in some]
            yield from self.attempt(partial(Link.first_rows, statement=statement, each=each), statement)

    def texts(self, statement: str, *values: str) -> list[list[str]]:
        """Run a statement whose values and results are text."""
        rows = self.rows(statement, [value.encode() for value in values])
        return [[(cell or b"").decode() for cell in row] for row in rows]

    def execute(self, statement: str) -> None:
        """Run a statement without a result."""
        self.texts(statement)

    def pages(
        self, statement: str, values: Sequence[bytes | None] = (), *, skips_metadata: bool = False
    ) -> Iterator[Page]:
        """Give pages of about IMPORT_BATCH_BYTES_MAX; Cassandra doesn't bound a page's bytes by itself.

        Args:
            skips_metadata: only the first page has ``specs``.
        """
        parameters = QueryParameters(self._level, False, list(values), page_size=_PAGE_ROWS_MIN)
        while True:
            page, parameters.paging_state = self.attempt(
                lambda link: link.page(statement, parameters), statement
            )
            yield page
            if parameters.paging_state is None:
                return
            parameters.skip_metadata = skips_metadata
            fitting = limits.IMPORT_BATCH_BYTES_MAX * max(page.rows, 1) // len(page.body)
            parameters.page_size = max(1, min(fitting, 16 * parameters.page_size, _PAGE_ROWS_MAX))

    def prepare(self, statement: str) -> bytes:
        """Return the statement's id, which is the same on all nodes."""
        return self.attempt(lambda link: link.prepare(statement).statement_id, statement)

    def attempt(self, ask: Callable[[Link], T], what: str) -> T:
        """Raises:
        Refused: the statement is wrong, or forbidden.
        ImportProblem: no node has served it for IMPORT_PATIENCE_SECONDS.
        """
        since_s = time.monotonic()
        tries = 0
        while True:
            try:
                self._link = self._link or self.open_link(self.hosts[0])
                return ask(self._link)
            except REFUSALS as error:
                raise Refused(f"{self._name} refuses {what:.300}: {error.message}", error) from None
            except (BenchError, RequestError) as error:
                self.close()
                self.hosts.append(self.hosts.pop(0))
                tries += 1
                if tries >= len(self.hosts):
                    self.wait(since_s, str(error))
                    time.sleep(min(0.1 * tries, 1.0))

    def wait(self, since_s: float, cause: str) -> None:
        """Tell why nothing goes on; raise ImportProblem if that has lasted too long."""
        if time.monotonic() - since_s > limits.IMPORT_PATIENCE_SECONDS:
            raise ImportProblem(
                f"{self._name} has served no request for {limits.IMPORT_PATIENCE_SECONDS // 60} minutes: {cause}."
                " Once it is well, run the same command again, and it goes on"
            )
        self.tell(f"waiting for {self._name}: {cause}")

    def close(self) -> None:
        if self._link is not None:
            self._link.close()
            self._link = None


def qualified(keyspace: str, name: str) -> str:
    return f"{quote_identifier(keyspace)}.{quote_identifier(name)}"


def listed(names: Sequence[str], form: str = "{}", between: str = ", ") -> str:
    """Quote the names, put each into ``form``, and join them."""
    return between.join(form.format(quote_identifier(name)) for name in names)
