"""The order in which a loader sends pieces, to an admin port that the test plays."""

from __future__ import annotations

import asyncio
import threading
import time
from pathlib import Path
from typing import Any

import pytest

from ourodb.backup import jobs
from ourodb.backup.contents.reader import SCRATCH
from ourodb.backup.load.loader import _sending
from ourodb.backup.load.pieces import Piece, decode_piece
from ourodb.base import limits
from ourodb.client.admin import AdminError
from ourodb.server.admin.restore_routes import clear

SPANS = [(b"", None)]


def piece(number: int, *, is_open: bool = False) -> Piece:
    return Piece(number, SPANS, [] if is_open else SPANS, [], False, b"\x00", 0)


class Port:
    """Answers the first piece only once the second has come."""

    address = "the node"

    def __init__(self, refused: int = 0) -> None:
        self.events: list[int] = []
        """A piece's number when it comes, and the negative when it is answered."""
        self._second = threading.Event()
        self._refused = refused

    def call(self, path: str, body: bytes) -> dict[str, Any]:
        number = decode_piece(body).incarnation
        self.events.append(number)
        if number == 1:
            assert self._second.wait(60)
        self._second.set()
        self.events.append(-number)
        return {"written": number != self._refused}


def test_a_partition_goes_on_only_after_its_start_is_on_disk() -> None:
    """Broken, a node notes a partition as loaded whose first rows it never got."""
    port = Port()
    sizes = list(_sending([port, port], iter([piece(1), piece(2, is_open=True), piece(3)])))
    assert len(sizes) == 3
    assert sorted(port.events[:4]) == [-2, -1, 1, 2]
    assert port.events[4:] == [3, -3]


def test_nothing_follows_a_start_that_was_refused() -> None:
    port = Port(refused=2)
    with pytest.raises(AdminError, match="another loader"):
        list(_sending([port, port], iter([piece(1), piece(2, is_open=True), piece(3)])))
    assert 3 not in port.events


def test_a_node_deletes_only_what_its_jobs_have_fetched(tmp_path: Path) -> None:
    cache = tmp_path / "restore"
    for name in (f"{SCRATCH}1/store", "snapshots"):
        (cache / name).mkdir(parents=True)
    clear(cache)
    assert [path.name for path in cache.iterdir()] == ["snapshots"]
    (cache / "snapshots").rmdir()
    clear(cache)
    assert not cache.exists()


@pytest.mark.slow
def test_a_job_pauses_while_the_loop_is_busy(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(jobs, "child_command", lambda arguments: ["sleep", "600"])
    monkeypatch.setattr(limits, "JOB_BUSY_FRACTION", 0.0)

    def until(job: jobs.Job, state: str) -> None:
        while (
            not job._process or f"State:\t{state}" not in Path(f"/proc/{job._process.pid}/status").read_text()
        ):
            time.sleep(0.002)

    async def watch() -> str:
        ended = asyncio.Event()
        job = jobs.Job([], {}, lambda job: ended.set(), gives_way=True)
        for state in "TST":
            await asyncio.to_thread(until, job, state)
        job.stop()
        await asyncio.wait_for(ended.wait(), 60)
        return job.error

    assert asyncio.run(watch()) == "it was stopped"
