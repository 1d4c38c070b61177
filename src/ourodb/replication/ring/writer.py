"""What the ring's background work needs of the coordinator above it, to write rows to their present replicas."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Protocol, TypeVar

from ourodb.base.time_slices import SlicedWork, finish
from ourodb.cluster.metadata.view import ClusterView
from ourodb.errors import RequestError
from ourodb.replication.peers import Peers
from ourodb.replication.replica.writes import OnWritten
from ourodb.replication.ring.write import Over, WriteContext
from ourodb.storage.records.mutation import Mutation

T = TypeVar("T")


class Writer(Protocol):
    """``query.coordinator.coordinator.Coordinator`` is the one there is."""

    peers: Peers
    writing: WriteContext

    @property
    def cluster(self) -> ClusterView:
        """The view that routes are taken from."""

    def write(self, keyspace: str, mutation: Mutation, level: int, now_s: int, done: OnWritten) -> None:
        """Write one partition at a consistency level."""

    def hand_on(self, mutation: Mutation, written_at_us: int, over: Over) -> None:
        """Write an old mutation to the present replicas of its partition."""


def write_each(
    mutations: Iterable[Mutation], write: Callable[[Mutation, OnWritten], None], done: OnWritten
) -> None:
    """Start all writes, and call ``done`` when all have ended, with the first error; ``write`` may raise one."""
    finish(writing_each(mutations, write, done))


def writing_each(
    parts: Iterable[T], write: Callable[[T, OnWritten], None], done: OnWritten
) -> SlicedWork[None]:
    """``write_each``, in slices."""
    # One extra count for the loop, so that it can't reach zero before all writes have started.
    waiting = 1
    failure: RequestError | None = None

    def written(error: RequestError | None) -> None:
        nonlocal waiting, failure
        waiting -= 1
        failure = failure or error
        if not waiting:
            done(failure)

    for part in parts:
        waiting += 1
        try:
            write(part, written)
        except RequestError as error:
            written(error)
        yield 1
    written(None)
