"""Keeps the server states of all seats in step, and fences the seats that end.

A gateway counts itself among the others, so its own server needs no separate code path.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from ourodb.base import limits
from ourodb.base.alarm import Alarm
from ourodb.base.time_slices import SlicedWork, drive, sleeping, waiting
from ourodb.replication.kv.gateway.holders import send_message
from ourodb.replication.kv.gateway.read_requests import SeatRanges
from ourodb.replication.kv.gateway.servers.abridged_requests import completed
from ourodb.replication.kv.messages.read_messages import DONE, Advance, ReadReply
from ourodb.replication.kv.messages.server_messages import ServerState, Update
from ourodb.replication.kv.replica.timestamp_oracle import CEILING_POSITION
from ourodb.replication.ranges.transactions.notices import Notices


class Other:
    """A seat that isn't fenced.

    Attributes:
        state, heard: its latest server state, and the version of that.
        sent, version, acknowledged: our state, its version, and the latest version that it has taken into account.
        serving_version: the first version of our state that says ``is_serving``; 0: none does.
        is_owed: it waits for an acknowledgement.
    """

    def __init__(self, seat: int) -> None:
        self.seat = seat
        self.state, self.sent = ServerState(), ServerState()
        self.heard = self.version = self.acknowledged = self.serving_version = 0
        self.is_owed = self.has_ended = False

    @property
    def knows_us(self) -> bool:
        """Whether this other gateway has acknowledged a state in which we say that our server is serving.

        From then on, its state lists all table locks that our server must hold, and its backends' new locks wait for
        our server too.
        """
        return 0 < self.serving_version <= self.acknowledged


class OtherSeats:
    """The seats that one gateway knows.

    Attributes:
        all: the unfenced seats, by their numbers, ascending.
        last: the highest number that it has seen. Those up to it that ``all`` lacks are fenced.
    """

    def __init__(
        self,
        ranges: SeatRanges,
        notices: Notices,
        react: Callable[[], None],
        state_for: Callable[[Other], ServerState],
        on_fenced: Callable[[], None],
    ) -> None:
        """
        Args:
            react: called after any change, before the server states are made anew.
        """
        self.all: dict[int, Other] = {}
        self.last = 0
        self._ranges = ranges
        self._scheduler = ranges.client.scheduler
        self._store = ranges.client.range_store
        self._notices = notices
        self._react = react
        self._state_for = state_for
        self._on_fenced = on_fenced
        self._is_due = False
        self._repeat = Alarm(
            ranges.client.scheduler, limits.SERVER_STATE_REPEAT_MS, partial(self._send, True)
        )

    def serving(self) -> list[Other]:
        return [other for other in self.all.values() if other.state.is_serving]

    def view_changed(self) -> None:
        view = self._store.view
        self.last = view.seat.number
        for number in view.seats:
            if number not in self.all:
                self.all[number] = Other(number)
                self.changed()
        for other in list(self.all.values()):
            if not other.has_ended and not view.seat_stands(other.seat):
                other.has_ended = True
                drive(self._fence(other))

    def _fence(self, other: Other) -> SlicedWork[None]:
        """Fence a server whose seat (its registration) has ended, and only then forget the server and its locks.

        It may still be running and committing. So the timestamp oracle's range must first log an entry under the
        present cluster metadata, after which the oracle refuses that server any timestamp. This retries until then.
        """
        while True:
            oracle_range = self._ranges.at(CEILING_POSITION)
            reply: ReadReply = yield from waiting(
                partial(self._ranges.ask, oracle_range, Advance(0, []), limits.GATEWAY_READ_MS_MAX)
            )
            if reply.outcome == DONE:
                break
            yield from sleeping(self._scheduler, limits.SERVER_STATE_REPEAT_MS)
        self._forget(other)

    def _forget(self, fenced: Other) -> None:
        del self.all[fenced.seat]
        self._on_fenced()
        self.changed()

    def hear(self, seat: int, update: Update) -> None:
        other = self.all.get(seat)
        if other is None:
            return
        if update.version > other.heard and update.state is not None:
            update.state.lock_requests = completed(update.state.lock_requests, other.state.lock_requests)
            other.heard, other.state = update.version, update.state
        # The sender acknowledges our state, and may have changed its own in response. Accept the acknowledgement only
        # if we have that version of its state, or we would take its older state for the response.
        if update.version <= other.heard:
            other.acknowledged = max(other.acknowledged, update.heard)
        other.is_owed |= update.state is not None
        self.changed()

    def changed(self) -> None:
        """Schedule one update after this event-loop pass: act on the changes, and send the gateways our state."""
        if not self._is_due:
            self._is_due = True
            self._scheduler.soon(self._update)

    def _update(self) -> None:
        self._is_due = False
        if not self._ranges.is_closed:
            self._react()
            self._send(False)

    def _send(self, repeats: bool) -> None:
        if self._ranges.is_closed:
            return
        for other in list(self.all.values()):
            state = self._state_for(other)
            is_changed = state != other.sent
            if is_changed:
                other.sent, other.version = state, other.version + 1
                other.serving_version = other.serving_version or other.version * state.is_serving
            is_new = other.acknowledged < other.version and not other.has_ended
            is_due = is_changed or (is_new and repeats)
            if is_due or other.is_owed:
                other.is_owed = False
                update = Update(other.version, other.heard, state if is_due else None)
                send_message(self._ranges, self._notices, other.seat, update)
            if is_new:
                self._repeat.arm()
