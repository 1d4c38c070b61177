"""Runs one Raft log on a node: carries out the machine's effects in order, and keeps its timer.

The metadata log and every range replica each own a ``Driver``. The owner says how to write, send and apply; the driver
says when:

- Every ``Persist`` is written and then fsynced, and a message waits for the fsync of all writes before it.
- Without overlapping, every other effect waits for it too. With overlapping, further writes begin at once, committed
  entries are applied at once, and the machine hears of each fsync. The store has one write-ahead log, so an fsync
  covers all earlier writes.
- When the store refuses a write or an fsync fails, nothing that followed it has been sent. The owner halts the driver,
  which is as if the node had crashed before the write, and may ``restart`` from what is on disk.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Final

from ourodb.base import limits
from ourodb.base.ports import Ports, Timer
from ourodb.cluster.raft.effects import Apply, Confirmed, Effect, Output, Persist, Restore, Send
from ourodb.cluster.raft.raft import Raft
from ourodb.errors import OuroError, StoreDamaged

HANGS_MS: Final = 2 * limits.RAFT_ELECTION_MS
"""A disk that hasn't finished an fsync for so long counts as hanging."""


class Driver:
    """The driver of one log.

    Attributes:
        raft: the machine; None while the node takes no part in the group.
        run: counts the halts; a callback that was created under another number is stale.
        is_frozen: carry out nothing until the next halt.
    """

    def __init__(
        self,
        ports: Ports,
        write: Callable[[Persist], None],
        send: Callable[[Send], None],
        apply: Callable[[Apply | Restore | Confirmed], None],
        drained: Callable[[], None],
        failed: Callable[[Exception], None],
        *,
        overlaps: bool,
    ) -> None:
        """
        Args:
            write: puts the effect into the store, without an fsync; raises if nothing was written.
            drained: called whenever no effect can be carried out for now; it may feed more.
            failed: called when the store fails or is damaged; it has to halt the driver.
            overlaps: the same as the machine's.
        """
        self.raft: Raft | None = None
        self.run = 0
        self.is_frozen = False
        self._ports = ports
        self._write = write
        self._send = send
        self._apply = apply
        self._drained = drained
        self._failed = failed
        self._overlaps = overlaps
        self._queue: deque[Effect] = deque()
        self._syncing: deque[tuple[int, Persist, list[Send]]] = deque()
        """Writes that await their fsync, each with its number and the messages that wait for it."""
        self._written = 0
        self._progress_ms = 0
        """When the first of them was written, or the last fsync ended."""
        self._decided: deque[Apply | Restore | Confirmed] = deque()
        """With overlapping: these are applied after the writes and sends, and may be paused."""
        self._is_paused = False
        self._is_working = False
        self._timer: Timer | None = None
        self._timer_ms = 0

    @property
    def now_ms(self) -> int:
        """The monotonic time that the machine's events take."""
        return self._ports.clock.monotonic_ns() // 1_000_000

    @property
    def is_idle(self) -> bool:
        """Whether every effect is carried out, and every write on disk."""
        return not (self._syncing or self._queue or self._decided)

    @property
    def is_clogged(self) -> bool:
        """Whether so many effects wait that the owner should drop messages and proposals."""
        most = limits.METADATA_EFFECTS_MAX
        return len(self._queue) > most or len(self._syncing) + len(self._decided) >= most

    @property
    def hangs(self) -> bool:
        """Whether an fsync is so overdue that another node had better lead."""
        return bool(self._syncing) and self.now_ms - self._progress_ms >= HANGS_MS

    def start(self, raft: Raft) -> None:
        """Run a machine that was just made from what is on disk."""
        self.raft = raft
        self.feed(raft.tick(self.now_ms))

    def feed(self, output: Output) -> None:
        """Carry out effects, after those that wait."""
        if not self.is_frozen:
            for each in output.ahead:
                self._send(each)
        for effect in output.effects:
            self._queue.append(effect)
        self._work()

    def pause(self) -> Callable[[object], None]:
        """Apply nothing until the returned callback is called; an exception as its argument is a failure."""
        self._is_paused = True
        run = self.run

        def resume(result: object) -> None:
            if run != self.run:
                return
            if isinstance(result, Exception):
                self._failed(result)
            else:
                self._is_paused = False
                self._work()

        return resume

    def put_back(self, effect: Apply) -> None:
        """Apply these entries first when the pause ends."""
        self._decided.appendleft(effect)

    def halt(self) -> None:
        """Drop the machine, its waiting effects, and a scheduled restart."""
        if self.raft is not None:
            self.raft.release_windows()
        self.raft = None
        self.run += 1
        self.is_frozen = self._is_paused = False
        self._queue.clear()
        self._syncing.clear()
        self._decided.clear()

    def stop(self) -> None:
        """Halt, and cancel the timer."""
        self.halt()
        self._set_timer()

    def restart(self, start: Callable[[], None], after_ms: int = 0) -> None:
        """Call ``start`` after a delay and an fsync: a new machine acknowledges all that it finds in the log."""
        run = self.run

        def synced(error: Exception | None) -> None:
            if run != self.run:
                return
            try:
                if error is not None:
                    raise error
                start()
            except OuroError as failure:
                self._failed(failure)

        if after_ms:
            self._ports.scheduler.after(after_ms, lambda: self.restart(start) if run == self.run else None)
        else:
            self._ports.store.sync(synced)

    def _work(self) -> None:
        if self._is_working:
            return
        self._is_working = True
        try:
            while True:
                while self._step():
                    pass
                self._drained()
                if not self._step():
                    break
        except StoreDamaged as error:
            self._failed(error)
        finally:
            self._is_working = False
        self._set_timer()

    def _step(self) -> bool:
        """Carry out the next effect; False if none can be now."""
        if self.is_frozen or (self._syncing and not self._overlaps):
            return False
        if self._queue:
            effect = self._queue.popleft()
            if isinstance(effect, Persist):
                self._persist(effect)
            elif isinstance(effect, Send):
                if self._syncing:
                    self._syncing[-1][2].append(effect)
                else:
                    self._send(effect)
            elif self._overlaps:
                self._decided.append(effect)
            else:
                self._apply(effect)
        elif self._decided and not self._is_paused:
            self._apply(self._decided.popleft())
        else:
            return False
        return True

    def _persist(self, effect: Persist) -> None:
        try:
            self._write(effect)
        except OuroError as error:
            self._failed(error)
            return
        if not self._syncing:
            self._progress_ms = self.now_ms
        self._written += 1
        self._syncing.append((self._written, effect, []))
        self._ports.store.sync(partial(self._on_synced, self.run, self._written))

    def _on_synced(self, run: int, number: int, error: Exception | None) -> None:
        while run == self.run and self._syncing and self._syncing[0][0] <= number:
            if error is not None:
                self._failed(error)
                return
            self._progress_ms = self.now_ms
            _, effect, sends = self._syncing.popleft()
            for each in sends:
                self._send(each)
            if self._overlaps and self.raft is not None:
                self.feed(self.raft.persisted(self.now_ms, effect))
            else:
                self._work()

    def _set_timer(self) -> None:
        """Keep one timer for the machine's next deadline; one that fires too early is set again."""
        raft = self.raft
        # A tick would only lengthen a queue that waits for the disk.
        is_full = len(self._queue) > limits.METADATA_EFFECTS_MAX
        due_ms = None if raft is None or is_full else raft.next_deadline_ms
        if self._timer is not None:
            if due_ms is not None and self._timer_ms <= due_ms:
                return
            self._timer.cancel()
            self._timer = None
        if due_ms is not None:
            self._timer_ms = due_ms
            self._timer = self._ports.scheduler.after(max(due_ms - self.now_ms, 0), self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        raft, now_ms = self.raft, self.now_ms
        due_ms = None if raft is None else raft.next_deadline_ms
        if raft is not None and due_ms is not None and due_ms <= now_ms:
            self.feed(raft.tick(now_ms))
        else:
            self._set_timer()
