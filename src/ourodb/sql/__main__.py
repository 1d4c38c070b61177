"""The SQL process: ``python -m ourodb.sql ADDRESS PORT FOLDER MEMORY_MB SECONDS`` reads its node's requests from a pipe
and writes responses.

It exits when the node closes its end of the pipe.
"""

from __future__ import annotations

import gc
import os
import signal
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Final

from ourodb.errors import InvalidRequest, RequestError, ServerError
from ourodb.query.sql_messages import (
    HEAD,
    LISTENING,
    PASSWORD,
    Answer,
    Ask,
    NotUnderstood,
    Question,
    decode_question,
    encode,
    framed,
)
from ourodb.sql.engine.engine import MEMORY, Engine, GivenUp, PutBack, Task
from ourodb.sql.engine.memory import Memory
from ourodb.sql.engine.places import LONG_PLACES, SHORT_PLACES, Places

THREADS: Final = SHORT_PLACES + LONG_PLACES
CHECK_S: Final = 0.05
"""How often the running statements are checked for timeouts and cancellation."""
NICE: Final = 5
"""On a busy machine the clients of the node go first."""
STACK_BYTES: Final = 512 << 10
"""Stack size of the threads that only fetch rows, one per node; all of it counts against the memory limit."""


class Process:
    """Schedules the node's requests on threads, and writes their responses."""

    def __init__(self, engine: Engine, out: int) -> None:
        self._engine = engine
        self._out = out
        self._lock = threading.Lock()
        self._changed = threading.Condition()
        """Guards the next two."""
        self._tasks: dict[int, tuple[Question, Task]] = {}
        self._places = Places()
        self._pool = ThreadPoolExecutor(THREADS)
        self._paging = ThreadPoolExecutor(1)
        """Later pages, and refusals of statements that waited, cost little, and don't wait for statements."""
        started = threading.Barrier(THREADS + 1)
        for _ in range(THREADS):
            self._pool.submit(started.wait)
        started.wait()
        threading.stack_size(STACK_BYTES)
        threading.Thread(target=self._watch, daemon=True).start()

    def hear(self, number: int, question: Question) -> None:
        """Start or queue a request, or cancel one."""
        with self._changed:
            if question.ask == Ask.CANCEL:
                if number in self._tasks:
                    self._tasks[number][1].cancel()
                return
            self._tasks[number] = question, Task(self._engine.seconds)
            if question.ask == Ask.PAGE:
                self._paging.submit(self._answer, number)
                return
            self._places.add(number)
            self._arrange()
            self._changed.notify()

    def _watch(self) -> None:
        while True:
            # A statement may have taken all memory for a moment.
            with suppress(MemoryError):
                self._check_tasks()
            time.sleep(CHECK_S)

    def _check_tasks(self) -> None:
        """End cancelled and timed-out statements, also queued ones, and preempt long ones."""
        with self._changed:
            self._changed.wait_for(lambda: self._tasks)
            for number, (_, task) in self._tasks.items():
                if task.is_over and self._places.withdraw(number):
                    self._paging.submit(self._answer, number)
            self._arrange()
            tasks = [task for _, task in self._tasks.values()]
        for task in tasks:
            task.interrupt_if_due()

    def _arrange(self) -> None:
        changes = self._places.arrange(time.monotonic())
        for number in changes.stop:
            self._tasks[number][1].makes_way = True
        for number in changes.begin:
            self._tasks[number][1].makes_way = False
            self._pool.submit(self._answer, number)

    def _answer(self, number: int) -> None:
        answer = self._outcome(*self._tasks[number])
        with self._changed:
            self._places.end(number, is_put_back=answer is None)
            if answer is not None:
                del self._tasks[number]
            self._arrange()
        if answer is not None:
            self.tell(framed(number, encode(answer)))

    def _outcome(self, question: Question, task: Task) -> Answer | None:
        """Run a request, and return its response; None if it was preempted."""
        try:
            if question.ask == Ask.PAGE:
                return self._engine.page(question)
            task.check()
            if question.ask == Ask.PREPARE:
                return self._engine.prepare(question)
            return self._engine.run(question, task)
        except PutBack:
            return None
        except GivenUp:
            # The node learns that nothing is under way any more.
            return Answer()
        except NotUnderstood as refused:
            return Answer(str(refused), int(refused.error.code), is_understood=False)
        except RequestError as error:
            return Answer(str(error), int(error.code))
        except MemoryError:
            return Answer(MEMORY, int(InvalidRequest.code))
        except Exception as error:
            # A mistake of ours costs one client one answer, and goes to the node's log.
            sys.excepthook(type(error), error, error.__traceback__)
            return Answer(f"{type(error).__name__} in the process that joins rows", int(ServerError.code))

    def tell(self, message: bytes) -> None:
        """Write a whole message to the node, without interleaving."""
        with self._lock:
            while message:
                message = message[os.write(self._out, message) :]


def main() -> None:
    """Serve requests until the node closes the pipe."""
    # Ctrl-C is for the node, which ends this process.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    os.nice(NICE)
    out = os.dup(1)
    # What a library prints isn't an answer.
    os.dup2(2, 1)
    address, port, folder, memory_mb, seconds = sys.argv[1:]
    password = os.environ.get(PASSWORD, "")
    room = Memory(int(memory_mb) << 20).more
    engine = Engine((address, int(port)), folder, int(memory_mb), int(seconds), password, room)
    # Else a full collection walks all objects of the libraries, in the midst of some statement.
    gc.freeze()
    process = Process(engine, out)
    process.tell(framed(LISTENING, b""))
    with open(0, "rb") as questions:
        while head := questions.read(HEAD.size):
            length, number = HEAD.unpack(head)
            process.hear(number, decode_question(questions.read(length)))
    os._exit(0)


if __name__ == "__main__":
    main()
