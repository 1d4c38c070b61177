"""A twin of the archiver, which takes the change log through the lowest seat's gateway, and keeps it in memory.

A plain scan stands for the backup at the log's start. Further plain scans follow the log at their own pace, and give
``checkers.change_log`` the rows as of each segment's end. The clients' transcripts judge each segment too.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from itertools import count, islice
from typing import Final

from ourodb.base.ports import MICROS
from ourodb.replication.kv.messages import protocol
from ourodb.replication.kv.messages.change_pages import changes_in
from ourodb.replication.kv.messages.protocol import ClientVerb
from ourodb.replication.kv.replica.timestamp_oracle import CEILING_KEY
from ourodb.sim.checkers.change_log import Restored, Segment, Versions, check_segment
from ourodb.sim.checkers.transcripts import SHOWN_MAX, Look, Transcript
from ourodb.sim.history import NEVER
from ourodb.sim.tasks import Script
from ourodb.sim.workloads.open_transactions.applications import SEQUENCES
from ourodb.sim.workloads.open_transactions.backend import LOADED, Failed, accepted, key_of
from ourodb.sim.workloads.open_transactions.servers import Answer, Connection, Servers
from ourodb.sim.workloads.stage import NeverDone
from ourodb.sim.world import World

TIMEOUT_MS: Final = 10_000
RETRY_S: Final = 0.1
OUTAGE_MS_MAX: Final = 4_000
STEP_SECONDS_MAX: Final = 25
HISTORY_US: Final = 3_500 * MICROS
"""A little less than the nodes' retention, since their clocks differ."""
OF_CLIENTS: Final = ((key_of(0), key_of(SEQUENCES)), (key_of(SEQUENCES + 1), key_of(LOADED)))
"""The spans of which the transcripts have every write."""


def _is_history_gone(failure: Failed) -> bool:
    return str(failure).startswith("history gone")


class Archiver:
    """One log for the whole run. Its position outlasts every node, as the target does.

    Attributes:
        transcripts: one for each segment, which says that a read as of its end has shown the restored rows.
    """

    def __init__(
        self,
        world: World,
        servers: Servers,
        sequences: Mapping[bytes, bytes],
        pause_ms: int,
        outages_one_in: int,
    ) -> None:
        """
        Args:
            sequences: see ``check_segment``.
            outages_one_in: so rarely the pause between two segments lasts for seconds; 0: never.
        """
        self.transcripts: list[Transcript] = []
        self._world, self._servers, self._sequences = world, servers, sequences
        self._pause_ms, self._outages_one_in = pause_ms, outages_one_in
        self._chance = world.chance.child("archiver")
        self._restored: Restored | None = None
        """None until the rows at the log's start are scanned."""
        self._position_us = 0
        self._archived_ns = 0
        """When it asked for the end of the last segment."""
        self._until_ns = NEVER
        """It pauses once it has got so far. Over distant links, the plain scans would otherwise never catch up."""
        self._unjudged: list[tuple[Segment, Versions]] = []
        self._problems: list[str] = []
        self._last_failure = ""
        self._is_stopped = False

    def start(self) -> None:
        self._world.spawn(self._archive())
        self._world.spawn(self._judge())

    def catch_up(self) -> Script[None]:
        """Wait until a segment covers the present, and all are judged. The cluster must be healthy."""
        self._until_ns, self._outages_one_in = self._world.loop.now_ns, 0
        while self._is_behind or self._unjudged:
            before = self._progress()
            yield from self._world.poll(partial(self._has_advanced, before), STEP_SECONDS_MAX, 0.002)
            if not self._has_advanced(before):
                raise NeverDone(f"the change log doesn't catch up: {self._last_failure}")
        self._until_ns = NEVER

    @property
    def _is_behind(self) -> bool:
        return self._archived_ns <= self._until_ns

    def _progress(self) -> tuple[int, int]:
        return self._archived_ns, len(self._unjudged)

    def _has_advanced(self, before: tuple[int, int]) -> bool:
        return self._progress() != before

    def stop(self) -> None:
        self._is_stopped = True

    def problems(self) -> list[str]:
        return self._problems[:SHOWN_MAX]

    # The log

    def _archive(self) -> Script[None]:
        has_failed = False
        while not self._is_stopped:
            connection = self._connect(any_seat=has_failed) if self._is_behind else None
            if connection is not None:
                try:
                    yield from (self._begin if self._restored is None else self._add_segment)(connection)
                    has_failed = False
                except Failed as failure:
                    has_failed, self._last_failure = True, str(failure)
                connection.close()
            is_down = self._chance.one_in(self._outages_one_in)
            yield self._world.sleep((self._chance.below(OUTAGE_MS_MAX) if is_down else self._pause_ms) / 1000)

    def _connect(self, *, any_seat: bool) -> Connection | None:
        """The lowest seat may have ended without its node's knowledge, so after a failure another may get a turn."""
        seated = sorted(self._servers.seated, key=lambda process: self._servers.gateways[process].seat)
        if not seated:
            return None
        return self._servers.connect(self._chance.choice(seated) if any_seat else seated[0])

    def _begin(self, connection: Connection) -> Script[None]:
        at_us = yield from _lasting_moment(connection)
        self._restored, self._position_us = Restored((yield from _scan(connection, at_us))), at_us

    def _add_segment(self, connection: Connection) -> Script[None]:
        asked_ns = self._world.loop.now_ns
        segment = Segment(self._position_us, (yield from _lasting_moment(connection)))
        if segment.at_us <= segment.after_us:
            return
        try:
            yield from _scan_changes(connection, segment)
        except Failed as failure:
            if _is_history_gone(failure):
                self._end_timeline(segment, failure)
            raise
        assert self._restored is not None
        self._restored.apply(segment.changes)
        self._position_us, self._archived_ns = segment.at_us, asked_ns
        versions = self._restored.versions()
        self._unjudged.append((segment, versions))
        transcript = Transcript(0, connection.seat)
        for first, end in OF_CLIENTS:
            look = Look({}, asked_ns, self._world.loop.now_ns, segment.at_us, (first, end))
            look.rows.update((key, value) for key, (_, value) in versions.items() if first <= key < end)
            transcript.looks.append(look)
        self.transcripts.append(transcript)

    def _end_timeline(self, segment: Segment, failure: Failed) -> None:
        """A user would have to wait for a new backup, so the nodes may only say this of a position that is too old."""
        self._world.tell("archiver", f"the timeline ends at {segment.after_us}")
        self._restored = None
        if segment.at_us - segment.after_us < HISTORY_US:
            self._problems.append(f"the log has ended within the history: {segment}: {failure}")

    # Its judge

    def _judge(self) -> Script[None]:
        while not self._is_stopped:
            connection = self._connect(any_seat=True) if self._unjudged else None
            if connection is not None:
                with suppress(Failed):
                    # A gateway refuses a moment that is ahead of all that it has heard of.
                    yield from _lasting_moment(connection)
                    while self._unjudged:
                        yield from self._judge_oldest(connection)
                connection.close()
            yield self._world.sleep(RETRY_S)

    def _judge_oldest(self, connection: Connection) -> Script[None]:
        segment, versions = self._unjudged[0]
        try:
            segment.scanned = yield from _scan(connection, segment.at_us, needs_building=False)
        except Failed as failure:
            self._last_failure = f"a plain scan: {failure}"
            if not _is_history_gone(failure):
                raise
        del self._unjudged[0]
        self._problems += islice(check_segment(segment, versions, self._sequences), SHOWN_MAX)


def _ask(connection: Connection, verb: ClientVerb, cells: list[bytes], **fields: int) -> Script[Answer]:
    return accepted((yield connection.ask(verb, cells, TIMEOUT_MS, **fields)))


def _lasting_moment(connection: Connection) -> Script[int]:
    return (yield from _ask(connection, protocol.MOMENT, [], flags=protocol.LASTING)).moment


def _scan(connection: Connection, at_us: int, *, needs_building: bool = True) -> Script[Versions]:
    """Read all keys but the oracle's ceiling, which the log leaves out.

    The gateway refuses a page that begins in a space which has gone live since the moment. Without ``needs_building``,
    the scan goes on after that space.
    """
    versions: Versions = {}
    first = b"\0"
    while first:
        try:
            answer = yield from _ask(
                connection, protocol.SCAN, [first, b"\xff"], moment=at_us, flags=protocol.WITH_TIMES
            )
        except Failed as failure:
            if needs_building or "created or rewritten" not in str(failure):
                raise
            first = (int.from_bytes(first[: protocol.SPACE_BYTES], "big") + 1).to_bytes(
                protocol.SPACE_BYTES, "big"
            )
            continue
        cells = [cell or b"" for cell in answer.cells]
        first = cells.pop() if answer.flags & protocol.MORE else b""
        for key, timed in zip(cells[::2], cells[1::2], strict=True):
            versions[key] = int.from_bytes(timed[-8:], "big"), timed[:-8]
    versions.pop(CEILING_KEY, None)
    return versions


def _scan_changes(connection: Connection, segment: Segment) -> Script[None]:
    after = [segment.after_us.to_bytes(8, "big")]
    for number in count():
        answer = yield from _ask(connection, protocol.CHANGES, after, moment=segment.at_us, count=number)
        segment.changes += changes_in(answer.cells[0] or b"")
        if not answer.flags & protocol.MORE:
            return
