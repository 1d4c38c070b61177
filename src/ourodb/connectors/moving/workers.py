"""Threads that each have a session on the source and one on a server of the cluster."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple, TypeVar

from ourodb.connectors.moving.ends import Ends
from ourodb.connectors.postgresql.session import Session

Item = TypeVar("Item")
Result = TypeVar("Result")


class Worker(NamedTuple):
    source: Session
    target: Session


class Workers:
    """A session connects at its first use, and stays open until ``close``.

    Attributes:
        has_failed: a call has raised an error, so the others should end soon.
    """

    def __init__(self, ends: Ends) -> None:
        self.has_failed = False
        self._workers = [Worker(ends.new_source(), ends.new_target(number)) for number in range(ends.jobs)]

    def map(self, function: Callable[[Worker, Item], Result], items: Sequence[Item]) -> list[Result]:
        """Call the function for all items, side by side. An error is raised only when no call runs any more."""
        results: dict[int, Result] = {}
        rest = enumerate(items)

        def work(worker: Worker) -> None:
            try:
                for at, item in rest:
                    if not self.has_failed:
                        results[at] = function(worker, item)
            except BaseException:
                self.has_failed = True
                # A migration may wait for this session's lock, and the other workers behind the migration.
                worker.source.close()
                raise

        self.has_failed = False
        with ThreadPoolExecutor(len(self._workers)) as pool:
            list(pool.map(work, self._workers[: len(items)]))
        return [results[at] for at in range(len(items))]

    def close(self) -> None:
        for worker in self._workers:
            worker.source.close()
            worker.target.close()
