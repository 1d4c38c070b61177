"""A lock of the first free row. If this fails, a queue's job stays locked by a worker that never got it."""

from __future__ import annotations

import pytest
from tests.harness.virtual_ring import HOLD, everything_passes
from tests.replication.kv.locking import (
    NEW,
    OLD,
    A,
    B,
    C,
    D,
    has_step,
    is_free,
    lock,
    many_ranges,
    two_ranges,
    waits,
)
from tests.replication.kv.servers.serving import befall

from ourodb.cluster.peer.messages import Verb
from ourodb.replication.kv.gateway.step_sender import StepSender
from ourodb.replication.kv.messages import steps
from ourodb.replication.kv.messages.protocol import (
    FIRST_FREE,
    IF_PRESENT,
    LOCK,
    NO_WAIT,
    UNLOCK,
    UPDATE,
    XID_BITS,
)


def test_a_repeated_step_gives_back_what_the_first_had_locked(monkeypatch):
    def lose_first(sender, piece, start, end, reply):
        if sender.flags & FIRST_FREE and not lost:
            lost.append(reply)
            holder.send(UNLOCK)
            reply = steps.Reply(steps.AGAIN)
        on_reply(sender, piece, start, end, reply)

    ring, lost, on_reply = many_ranges().at(0), [], StepSender._on_reply
    ring.connect().commit({B: OLD})
    lock(holder := ring.connect(), A)
    monkeypatch.setattr(StepSender, "_on_reply", lose_first)
    assert lock(ring.connect(), A, B, flags=FIRST_FREE | NO_WAIT | IF_PRESENT) == [OLD, None]
    assert [bool(record) for record in lost[0].records] == [False, True]
    ring.run_for(0.1)
    assert (is_free(ring, A), is_free(ring, B)) == (False, True)


@pytest.mark.parametrize(("written", "needs_majority"), [({A: b"", B: NEW}, False), ({A: b"", B: b""}, True)])
def test_deleted_rows_cost_a_round_only_if_no_row_is_locked(written, needs_majority):
    ring = many_ranges().at(0)
    ring.connect().commit(written)
    lock(client := ring.connect(), A)
    client.send(UNLOCK)
    ring.run_for(0.1)
    befall(ring, HOLD, lambda each: each.verb == Verb.COPY and each.sender == 1)
    number = client.send(LOCK, [A, B], mode=UPDATE, flags=FIRST_FREE | NO_WAIT | IF_PRESENT)
    assert waits(ring, client, number, 0.02) == needs_majority


def ask_first_free(client, count, *keys):
    flags = FIRST_FREE | NO_WAIT | IF_PRESENT
    return client.send(LOCK, keys, mode=UPDATE, flags=flags, count=1, moment=count << XID_BITS | 7)


@pytest.mark.parametrize("make_ring", [two_ranges, lambda: many_ranges().at(0)], ids=["one server", "many"])
@pytest.mark.parametrize("count", [1, 2, 3, 4])
def test_a_count_takes_the_first_free_rows_of_several_ranges(make_ring, count):
    ring = make_ring()
    ring.connect().commit({B: OLD, D: OLD})
    lock(ring.connect(), B)
    client, taken = ring.connect(), [A, C, D][:count]
    cells = client.wait(ask_first_free(client, count, A, B, C, D)).cells
    assert cells == [OLD if key in taken else None for key in (A, B, C, D)]
    assert [key for key in (A, C, D) if not is_free(ring, key)] == taken


def test_a_row_that_turns_out_free_displaces_the_last_and_can_be_given_back():
    ring = many_ranges().at(0)
    ring.connect().commit({B: OLD, D: OLD})
    lock(holder := ring.connect(), A)
    befall(ring, HOLD, lambda each: has_step(each, steps.UNLOCK))
    holder.send(UNLOCK, count=1)
    client = ring.at(4).connect()
    number = ask_first_free(client, 2, A, B, C, D)
    assert waits(ring, client, number, 0.02)
    ring.fate = everything_passes
    ring.let_in()
    assert client.wait(number).cells == [OLD, OLD, None, None]
    client.send(UNLOCK, [B])
    ring.run_for(0.1)
    assert [key for key in (A, B, C, D) if not is_free(ring, key)] == [A]
