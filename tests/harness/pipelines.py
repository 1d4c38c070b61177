"""A connection to a node on virtual time that sends many requests in one piece, and what bundles they took."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import pairwise
from random import Random
from typing import Any

import pytest
from tests.harness.messages import encode_batch
from tests.harness.virtual_ring import TIMEOUT_S, Ring

from ourodb.cluster.gossip.features import NEWEST
from ourodb.cql.wire.client import ClientConnection
from ourodb.cql.wire.client_messages import (
    Prepared,
    Rows,
    decode_response,
    encode_execute,
    encode_prepare,
    encode_query,
)
from ourodb.cql.wire.codes import BATCH, BATCH_LOGGED, EXECUTE, PREPARE, QUERY, Consistency
from ourodb.cql.wire.requests import BatchRequest, BatchStatement, QueryParameters
from ourodb.query.session.bundles import Bundle, Bundles
from ourodb.sim.stream import ClientEnd


def encoded(values: Iterable[Any]) -> list[Any]:
    """Values as on the wire; a number is an int."""
    return [value.to_bytes(4, "big", signed=True) if isinstance(value, int) else value for value in values]


def settled_ring(nodes: int, seed: int = 1) -> Ring:
    """A ring whose nodes have all applied the newest feature level."""
    ring = Ring(nodes, seed=seed)
    logs = [ring.node(index).metadata for index in range(nodes)]
    assert ring.world.run_until(lambda: all(each.view.feature_level == NEWEST for each in logs), TIMEOUT_S)
    return ring


class Pipeline:
    """Collects requests until ``send``. Each has a stream of its own, which no later one takes.

    Attributes:
        responses: (opcode, header flags, body) by stream.
        session: the node's end.
    """

    def __init__(self, ring: Ring, index: int = 0, version: int = 4, compression: str = "") -> None:
        self.version = version
        self.responses: dict[int, tuple[int, int, bytes]] = {}
        self.prepared: dict[str, Prepared] = {}
        self._world = world = ring.world
        self._protocol = ClientConnection(version, compression)
        self._unsent = b""
        self._streams = 1
        machine = ring.machines[index]
        self._end = ClientEnd(
            world.network, world.new_place(), machine, lambda: None, self._on_bytes, lambda: None
        )
        assert world.run_until(lambda: self._end.is_open, TIMEOUT_S)
        self.session = self._end._server._session
        self._protocol.start(0)
        self.send()
        self.wait()

    def _on_bytes(self, data: bytes) -> None:
        for stream, opcode, flags, body, _ in self._protocol.receive(data):
            assert stream not in self.responses, "a second response"
            self.responses[stream] = opcode, flags, body

    def add(self, opcode: int, body: bytes) -> int:
        """Add a request, and return its stream."""
        self._protocol.send(self._streams, opcode, body)
        self._streams += 1
        return self._streams - 1

    def prepare(self, *texts: str) -> None:
        streams = [self.add(PREPARE, encode_prepare(self.version, text)) for text in texts]
        self.send()
        for text, prepared in zip(texts, self.results(streams), strict=True):
            assert isinstance(prepared, Prepared), (text, prepared)
            self.prepared[text] = prepared

    def execute(
        self, text: str, values: Sequence[Any], level: int, skips_metadata: bool = True, **parameters: Any
    ) -> int:
        prepared = self.prepared[text]
        said = QueryParameters(level, skips_metadata, encoded(values), **parameters)
        body = encode_execute(self.version, prepared.statement_id, prepared.result_metadata_id, said)
        return self.add(EXECUTE, body)

    def query(self, text: str, values: Sequence[Any], level: int, **parameters: Any) -> int:
        said = QueryParameters(level, False, encoded(values), **parameters)
        return self.add(QUERY, encode_query(self.version, text, said))

    def batch(
        self,
        statements: Iterable[tuple[str, Sequence[Any]]],
        level: int,
        kind: int = BATCH_LOGGED,
        **parameters: Any,
    ) -> int:
        """Add a BATCH of prepared statements, each with its values."""
        prepared = [
            BatchStatement(None, self.prepared[text].statement_id, encoded(values))
            for text, values in statements
        ]
        said = QueryParameters(level, False, [], **parameters)
        return self.add(BATCH, encode_batch(self.version, BatchRequest(kind, prepared, said)))

    def end_segment(self) -> None:
        self._unsent += self._protocol.take_outgoing()

    def send(self, cuts: Random | None = None) -> None:
        """Send all that was added: in one piece, or cut at a few random places."""
        self.end_segment()
        data, self._unsent = self._unsent, b""
        places = [] if cuts is None else [cuts.randrange(len(data)) for _ in range(cuts.randrange(4))]
        for start, end in pairwise(sorted({0, *places, len(data)})):
            self._end.send(data[start:end])

    def start(self, text: str, rows: Iterable[Sequence[Any]], level: int = Consistency.QUORUM) -> list[int]:
        """Send a statement once with each row of values, in one piece. Returns the streams."""
        if text not in self.prepared:
            self.prepare(text)
        streams = [self.execute(text, values, level) for values in rows]
        self.send()
        return streams

    def run(self, text: str, rows: Iterable[Sequence[Any]], level: int = Consistency.QUORUM) -> list[Any]:
        return self.results(self.start(text, rows, level))

    def wait(self) -> None:
        """Let time pass until all requests are answered; the session must then count none as in flight."""
        assert self._world.run_until(lambda: len(self.responses) == self._streams, TIMEOUT_S)
        assert (self.session.in_flight, self.session.unanswered) == (0, 0)

    def results(self, streams: Sequence[int]) -> list[Any]:
        """Wait for all responses, and return these: None for a write, the rows of a read, or an error."""
        self.wait()
        found = [decode_response(self.version, *self.responses[stream]).message for stream in streams]
        return [each.rows if isinstance(each, Rows) else each for each in found]


class Bundled:
    """Watches all nodes' bundles.

    Attributes:
        sizes: for each (session, stream) that started in a bundle and wasn't declined, the size of that bundle.
    """

    def __init__(self, patch: pytest.MonkeyPatch) -> None:
        self.sizes: dict[tuple[object, int], int] = {}
        parts, decline = Bundles._parts, Bundle.decline

        def divided(bundles: Bundles, *arguments: Any) -> Any:
            found = parts(bundles, *arguments)
            for _, part in found:
                self.sizes |= {(part.session, request[0]): len(part.requests) for request in part.requests}
            return found

        def declined(bundle: Bundle, requests: list[Any]) -> None:
            for request in requests:
                self.sizes.pop((bundle.session, request[0]), None)
            decline(bundle, requests)

        patch.setattr(Bundles, "_parts", divided)
        patch.setattr(Bundle, "decline", declined)

    def of(self, pipeline: Pipeline, streams: Iterable[int]) -> list[int]:
        """The size of each request's bundle; 0 for the ordinary way."""
        return [self.sizes.get((pipeline.session, stream), 0) for stream in streams]
