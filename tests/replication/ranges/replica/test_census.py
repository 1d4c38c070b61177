"""What nodes tell each other of their replicas.

If this fails, compiled nodes send other bytes than those that aren't, and a seed has two traces.
"""

from __future__ import annotations

from msgspec.msgpack import decode, encode

from ourodb.replication.ranges.replica.census import NOT_WHOLE, CopyState


def test_equal_states_are_equal_bytes() -> None:
    term, index = NOT_WHOLE
    assert encode(CopyState(1, last=NOT_WHOLE)) == encode(CopyState(1, last=(term, index)))
    assert decode(encode({"range": 1}), type=CopyState).last == NOT_WHOLE
