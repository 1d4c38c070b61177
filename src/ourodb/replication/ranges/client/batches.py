"""Batches the requests of one loop pass by range; reads and writes have separate batches.

Under load a message costs both nodes more than a write or a read does.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Generic, TypeVar

from ourodb.replication.peers import Witness, shared, witnessing
from ourodb.replication.ranges.client.requests import RangeClient
from ourodb.replication.ranges.routes import RangeRoute

T = TypeVar("T")


class Batcher(Generic[T]):
    """Collects one node's requests of one kind."""

    def __init__(self, client: RangeClient) -> None:
        self._client = client
        self._waiting: dict[RangeRoute, list[T]] = {}
        self._witnesses: dict[RangeRoute, list[Witness]] = {}

    def add(self, route: RangeRoute, wanted: T) -> None:
        """Queue a request, to be sent at the end of this loop pass."""
        waiting = self._waiting
        if not waiting:
            self._client.when_gathered(self._send_all)
        of_route = waiting.get(route)
        if of_route is None:
            waiting[route] = [wanted]
        else:
            of_route.append(wanted)
        witness = self._client.peers.witness
        if witness is not None and witness.follows and witness not in self._witnesses.get(route, ()):
            self._witnesses.setdefault(route, []).append(witness)

    def _send_all(self) -> None:
        waiting, self._waiting = self._waiting, {}
        witnesses, self._witnesses = self._witnesses, {}
        for route, wanted in waiting.items():
            if route in witnesses:
                of_route = witnesses[route]
                with witnessing(self._client.peers, of_route[0] if len(wanted) == 1 else shared(of_route)):
                    self._send(route, wanted)
            else:
                self._send(route, wanted)

    def _send(self, route: RangeRoute, wanted: Sequence[T]) -> None:
        """Send one range's requests, in as many messages as they need."""
        raise NotImplementedError
