"""Carries out a command whose partitions needn't commit together, in pieces if its changes don't fit one entry.

Only a leader learns how large the changes are, so the whole command is tried first. If it is refused for its size,
nothing has changed, and the same statements run for a few partitions at a time, one piece after the other.
"""

from __future__ import annotations

from typing import Final

from ourodb.errors import RequestError
from ourodb.query.plan.options import ExecuteOptions
from ourodb.replication.ranges.client.parts import TOO_LARGE_AT_ONCE, unknown
from ourodb.replication.ranges.replica.transaction_records import Place
from ourodb.replication.ranges.transactions.gateway import Gateway, OnOutcome
from ourodb.replication.ranges.write_messages import Job, Outcome

PIECES: Final = 8
"""So many even pieces of the largest request fit an entry each."""


class Pieces:
    """One such command. It sets ``partitions`` in the options, which are those of the job."""

    def __init__(self, gateway: Gateway, job: Job, options: ExecuteOptions, done: OnOutcome) -> None:
        self._gateway = gateway
        self._job = job
        self._options = options
        self._done = done
        self._left: list[frozenset[Place]] = []
        self._has_changed = False

    def begin(self) -> None:
        """Raises as ``Gateway.run``."""
        self._gateway.run(self._job, self._options.consistency, self._told)

    def _told(self, outcome: Outcome | RequestError) -> None:
        if isinstance(outcome, Outcome):
            self._has_changed = True
        elif TOO_LARGE_AT_ONCE not in str(outcome) or not self._cut():
            self._done(unknown(self._options.consistency) if self._has_changed else outcome)
            return
        if not self._left:
            self._done(outcome)
            return
        self._options.partitions = self._left.pop()
        try:
            self.begin()
        except RequestError as error:
            self._told(error)

    def _cut(self) -> bool:
        """Queue the pieces of what was refused; False: it has only one partition."""
        partitions = self._job.command(names_reads=False).partitions
        step = -(-len(partitions) // PIECES)
        self._left += [frozenset(partitions[at : at + step]) for at in range(0, len(partitions), step)]
        return len(partitions) > 1
