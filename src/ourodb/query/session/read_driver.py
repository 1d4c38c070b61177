"""Drives reads of several steps. A read continues when its data has arrived and its client has read enough."""

from __future__ import annotations

from collections.abc import Callable

from ourodb.base import limits
from ourodb.base.ports import Ports
from ourodb.base.time_slices import SlicedWork, Slicer
from ourodb.query.coordinator.read import Read
from ourodb.query.session.answer import Answer
from ourodb.replication.read_permits import Permit


class SteppedRead:
    """One read of several steps.

    None of its parts refers back to it once it ends, so all its memory is freed at once.
    """

    __slots__ = ("_answer", "_answer_page", "_failed", "_ports", "_read", "_slicer", "_under_way")

    def __init__(
        self,
        read: Read,
        answer: Answer,
        answer_page: Callable[[], None],
        failed: Callable[[Exception], None],
        under_way: dict[Read, int],
        slicer: Slicer,
        ports: Ports,
    ) -> None:
        """Args:
        answer_page: called when the page is complete.
        failed: called instead with the error of a step.
        under_way: the running reads; this one removes itself when it ends.
        """
        self._read = read
        self._answer = answer
        self._answer_page = answer_page
        self._failed = failed
        self._under_way = under_way
        self._slicer = slicer
        self._ports = ports

    def wait(self) -> None:
        """Schedule the next step for when the read can continue."""
        waiting = self._read.waiting
        # Each step of one that gathers much may take as long as a slice.
        wake = self._go_on_in_turn if self._read.has_place else self._go_on
        if waiting is None and self._ports.store.is_held_up:
            self._slicer.put_off(self._turn(), self._answer.fail)
        elif waiting is None or waiting.is_done:
            self._ports.scheduler.soon(wake)
        else:
            if isinstance(waiting, Permit):
                # Its client begins little more until some of these are done.
                self._answer.weigh(limits.LONG_READ_WEIGHT)
            waiting.wake = wake

    def _go_on(self) -> None:
        read, answer = self._read, self._answer
        try:
            if not answer.is_wanted:
                del self._under_way[read]
                read.close()
                return
            if answer.is_unread and read.give_way():
                answer.when_read(self._go_on)
                return
            with answer.tracing():
                more = read.step()
            if more is None:
                del self._under_way[read]
                self._answer_page()
                return
        except Exception as error:
            self._under_way.pop(read, None)
            self._failed(error)
            return
        self.wait()

    def _go_on_in_turn(self) -> None:
        self._slicer.add(self._turn(), self._answer.fail)

    def _turn(self) -> SlicedWork[None]:
        self._go_on()
        yield from ()
