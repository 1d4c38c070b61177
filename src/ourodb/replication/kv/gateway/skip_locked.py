"""Locks the first n free ones of several rows, for ``SKIP LOCKED`` (``protocol.FIRST_FREE``).

A leader passes the rows that others hold, and names their holders. It may not know yet that one of these has ended, so
their gateways confirm them, all at once (``holders``). The rows of unconfirmed holders are tried again. A row that is
free by then takes the place of the last locked row, whose lock goes back.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from ourodb.base import limits
from ourodb.replication.kv.gateway.leaders import Leaders
from ourodb.replication.kv.gateway.step_sender import POLL_AGAIN_MS, ReplyToClient
from ourodb.replication.kv.gateway.transaction import Transaction
from ourodb.replication.kv.messages.protocol import OK, WAITING, ClientStatus
from ourodb.replication.kv.messages.server_messages import HOLDING, HolderAnswer

Lock = Callable[[list[bytes], ReplyToClient, int, bool], None]


class FirstFreeLock:
    """One such request, until its client has the answer or has given up."""

    def __init__(
        self,
        leaders: Leaders,
        transaction: Transaction,
        keys: list[bytes],
        free_count: int,
        lock: Lock,
        answer: ReplyToClient,
        is_awaited: Callable[[], bool],
    ) -> None:
        """
        Args:
            keys: ascending.
            free_count: how many of them to lock.
            lock: ``Transaction.lock``, with the client's mode, flags, savepoint and xid.
        """
        self._leaders = leaders
        self._transaction = transaction
        self._keys = keys
        self._free_count = free_count
        self._lock = lock
        self._answer = answer
        self._is_awaited = is_awaited
        self._values: dict[bytes, bytes | None] = {}
        self._locked: list[bytes] = []
        self._moment = 0
        self._head: bytes | None = None
        self._unconfirmed: dict[bytes, bytes] = {}
        """The holder of each passed row that may be free by now."""
        self._unanswered: set[bytes] = set()
        self._confirmed: set[bytes] = set()
        """The rows that count as held if a later try passes them too."""
        self._round = 0

    def begin(self) -> None:
        self._try(self._keys)

    def _try(self, keys: list[bytes]) -> None:
        if self._is_awaited():
            self._lock(keys, partial(self._on_answer, keys), self._free_count, self._round > 0)

    def _on_answer(
        self, keys: list[bytes], status: ClientStatus, moment: int, cells: list[bytes | None]
    ) -> None:
        if status != OK:
            if status != WAITING and self._locked:
                self._transaction.undo_last_lock(self._locked)
            self._answer(status, moment, cells)
            return
        locked = [key for at, key in enumerate(keys) if cells[at]]
        if locked or not self._locked:
            self._note_times(moment, cells[len(keys)] if len(cells) > len(keys) else None)
        self._values.update(zip(keys, cells, strict=False))
        locked = sorted(self._locked + locked)
        self._locked, displaced = locked[: self._free_count], locked[self._free_count :]
        if displaced:
            self._transaction.undo_last_lock(displaced)
        for key in displaced:
            del self._values[key]
        self._confirm(self._transaction.passed)

    def _note_times(self, moment: int, head: bytes | None) -> None:
        """Take in a try's moment and its catalog version (``WITH_HEAD``).

        The client's answer must cover the rows of all tries. So it gets the latest of each, and no version if one of
        the tries has named none.
        """
        if self._locked:
            moment = max(moment, self._moment)
            head = None if head is None or self._head is None else max(head, self._head)
        self._moment, self._head = moment, head

    def _confirm(self, passed: dict[bytes, bytes]) -> None:
        """Check that the holders of the skipped rows are still open, since a leader may list a lock that has ended.

        Holders of other gateways are asked, all at once. ``_end_round`` then retries the rows that may be free.
        """
        leaders, holders = self._leaders, self._leaders.holders
        self._round += 1
        self._unconfirmed = {key: holder for key, holder in passed.items() if key not in self._confirmed}
        foreign = []
        for holder in dict.fromkeys(self._unconfirmed.values()):
            if not holders.is_foreign(holder):
                self._note_state(holder, leaders.state_of(holder), leaders.has_unlocked(holder))
            elif holders.is_down(holder):
                self._note_state(holder, HOLDING, has_unlocked=False)
            else:
                foreign.append(holder)
        self._unanswered = set(foreign)
        for holder in foreign:
            holders.ask(holder, partial(self._on_state, self._round))
        if foreign:
            leaders.after(
                limits.HOLDER_QUESTION_MS + 2 * leaders.peers.round_trips.longest_base_ms,
                partial(self._end_round, self._round),
            )
        else:
            self._end_round(self._round)

    def _note_state(self, holder: bytes, state: int, has_unlocked: bool) -> None:
        """Take in a holder's state. If it still holds all its locks, its rows were rightly skipped.

        If it is open but has released some locks, its rows are tried once more, and count as held if skipped again.
        """
        if state == HOLDING and has_unlocked:
            self._confirmed.update([key for key, each in self._unconfirmed.items() if each == holder])
        elif state == HOLDING:
            self._unconfirmed = {key: each for key, each in self._unconfirmed.items() if each != holder}

    def _on_state(self, number: int, answer: HolderAnswer) -> None:
        if number != self._round:
            return
        self._unanswered.discard(answer.transaction)
        self._note_state(answer.transaction, answer.state, answer.has_unlocked)
        if not self._unanswered:
            self._end_round(number)

    def _end_round(self, number: int) -> None:
        if number != self._round or not self._is_awaited():
            return
        self._round += 1
        if self._unconfirmed:
            self._leaders.after(POLL_AGAIN_MS * (number > 1), partial(self._try, list(self._unconfirmed)))
        else:
            cells = [self._values.get(key) for key in self._keys]
            self._answer(OK, self._moment, cells if self._head is None else [*cells, self._head])
