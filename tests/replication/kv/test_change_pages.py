"""The pages of a change scan keep timestamps, deletions and ``MOVED`` apart."""

import pytest

from ourodb.replication.kv.gateway.spaces import state_key
from ourodb.replication.kv.messages.change_pages import changes_in, cleared_prefix, page_of, page_of_piece
from ourodb.replication.kv.messages.protocol import MOVED, encode_cells
from ourodb.replication.ranges.replica.packing import packed


def test_joined_pages_give_each_change_back() -> None:
    changes = [(9, b"b", b"x" * 5_000), (7, b"a", None), (8, b"b", MOVED)]
    piece = page_of_piece(5, packed(encode_cells([b"c", b"1", b"d", None])))
    page = page_of(changes) + page_of([]) + piece + page_of(changes[:1])
    assert list(changes_in(page)) == [*changes, (5, b"c", b"1"), (5, b"d", None), changes[0]]


def test_page_that_is_cut_off_is_refused() -> None:
    page = page_of([(1, b"a", b"1"), (2, b"b", b"2")])
    for size in range(1, len(page)):
        with pytest.raises(ValueError, match=r"cut off|shorter"):
            list(changes_in(page[:size]))


def test_only_moved_under_a_state_key_is_a_clearing() -> None:
    assert cleared_prefix(state_key(b"database"), MOVED) == b"database"
    assert cleared_prefix(state_key(b"data"), MOVED) == b"data"
    assert cleared_prefix(state_key(b"database"), None) is None
    assert cleared_prefix(b"databaserow", MOVED) is None
