"""A read at a serial level: a Paxos round with an empty proposal, which settles all earlier proposals."""

from __future__ import annotations

from collections.abc import Callable

from ourodb.errors import RequestError
from ourodb.replication.replica.reads import SlicesCommand
from ourodb.replication.ring.paxos.context import PaxosContext
from ourodb.replication.ring.paxos.proposer import Decision, Proposer
from ourodb.replication.routes import Route
from ourodb.storage.read.chunk import Chunk


class SerialFetch:
    """Fetches one chunk at a serial level. It has the attributes of ``Fetch``."""

    __slots__ = ("chunk", "error", "is_done", "wake")

    def __init__(
        self, context: PaxosContext, route: Route, command: SlicesCommand, serial_level: int
    ) -> None:
        """Start the round.

        Raises:
            Unavailable: too few replicas are up.
            Overloaded: too many statements wait for this partition.
        """
        self.chunk: Chunk | None = None
        self.error: RequestError | None = None
        self.is_done = False
        self.wake: Callable[[], None] | None = None
        Proposer(
            context,
            route,
            command,
            lambda chunk, timestamp: Decision(None, chunk),
            self._ended,
            serial_level=serial_level,
            level=serial_level,
            is_read=True,
        ).start()

    def _ended(self, result: object, error: RequestError | None) -> None:
        self.is_done = True
        self.error = error
        if error is None:
            assert isinstance(result, Chunk)
            self.chunk = result
        wake, self.wake = self.wake, None
        if wake is not None:
            # The callback refers to this object; clearing it avoids a reference cycle.
            wake()
