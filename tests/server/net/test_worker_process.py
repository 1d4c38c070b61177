"""Passwords are hashed in another process. If this fails, nobody can log in, or who tries passwords slows others."""

from __future__ import annotations

import asyncio
import os
import signal

import pytest

from ourodb.base.children import NICE
from ourodb.server.net.loop import LoopScheduler
from ourodb.server.net.worker_process import WorkerProcess

pytestmark = pytest.mark.slow


async def call(apart: WorkerProcess, function: object, *arguments: object) -> object:
    answer: asyncio.Future[object] = asyncio.get_running_loop().create_future()
    apart(function, arguments, answer.set_result)  # type: ignore[arg-type]
    async with asyncio.timeout(60):
        return await answer


def test_another_process_answers_and_is_started_again_when_it_was_ended() -> None:
    async def main() -> None:
        apart = WorkerProcess(LoopScheduler(asyncio.get_running_loop()))
        first = await call(apart, os.getpid)
        assert first != os.getpid()
        assert await call(apart, os.getpriority, os.PRIO_PROCESS, 0) == min(
            os.getpriority(os.PRIO_PROCESS, 0) + NICE, 19
        )
        assert isinstance(first, int)
        os.kill(first, signal.SIGKILL)
        second = await call(apart, os.getpid)
        assert second not in (first, os.getpid())

    asyncio.run(main())
