"""Passes the streams of several tables to one sink, and keeps count of how far each has come.

It may rewrite events for strict readers of Debezium's format, such as Flink's ``debezium-json``. There an update has
the old row in ``before``, which the feed doesn't know. So each written row is a ``c``, and the reader replaces the row
of its key. ``source`` gets the two fields that all of Debezium's connectors have.
"""

from __future__ import annotations

import queue
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from typing import Final

from msgspec import Raw, json

from ourodb.base import limits
from ourodb.connectors.following.sink import EVENT, Away, Batch, Say, Sink, Table
from ourodb.connectors.following.streams import Ended, Nodes, Stream, pauses

POLL_SECONDS: Final = 0.25
"""How soon an idle follower notices that it is asked to stop."""


@dataclass(slots=True)
class Progress:
    """What the sink has confirmed.

    Attributes:
        marks: the last one of each table, in seconds since the epoch; None before the first.
        waiting: see ``Sink``.
    """

    marks: dict[Table, float | None]
    events: int = 0
    waiting: int = 0

    def lag_s(self, now_s: float) -> float | None:
        """The sink has all that is older than this; None while a table has no mark."""
        marks = [mark for mark in self.marks.values() if mark is not None]
        return max(now_s - min(marks), 0.0) if marks and len(marks) == len(self.marks) else None


class Follower:
    """Attributes:
    stop: set it, and ``run`` returns after the write that is under way.
    """

    def __init__(
        self,
        nodes: Nodes,
        sink: Sink,
        say: Say,
        show: Callable[[Progress], None],
        rewrite: Callable[[bytes], bytes] | None = None,
    ) -> None:
        """
        Args:
            rewrite: gives each line the form in which the sink gets it.
        """
        self._rewrite = rewrite
        self.stop = threading.Event()
        self.progress = Progress({})
        self._nodes = nodes
        self._sink = sink
        self._say = say
        self._show = show
        self._arrived: queue.Queue[Batch | Ended] = queue.Queue(limits.FOLLOW_BATCHES_WAITING_MAX)
        self._held: dict[Table, Batch] = {}
        """Batches that the sink hasn't got yet."""

    def run(self, positions: Mapping[Table, str], *, name: str, waits: bool, rescans: bool = False) -> bool:
        """Follow these tables, and return whether all have caught up. Arguments are as for ``Stream``.

        Raises:
            FollowProblem: the cluster or the sink refuses for good.
        """
        self.progress.marks = dict.fromkeys(positions)
        for table, since in positions.items():
            stream = Stream(self._nodes, table, since, self._say, name=name, waits=waits, rescans=rescans)
            threading.Thread(target=stream.run, args=(self._hand_over, self.stop), daemon=True).start()
        left, written_s, problem = len(positions), time.monotonic(), None
        try:
            while left and problem is None and not self.stop.is_set():
                ended = self._gather()
                if ended is not None and not self.stop.is_set():
                    left, problem = left - 1, ended.problem
                is_due = time.monotonic() - written_s >= self._sink.idle_s
                if is_due or any(batch.has_news or batch.is_first for batch in self._held.values()):
                    written_s = time.monotonic() if self._held else written_s
                    self._write()
                else:
                    self._note_marks(list(self._held.values()))
                self._show(self.progress)
            self._write()
            is_finished = not self._held and self._patiently(self._sink.finish)
        finally:
            self.stop.set()
        if problem is not None:
            raise problem
        self.progress.waiting = self._sink.waiting
        return is_finished and not left

    def _hand_over(self, batch: Batch | Ended) -> None:
        """Wait for room in the queue, in a stream's thread, unless the follower stops."""
        if self._rewrite is not None and isinstance(batch, Batch):
            batch.lines = [self._rewrite(line) for line in batch.lines]
        while not self.stop.is_set():
            with suppress(queue.Full):
                self._arrived.put(batch, timeout=POLL_SECONDS)
                return

    def _gather(self) -> Ended | None:
        """Take the batches that have arrived, up to the first of a connection or the end of a stream."""
        size, wait_s = 0, POLL_SECONDS
        while size < limits.FOLLOW_BATCH_BYTES:
            try:
                batch = self._arrived.get(timeout=wait_s)
            except queue.Empty:
                break
            if isinstance(batch, Ended):
                return batch
            if self._held.setdefault(batch.table, batch) is not batch:
                self._held[batch.table].add(batch)
            if batch.is_first:
                break
            size, wait_s = size + batch.size, 0
        return None

    def _write(self) -> None:
        batches = list(self._held.values())
        if batches and self._patiently(lambda: self._sink.write(batches)):
            self._held.clear()
            self._note_marks(batches)
            self.progress.events += sum(batch.events for batch in batches)
            self.progress.waiting = self._sink.waiting

    def _note_marks(self, batches: Sequence[Batch]) -> None:
        for batch in batches:
            if batch.mark:
                self.progress.marks[batch.table] = datetime.fromisoformat(batch.mark).timestamp()

    def _patiently(self, call: Callable[[], None]) -> bool:
        """Call the sink until it succeeds; False if the follower is stopped before."""
        waits = pauses()
        while True:
            try:
                call()
            except Away as away:
                if self.stop.is_set():
                    return False
                self._say(f"{away}; trying again")
                until_s = time.monotonic() + max(next(waits), away.pause_s)
                while (left_s := until_s - time.monotonic()) > 0:
                    self._show(self.progress)
                    if self.stop.wait(min(left_s, POLL_SECONDS)):
                        return False
            else:
                return True


_read_fields: Final = json.Decoder(dict[str, Raw]).decode


def as_debezium_json(line: bytes) -> bytes:
    """Return an event in Debezium's form, with the same bytes for its key and its row; any other line as it is."""
    if not line.startswith(EVENT):
        return line
    event = _read_fields(line)
    source = _read_fields(event["source"])
    source |= {"db": source["keyspace"], "ts_ms": event["ts_ms"]}
    return json.encode(
        {**event, "op": "c" if bytes(event["op"]) == b'"u"' else event["op"], "source": source}
    )
