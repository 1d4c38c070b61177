"""The process that joins rows is there when it is needed, and nobody waits for one that isn't."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest

from ourodb.base.installer import how_to_install
from ourodb.base.trust import Trust
from ourodb.errors import InvalidRequest, Overloaded
from ourodb.query.sql_messages import Ask, Question, decode_answer, encode
from ourodb.server.net import engine
from ourodb.server.net.engine import EngineProcess, own_address

pytestmark = pytest.mark.slow

SECONDS_MAX = 20


async def answer(arguments: list[str]) -> Any:
    """What somebody hears who asks something."""
    loop = asyncio.get_running_loop()
    heard: asyncio.Future[Any] = loop.create_future()
    process = EngineProcess(loop, lambda: arguments, 60, "", Trust(), None)
    process.ask(1, b"", heard.set_result)
    found = await asyncio.wait_for(heard, SECONDS_MAX)
    await process.stop()
    return found


def test_packages_that_are_missing_are_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(engine, "PACKAGES", ("nobody_has_this",))
    found = asyncio.run(answer([]))
    assert isinstance(found, InvalidRequest)
    assert how_to_install("sql") in str(found)


def test_who_waits_for_a_process_that_ends_is_told_so() -> None:
    found = asyncio.run(answer(["without", "enough", "arguments"]))
    assert isinstance(found, Overloaded)
    assert "Try again" in str(found)


def test_who_asks_while_it_leaves_waits_for_the_next(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """It leaves as soon as nobody waits: questions come at each moment of that."""
    monkeypatch.setattr(engine, "IDLE_S", 0)
    page = encode(Question(Ask.PAGE, state=bytes(16)))

    async def ask_often() -> list[str]:
        loop = asyncio.get_running_loop()
        process = EngineProcess(
            loop, lambda: ["127.0.0.1", "1", str(tmp_path), "64", "1"], 60, "", Trust(), None
        )
        told = []
        for wait_ms in (0, 0, 1, 3, 10, 30):
            heard: asyncio.Future[Any] = loop.create_future()
            process.ask(len(told), page, heard.set_result)
            told.append(decode_answer(await asyncio.wait_for(heard, SECONDS_MAX)).error)
            await asyncio.sleep(wait_ms / 1_000)
        await process.stop()
        return told

    told = asyncio.run(ask_often())
    assert len(told) == 6
    assert all("isn't kept any more" in each for each in told), told


@pytest.mark.parametrize(
    ("listen", "own"), [("127.0.0.3", "127.0.0.3"), ("0.0.0.0", "127.0.0.1"), ("::", "::1"), ("::1", "::1")]
)
def test_the_process_reaches_the_node_on_its_own_machine(listen: str, own: str) -> None:
    assert own_address(listen) == own
