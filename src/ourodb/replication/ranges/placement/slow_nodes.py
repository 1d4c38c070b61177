"""Finds out whether this node is much slower than the others, so that it should lead nothing.

While the cluster has ranges, each node probes a few neighbours at random intervals. It measures their *jitter*: the
median difference between successive round trips. A throttled processor or a full link raises it; distance, a new route
and a single pause don't. While one neighbour's round trips have grown, every other probe is padded, so that a
narrow link shows even if its queue is steady or empty. A node *suspects* a neighbour whose jitter is far above that of
its other neighbours, and says so in its answers. It suspects none if the padding shows that its other links are narrow
too: any leader would fill those.

A node declares itself slow if most neighbours suspect it, or if its fsyncs surely take far longer than theirs. Both
rules compare, so a cluster that is busy all over has no slow node. Nor is a node slow that is late because it does much
work: its successor would be just as late. Gossip spreads the verdict, and ``preferred_leader`` acts on it.

A probe is a PING with the request number ``PROBE``, and its answer has the same form:

    u64 the prober's clock (ms) | u8 the sender suspects the receiver | i32 its fsync (ms; -1: unknown) | padding

Source: RFC 3550, section 6.4.1 (jitter); Huang et al. 2017, "Gray Failure: The Achilles' Heel of Cloud-Scale Systems".
"""

from __future__ import annotations

import hashlib
import struct
from collections import deque
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from statistics import median_high
from typing import Final

import structlog

from ourodb.base import limits
from ourodb.base.ports import MS_NS, URGENT, Link, NodeId, Ports, Timer
from ourodb.cluster.gossip.gossip import Gossip
from ourodb.cluster.gossip.state import SLOW
from ourodb.cluster.peer.messages import REPLY, Verb
from ourodb.replication.hold_down import HoldDown
from ourodb.replication.peers import Peers

log = structlog.get_logger()

PROBE: Final = 1
BODY: Final = struct.Struct(">Q?i")
PADDING: Final = hashlib.shake_128().digest(limits.SLOW_PROBE_PADDING_BYTES)
"""Bytes that a frame's compression can't shorten."""
UNKNOWN: Final = -1

ANSWERS: Final = "answers"
DISK: Final = "disk"
"""What is slow about a node, as gossip and metrics name it."""


def _window() -> deque[int]:
    return deque(maxlen=limits.SLOW_SAMPLES)


def _reached_ms(samples: Collection[int], count: int) -> int:
    """The greatest value that this many samples reach; UNKNOWN if there are fewer."""
    return sorted(samples)[-count] if len(samples) >= count else UNKNOWN


def _median_ms(samples: Collection[int]) -> int:
    return _reached_ms(samples, limits.SLOW_SAMPLES // 2)


@dataclass(slots=True)
class Neighbour:
    """The measurements of one peer.

    Attributes:
        sampled_ms: when its last answer came, or its silence last counted.
        least_ms: its shortest round trip ever.
        padded_ms: the last round trips of padded probes.
        is_fresh: an answer has given a sample since the last probe.
        suspects_me, fsync_ms: whether it suspects this node, and its fsync time, as it last answered.
    """

    sampled_ms: int
    least_ms: int
    round_trips_ms: deque[int] = field(default_factory=_window)
    differences_ms: deque[int] = field(default_factory=_window)
    padded_ms: deque[int] = field(default_factory=lambda: deque(maxlen=limits.SLOW_SIGNS))
    is_fresh: bool = True
    is_suspect: bool = False
    suspects_me: bool = False
    fsync_ms: int = UNKNOWN

    @property
    def excess_ms(self) -> int:
        """By how much a recent round trip exceeded the shortest, beyond the usual eighth."""
        return max(self.round_trips_ms) - self.least_ms * 9 // 8

    @property
    def is_narrow(self) -> bool:
        """Whether a node can fill this link without counting as busy."""
        padding_ms = min(self.padded_ms, default=0) - min(self.round_trips_ms)
        return padding_ms * limits.BUSY_BYTES_PER_S >= 2 * len(PADDING) * 1000


class SlowNodes:
    """Judges this node, and keeps ``Peers.slow`` up to date.

    Attributes:
        work: returns the loop's CPU time in nanoseconds, and the bytes sent to peers.
    """

    def __init__(self, ports: Ports, peers: Peers, work: Callable[[], tuple[int, int]]) -> None:
        self.work = work
        self._ports = ports
        self._peers = peers
        self._neighbours: dict[NodeId, Neighbour] = {}
        self._timer: Timer | None = None
        self._probes = 0
        self._work: deque[tuple[int, int, int]] = deque(maxlen=limits.SLOW_SAMPLES)
        """The time of each of the last probes, and ``work`` then."""
        self._fsyncs_ms: deque[tuple[int, int]] = deque(maxlen=limits.SLOW_SAMPLES)
        """The least and the most time of each fsync. A busy loop is late to hear of an fsync's end."""
        self._fsync_began_ms: int | None = None
        self._is_writing = False
        self._applied = 0
        self._signs = 0
        """Probes in a row at which this node seemed slow."""
        self._cause = ""
        self._hold_down = HoldDown(*limits.SLOW_HOLD_DOWN_MS)

    def tick(self, gossip: Gossip, has_ranges: bool, applied: int) -> None:
        """Exchange the verdicts with gossip; called every round.

        Args:
            applied: changes while logs of ranges grow here. An idle disk is left alone.
        """
        self._is_writing, self._applied = applied != self._applied, applied
        if not has_ranges:
            self.stop()
        elif self._timer is None:
            self._probe()
        if self._cause != gossip.state_of(self._peers.me).text(SLOW):
            gossip.update(**{SLOW: self._cause})
        self._peers.slow = {
            node: cause
            for node, state in gossip.states.items()
            if (cause := state.text(SLOW)) and gossip.is_up(node)
        }

    def stop(self) -> None:
        """Stop probing, and forget the verdict."""
        if self._timer is not None:
            self._timer.cancel()
        self._timer, self._cause = None, ""
        self._neighbours.clear()

    # Measuring

    def heard(self, link: Link, node: NodeId, flags: int, body: bytes) -> None:
        """Handle a probe, or the answer to one."""
        if not node or len(body) - BODY.size not in (0, len(PADDING)):
            return
        sent_ms, suspects_me, fsync_ms = BODY.unpack_from(body)
        known, now_ms = self._neighbours.get(node), self._peers.now_ms()
        if not flags & REPLY:
            own_ms = _median_ms([most_ms for _, most_ms in self._fsyncs_ms])
            answer = BODY.pack(sent_ms, known is not None and known.is_suspect, own_ms)
            link.send(URGENT, self._peers.message(Verb.PING, answer + body[BODY.size :], PROBE, REPLY))
        elif sent_ms <= now_ms:
            round_trip_ms = now_ms - sent_ms
            if known is None:
                known = self._neighbours[node] = Neighbour(now_ms, round_trip_ms)
            # The answers that come together after a pause give one sample.
            if not known.is_fresh:
                known.differences_ms.append(abs(round_trip_ms - known.round_trips_ms[-1]))
            known.round_trips_ms.append(round_trip_ms)
            if len(body) > BODY.size:
                known.padded_ms.append(round_trip_ms)
            known.least_ms = min(known.least_ms, round_trip_ms)
            known.sampled_ms, known.is_fresh = now_ms, True
            known.suspects_me, known.fsync_ms = suspects_me, fsync_ms

    def _probe(self) -> None:
        peers, now_ms = self._peers, self._peers.now_ms()
        # At a fixed interval, all probes might fall into the moments in which a throttled node runs.
        delay_ms = limits.SLOW_PROBE_MS // 2 + self._ports.random.below(limits.SLOW_PROBE_MS)
        self._timer = self._ports.scheduler.after(delay_ms, self._probe)
        self._probes += 1
        self._work.append((now_ms, *self.work()))
        nodes = self._choose_neighbours()
        self._neighbours = {node: self._neighbours[node] for node in nodes if node in self._neighbours}
        pads = self._probes % 2 and any(map(self._is_worth_padding, self._neighbours.values()))
        for node in nodes:
            body, known = BODY.pack(now_ms, False, UNKNOWN), self._neighbours.get(node)
            if known is not None:
                if not known.is_fresh and now_ms - known.sampled_ms > limits.SLOW_SILENCE_MS:
                    known.differences_ms.append(now_ms - known.sampled_ms)
                    known.sampled_ms = now_ms
                known.is_fresh = False
                if pads:
                    body += PADDING
            peers.links[node].send(URGENT, peers.message(Verb.PING, body, PROBE))
        self._time_fsync(now_ms)
        self._compare_neighbours()
        self._judge(now_ms)

    def _is_worth_padding(self, neighbour: Neighbour) -> bool:
        """Whether a neighbour has slowed more than the others. Padding takes from a link that may be narrow."""
        others = [each.excess_ms for each in self._neighbours.values() if each is not neighbour]
        return bool(others) and neighbour.excess_ms >= max(
            limits.SLOW_PADDED_FROM_MS, 2 * median_high(others)
        )

    def _choose_neighbours(self) -> list[NodeId]:
        """The live members whose ids are next to this node's, on both sides: they choose this node in turn."""
        peers, side = self._peers, limits.SLOW_NEIGHBOURS_MAX // 2
        live = [node for node in peers.links if peers.up.get(node)]
        live.sort(key=lambda node: (node < peers.me, node))
        return list(dict.fromkeys(live[:side] + live[-side:]))

    def _time_fsync(self, now_ms: int) -> None:
        def on_synced(error: Exception | None) -> None:
            self._fsync_began_ms = None
            if error is None:
                # It may have waited for the fsync before it, too.
                waited_ms, late_ms = self._peers.now_ms() - now_ms, round(2 * self._peers.congestion.late_ms)
                self._fsyncs_ms.append((max(waited_ms - late_ms, 0), waited_ms))

        if self._fsync_began_ms is not None:
            waited_ms = now_ms - self._fsync_began_ms
            self._fsyncs_ms.append((waited_ms, waited_ms))
        elif self._neighbours and (self._is_writing or DISK in self._peers.slow.values()):
            self._fsync_began_ms = now_ms
            self._ports.store.sync(on_synced)
        elif self._fsyncs_ms:
            self._fsyncs_ms.popleft()

    # Judging

    def _compare_neighbours(self) -> None:
        # The others count with their upper quartile: where all are late, a median may be low by chance.
        quartiles = {
            node: _reached_ms(each.differences_ms, limits.SLOW_SAMPLES // 4)
            for node, each in self._neighbours.items()
        }
        for node, each in self._neighbours.items():
            jitter_ms = _median_ms(each.differences_ms)
            others = [quartile_ms for other, quartile_ms in quartiles.items() if other != node]
            narrow = sum(other.is_narrow for other in self._neighbours.values() if other is not each)
            # A long way has more jitter than a short one.
            is_late = 2 * jitter_ms >= each.least_ms and _stands_out(jitter_ms, others)
            each.is_suspect = is_late and 2 * narrow <= len(others)

    def _judge(self, now_ms: int) -> None:
        cause = self._find_cause()
        self._signs = self._signs + 1 if cause else 0
        if not self._cause:
            if self._signs >= limits.SLOW_SIGNS:
                log.warning("this node is slow, and hands over its ranges", cause=cause)
                self._hold_down.begin(now_ms)
                self._cause = cause
        elif cause:
            self._hold_down.prolong(now_ms)
            self._cause = cause
        elif self._hold_down.is_over(now_ms):
            log.info("this node is no longer slow")
            self._cause = ""

    def _find_cause(self) -> str:
        """Return what seems slow about this node now; empty if nothing does."""
        neighbours = self._neighbours.values()
        if len(neighbours) < 2:
            return ""
        # From afar, a bad link to the node's location looks like a slow node. One near witness alone may be wrong, too.
        near = [each for each in neighbours if each.least_ms <= limits.SLOW_WITNESS_MS_MAX]
        juries = [near] if len(near) > 1 else [near, list(neighbours)]
        if all(2 * sum(each.suspects_me for each in jury) > len(jury) for jury in juries if jury):
            return "" if self._is_busy() else ANSWERS
        fsync_ms = _median_ms([least_ms for least_ms, _ in self._fsyncs_ms])
        # Otherwise the way to another leader would cost clients more than the disk does.
        matters = fsync_ms >= min(each.least_ms for each in neighbours)
        return DISK if matters and _stands_out(fsync_ms, [each.fsync_ms for each in neighbours]) else ""

    def _is_busy(self) -> bool:
        passed_ms, used_ns, sent_bytes = (
            last - first for first, last in zip(self._work[0], self._work[-1], strict=True)
        )
        return (
            used_ns >= passed_ms * MS_NS * limits.BUSY_PROCESSOR_PERCENT // 100
            or sent_bytes >= passed_ms * limits.BUSY_BYTES_PER_S // 1000
        )


def _stands_out(delay_ms: int, others_ms: list[int]) -> bool:
    """Whether a delay matters to clients, and is far above most of the others that are known."""
    known = [each for each in others_ms if each != UNKNOWN]
    return bool(known) and delay_ms >= max(limits.SLOW_MS_MIN, limits.SLOW_FACTOR * median_high(known))
