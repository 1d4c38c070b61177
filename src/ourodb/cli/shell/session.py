"""Runs statements on a node: at the shell's consistency levels, page by page, with tracing if requested.

After a lost connection the next statement reconnects to the next node that responds, in the same keyspace. The
interrupted statement isn't retried, because it may have taken effect.
"""

from __future__ import annotations

import time
import uuid
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from ourodb.client.connection import Client, ClientError, paged
from ourodb.client.credentials import current as credentials
from ourodb.cql.types.identifiers import quote_identifier
from ourodb.cql.wire.client_messages import Response, Rows, SetKeyspace
from ourodb.cql.wire.codes import FLAG_TRACING, Consistency
from ourodb.cql.wire.requests import QueryParameters

PAGE_ROWS: Final = 1000

_TRACE_SECONDS_MAX: Final = 3.0
"""A trace is written after the answer."""


@dataclass
class Settings:
    """The settings that apply to every statement."""

    consistency: Consistency = Consistency.LOCAL_QUORUM
    serial_consistency: Consistency = Consistency.SERIAL
    is_traced: bool = False


_OWN: Final = Settings(consistency=Consistency.ONE)
"""The settings for the shell's own queries, whose tables are on every node or have few replicas."""


class Session:
    """The shell's connection.

    Attributes:
        address: of the node that it's connected to, or was last.
        keyspace: of names without one, "" before the first USE.
    """

    def __init__(self, addresses: Sequence[tuple[str, int]], keyspace: str, timeout_s: float) -> None:
        """Connect to the first that answers.

        Raises:
            ClientError: none does.
            RequestError: there is no such keyspace.
        """
        self.settings = Settings()
        self.address = addresses[0]
        self.keyspace = ""
        self._addresses = addresses
        self._timeout_s = timeout_s
        self._client: Client | None = None
        if keyspace:
            self.rows("USE " + quote_identifier(keyspace))
        else:
            self._connected()

    def pages(self, statement: str, settings: Settings | None = None) -> Iterator[Response]:
        """Run a statement, and yield its pages; each further page is requested only when needed.

        Args:
            settings: replace the session's settings.
        Raises:
            ClientError: the node went away; the statement may have taken effect.
            RequestError: the node refused it.
        """
        settings = settings or self.settings
        parameters = QueryParameters(settings.consistency, False, [], page_size=PAGE_ROWS)
        parameters.serial_consistency = settings.serial_consistency
        flags = FLAG_TRACING if settings.is_traced else 0
        return paged(lambda: self._execute(statement, parameters, flags), parameters)

    def _execute(self, statement: str, parameters: QueryParameters, flags: int) -> Response:
        client = self._connected()
        try:
            response = client.execute(statement, parameters, flags)
        except ClientError as error:
            self.disconnect()
            raise ClientError(f"{error}; the statement may have taken effect") from error
        except KeyboardInterrupt:
            self.disconnect()
            raise
        if isinstance(response.message, SetKeyspace):
            self.keyspace = response.message.keyspace
        return response

    def rows(self, statement: str) -> list[list[bytes | None]]:
        """All rows of a query of the shell's own; raises as ``pages``."""
        answers = [page.message for page in self.pages(statement, _OWN)]
        return [row for answer in answers if isinstance(answer, Rows) for row in answer.rows]

    def trace(self, tracing_id: bytes) -> Rows:
        """Fetch a statement's trace events. Raises as ``pages``."""
        session = uuid.UUID(bytes=tracing_id)
        end = time.monotonic() + _TRACE_SECONDS_MAX
        while time.monotonic() < end:
            found = self.rows(f"SELECT duration FROM system_traces.sessions WHERE session_id = {session}")
            if found and found[0][0] is not None:
                break
            time.sleep(0.02)
        events = (
            f"SELECT activity, source, source_elapsed FROM system_traces.events WHERE session_id = {session}"
        )
        answer = next(self.pages(events, _OWN)).message
        assert isinstance(answer, Rows)
        return answer

    def disconnect(self) -> None:
        """Let the connection go; the next statement makes a new one."""
        if self._client is not None:
            self._client.close()
            self._client = None

    def _connected(self) -> Client:
        if self._client is not None:
            return self._client
        failures = []
        for address in self._addresses:
            if credentials.is_stopped(address):
                continue
            try:
                client = Client(
                    address,
                    timeout_s=self._timeout_s,
                    credentials=(credentials.user, credentials.password),
                    driver_name="ouro shell",
                    trust=credentials.trust_at(address),
                )
                if self.keyspace:
                    client.query("USE " + quote_identifier(self.keyspace))
            except ClientError as error:
                failures.append(str(error))
                continue
            self._client, self.address = client, address
            return client
        raise ClientError(failures[0] if failures else f"no node in {credentials.folder} runs")
