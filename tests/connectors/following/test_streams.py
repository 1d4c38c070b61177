"""A follower whose nodes fail in the middle of a stream.

Were these to fail, it would lose the rows of a broken connection, or store a position that it hasn't reached.
"""

from __future__ import annotations

import io
import json
import os
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

import pytest
from tests.connectors.following.feeds import Feed, events, line, scan

from ourodb.base import limits
from ourodb.connectors.following.follower import Follower
from ourodb.connectors.following.lines import Lines, ReaderGone
from ourodb.connectors.following.position_file import PositionFile
from ourodb.connectors.following.sink import Away, FollowProblem
from ourodb.connectors.following.streams import batches_of

ORDERS = Feed("orders", {"id": "int", "note": "text"})
MARK = {"position": "end", "mark": "2020-01-01T00:00:00.000000Z"}


class Script:
    """Nodes that answer one request after the other with these lines, or these errors."""

    addresses = ("a:1", "b:1")

    def __init__(self, *answers: Sequence[Any] | Exception) -> None:
        self.answers = list(answers)
        self.asked: list[tuple[str, str]] = []

    @contextmanager
    def get(self, address: str, path: str) -> Iterator[Any]:
        self.asked.append((address, parse_qs(urlsplit(path).query).get("since", [""])[0]))
        answer = self.answers.pop(0)
        if isinstance(answer, Exception):
            raise answer
        yield io.BytesIO(b"".join(one if isinstance(one, bytes) else line(one) + b"\n" for one in answer))


@pytest.fixture(autouse=True)
def no_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "FOLLOW_PAUSE_SECONDS_MIN", 0.0)
    monkeypatch.setattr(limits, "FOLLOW_READ_BYTES", 7)


def follow(nodes: Script, folder: Path) -> bool:
    with (folder / "out").open("ab") as out:
        sink = Lines(out.fileno(), folder / "position")
        try:
            follower = Follower(nodes, sink, lambda _: None, lambda _: None)
            return follower.run(sink.begin([ORDERS.table]), name="test", waits=False)
        finally:
            sink.close()


def test_a_broken_stream_goes_on_at_the_next_node_from_its_last_position(tmp_path: Path) -> None:
    nodes = Script(
        [{"position": "1"}, ORDERS.put(1, "a"), {"position": "2"}, ORDERS.put(2, "lost"), b'{"op":"u","ke'],
        Away("refused"),
        [{"position": "3"}, {"error": "this node is stopping", "retry": True}],
        [{"position": "4"}, ORDERS.put(2, "b"), MARK],
    )
    assert follow(nodes, tmp_path)
    assert [since for _, since in nodes.asked] == ["", "2", "2", "3"]
    assert nodes.asked[0][0] != nodes.asked[1][0]
    assert [row["note"] for *_, row in events((tmp_path / "out").read_text())] == ["a", "b"]
    assert json.loads((tmp_path / "position").read_text()) == {"shop.orders": "end"}


def test_an_error_for_good_ends_it_after_what_came_before(tmp_path: Path) -> None:
    nodes = Script(
        [{"position": "1"}, ORDERS.put(1, "a"), {"position": "2"}, {"error": "dropped", "retry": False}]
    )
    with pytest.raises(FollowProblem, match=r"shop\.orders: dropped"):
        follow(nodes, tmp_path)
    assert json.loads((tmp_path / "position").read_text()) == {"shop.orders": "2"}


def test_one_node_that_does_not_know_the_table_yet_ends_nothing(tmp_path: Path) -> None:
    assert follow(Script(FollowProblem("no such table"), [{"position": "1"}, MARK]), tmp_path)
    with pytest.raises(FollowProblem, match="no such table"):
        follow(Script(FollowProblem("no such table"), FollowProblem("no such table")), tmp_path)


def test_half_a_line_of_a_killed_follower_spoils_no_other(tmp_path: Path) -> None:
    (tmp_path / "out").write_text('{"op":"u","ke')
    follow(Script([{"position": "1"}, MARK]), tmp_path)
    assert json.loads((tmp_path / "out").read_text().splitlines()[1]) == {
        "position": "1",
        "table": "shop.orders",
    }


def test_rows_for_a_closed_pipe_move_no_position(tmp_path: Path) -> None:
    theirs, ours = os.pipe()
    os.close(theirs)
    with closing(Lines(ours, tmp_path / "position")) as sink, pytest.raises(ReaderGone):
        sink.write([ORDERS.batch(ORDERS.put(1, "a"))])
    os.close(ours)
    assert not (tmp_path / "position").exists()


def test_a_break_between_a_truncation_and_its_scan_goes_back_before_both(tmp_path: Path) -> None:
    again = [{"position": "2"}, ORDERS.truncate(), scan("begin", 5), scan("end", 5), MARK]
    nodes = Script([{"position": "1"}, ORDERS.truncate()], again)
    assert follow(nodes, tmp_path)
    assert [since for _, since in nodes.asked] == ["", "1"]
    assert events((tmp_path / "out").read_text()) == [("t", None)]


def test_a_large_round_is_cut_but_not_between_a_scans_end_and_its_position(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(limits, "FOLLOW_BATCH_BYTES", 10)
    said = [ORDERS.put(1, "a"), ORDERS.put(2, "b"), scan("end", 5), {"position": "1"}]
    batches = batches_of(ORDERS.table, map(line, said))
    assert [(len(one.lines), one.position) for one in batches] == [(1, ""), (1, ""), (2, "1")]


def test_a_file_of_positions_has_one_user_and_is_no_other_file(tmp_path: Path) -> None:
    first, second, third = (
        PositionFile(tmp_path / "p"),
        PositionFile(tmp_path / "p"),
        PositionFile(tmp_path / "notes"),
    )
    first.load([])
    with pytest.raises(FollowProblem, match="another ouro follow"):
        second.load([])
    (tmp_path / "notes").write_text("dear diary")
    with pytest.raises(FollowProblem, match="no file of positions"):
        third.load([])
    os.mkfifo(tmp_path / "pipe")
    with pytest.raises(FollowProblem, match="no plain file"):
        PositionFile(tmp_path / "pipe").load([])
    for file in (first, second, third):
        file.close()
