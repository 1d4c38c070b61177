"""The driver of a Raft log: what waits for an fsync, and what happens when the store fails.

If this fails, a node acknowledges entries that a power cut can take back, or stalls behind a disk that it needn't.
"""

from __future__ import annotations

import pytest

from ourodb.base.ports import Ports
from ourodb.cluster.raft.driver import HANGS_MS, Driver
from ourodb.cluster.raft.effects import Apply, Output, Persist, Send
from ourodb.cluster.raft.messages import AppendReply, Entry, EntryKind
from ourodb.errors import Overloaded, StoreError


def entries(index):
    return (Entry(index, 1, EntryKind.COMMAND, b"x"),)


class Owner:
    """Owns a driver, and is its clock, scheduler and store; fsyncs and timers end when a test says so."""

    def __init__(self, *, overlaps):
        self.now_ms = 0
        self.syncs, self.timers, self.events = [], [], []
        self.refusal = None
        ports = Ports(self, self, self, self, None, lambda: None)
        self.driver = Driver(
            ports, self.write, self.send, self.apply, lambda: None, self.failed, overlaps=overlaps
        )

    def monotonic_ns(self):
        return self.now_ms * 1_000_000

    def sync(self, done):
        self.syncs.append(done)

    def after(self, delay_ms, callback):
        self.timers.append(callback)

    def write(self, effect):
        if self.refusal:
            raise self.refusal
        self.events.append(f"write {effect.entries[0].index}")

    def send(self, effect):
        self.events.append(f"send {effect.message.index}")

    def apply(self, effect):
        self.events.append(f"apply {effect.entries[0].index}")

    def failed(self, error):
        self.driver.stop()
        self.events.append(error)

    def take(self, index):
        """A follower gets an entry, acknowledges it, and applies the one before."""
        persist = Persist(1, None, None, entries(index), None)
        self.driver.feed(Output([persist, Send(2, AppendReply(1, True, index)), Apply(entries(index - 1))]))

    def news(self):
        events, self.events = self.events, []
        return events


def test_without_overlapping_everything_waits_for_the_fsync():
    owner = Owner(overlaps=False)
    owner.take(2)
    owner.take(3)
    assert owner.news() == ["write 2"]
    owner.syncs.pop()(None)
    assert owner.news() == ["send 2", "apply 1", "write 3"]
    assert not owner.driver.is_idle
    owner.syncs.pop()(None)
    assert owner.news() == ["send 3", "apply 2"]
    assert owner.driver.is_idle


def test_with_overlapping_a_message_waits_for_earlier_writes_and_nothing_else_waits():
    owner = Owner(overlaps=True)
    owner.take(2)
    owner.take(3)
    owner.driver.feed(Output([], [Send(2, AppendReply(1, True, 1))]))
    assert owner.news() == ["write 2", "apply 1", "write 3", "apply 2", "send 1"]
    first, second = owner.syncs
    first(None)
    assert owner.news() == ["send 2"]
    second(None)
    assert owner.news() == ["send 3"]
    assert owner.driver.is_idle


def test_an_fsync_covers_all_earlier_writes():
    owner = Owner(overlaps=True)
    for index in (2, 3, 4):
        owner.take(index)
    owner.news()
    first, second, third = owner.syncs
    second(None)
    assert owner.news() == ["send 2", "send 3"]
    first(None)
    assert owner.news() == []
    third(None)
    assert owner.news() == ["send 4"]


@pytest.mark.parametrize("overlaps", [True, False])
def test_nothing_follows_a_refused_write(overlaps):
    owner = Owner(overlaps=overlaps)
    owner.refusal = Overloaded("the disk is full")
    owner.take(2)
    assert owner.news() == [owner.refusal]
    assert owner.driver.is_idle


@pytest.mark.parametrize("overlaps", [True, False])
@pytest.mark.parametrize("halts", [True, False])
def test_nothing_is_acknowledged_after_a_failed_fsync_or_a_halt(overlaps, halts):
    owner = Owner(overlaps=overlaps)
    owner.take(2)
    owner.news()
    error = StoreError("the disk is gone")
    if halts:
        owner.driver.halt()
    owner.syncs.pop()(None if halts else error)
    assert owner.news() == ([] if halts else [error])


def test_a_pause_holds_back_entries_in_their_order_but_no_writes():
    owner = Owner(overlaps=True)
    resume = owner.driver.pause()
    owner.take(3)
    owner.driver.put_back(Apply(entries(1)))
    owner.syncs.pop()(None)
    assert owner.news() == ["write 3", "send 3"]
    resume(None)
    assert owner.news() == ["apply 1", "apply 2"]


def test_a_restart_waits_for_an_fsync_and_a_halt_cancels_it():
    owner = Owner(overlaps=True)
    owner.driver.restart(lambda: owner.events.append("cancelled"), 100)
    owner.driver.halt()
    owner.driver.restart(lambda: owner.events.append("start"), 100)
    for timer in owner.timers:
        timer()
    assert owner.news() == []
    (synced,) = owner.syncs
    synced(None)
    assert owner.news() == ["start"]


def test_a_disk_that_stays_silent_hangs():
    owner = Owner(overlaps=True)
    owner.take(2)
    owner.take(3)
    owner.now_ms = HANGS_MS - 1
    assert not owner.driver.hangs
    first, second = owner.syncs
    first(None)
    owner.now_ms += HANGS_MS - 1
    assert not owner.driver.hangs, "it has just answered"
    owner.now_ms += 1
    assert owner.driver.hangs
    second(None)
    assert not owner.driver.hangs
