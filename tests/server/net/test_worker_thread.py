"""Long work beside the loop. If this fails, a long statement keeps all clients waiting."""

from __future__ import annotations

import asyncio
import sys
import threading

import pytest

from ourodb.server.net.loop import LoopScheduler
from ourodb.server.net.worker_thread import WorkerThread

pytestmark = pytest.mark.slow


def test_the_loop_goes_on_beside_it() -> None:
    passes = 0
    threads = []

    def work() -> None:
        """Never lets go of the interpreter by itself."""
        begun = passes
        while passes < begun + 10:
            pass
        threads.append(threading.current_thread())

    async def main() -> None:
        nonlocal passes
        in_thread = WorkerThread(LoopScheduler(asyncio.get_running_loop()))
        done: list[threading.Thread] = []
        for _ in range(2):
            in_thread(work, lambda: done.append(threading.current_thread()))
        async with asyncio.timeout(60):
            while len(done) < 2:
                passes += 1
                await asyncio.sleep(0)
        assert done == [threading.current_thread()] * 2

    interval_s = sys.getswitchinterval()
    asyncio.run(main())
    assert threads[0] is threads[1] is not threading.current_thread()
    assert sys.getswitchinterval() == interval_s
