"""Steps the clocks of whole machines, and checks which commits a time names.

A run has one of two stories. Either the clocks are right, and all machines or one of them are wrong for a while. Or all
are wrong from the start, are corrected, and the operator accepts that. A new machine gets the others' error.

The judge is the simulator's own time. A node may refuse a time, or else must name all commits that were acknowledged
before it, and none that was sent after it. In the end no node may refuse the present.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Final

from ourodb.base import limits
from ourodb.base.ports import MICROS, Ports
from ourodb.base.timeline import Timeline
from ourodb.node.member import Member
from ourodb.sim.checkers.transcripts import Transcript
from ourodb.sim.clock import EPOCH_US
from ourodb.sim.history import Outcome
from ourodb.sim.machine import Machine
from ourodb.sim.program import Program
from ourodb.sim.workloads.stage import NeverDone, Script
from ourodb.sim.world import World

FOLLOWED_S_MAX: Final = 90
"""The largest step that a run can last long enough for the cluster to follow by itself."""
STEPS_S: Final = (4, FOLLOWED_S_MAX, 86_400, 365 * 86_400)
TOLERANCE_US: Final = MICROS
"""The oracle's successor starts at the ceiling, which is so far ahead at half speed."""
LOOK_S: Final = 0.5
LOOKS_MAX: Final = 60


class Clocks:
    """The time server of a world's machines. It must exist before they start."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._chance = chance = world.chance.child("clocks")
        self._step_us = chance.choice(STEPS_S) * chance.choice((1, -1)) * MICROS
        self._is_corrected = chance.one_in(3)
        self._error_us = self._step_us if self._is_corrected else 0
        self._only_host = ""
        """If set, the other hosts' clocks are right."""
        self._errors_us: dict[Machine, int] = {}
        self._right_since_us = 0
        """Times before a correction mean what the clocks showed then."""
        self._named: list[tuple[str, int, int]] = []
        """Who has named a moment, for which true time."""
        for machine in world.machines:
            machine.build = partial(self._build, machine.build)

    def _build(self, build: Callable[[Machine, Ports], Program], machine: Machine, ports: Ports) -> Program:
        self._set(machine)
        return build(machine, replace(ports, holds_clock_steps=True))

    def _set(self, machine: Machine) -> None:
        error_us = self._error_us if self._only_host in ("", machine.host) else 0
        if by_us := error_us - self._errors_us.get(machine, 0):
            machine.jump(by_us)
        self._errors_us[machine] = error_us

    def _set_all(self, error_us: int) -> None:
        self._error_us = error_us
        for machine in self._world.machines:
            self._set(machine)

    def _true_us(self) -> int:
        return EPOCH_US + self._world.loop.now_ns // 1000

    def _nodes(self) -> list[Member]:
        return [machine.program.member for machine in self._world.ready]

    def run(self) -> Script[None]:
        """Step the clocks while the clients work. A wrong step may last until ``set_right``."""
        chance = self._chance
        yield self._world.sleep(chance.below(3_000) / 1000)
        if self._is_corrected:
            self._right_since_us = self._true_us()
            self._set_all(0)
            yield from self._watch(chance.below(8))
            yield from self._accept()
        else:
            self._only_host = chance.choice(self._world.machines).host if chance.one_in(4) else ""
            self._set_all(self._step_us)
            yield from self._watch(chance.below(16))
            if not chance.one_in(3):
                self._set_all(0)
        yield from self._watch(6)

    def _accept(self) -> Script[None]:
        """As ``ouro clock --accept``, through any node, until all have followed."""
        for _ in range(LOOKS_MAX):
            nodes = self._nodes()
            if all(abs(node.ports.clock.wall_us() - self._true_us()) < TOLERANCE_US for node in nodes):
                return
            node = self._chance.choice(nodes)
            node.ports.scheduler.soon(partial(_accept_at, node))
            yield from self._watch(1)
        raise NeverDone("the cluster doesn't follow the corrected clocks")

    def _watch(self, looks: int) -> Script[None]:
        for _ in range(looks):
            yield self._world.sleep(LOOK_S)
            for node in self._nodes():
                self.ask(f"node {node.peers.me}", node.clock_watch.timeline(), node.ports.clock.wall_us())

    def ask(self, who: str, timeline: Timeline, present_us: int) -> None:
        """Have a timeline name the moment of some past time. Times after its owner's present are refused anyway."""
        since_us = self._right_since_us or EPOCH_US
        time_us = self._chance.between(since_us, self._true_us())
        moment = timeline.timestamp_of(time_us)
        if isinstance(moment, int) and time_us <= present_us:
            self._named.append((who, time_us, moment))

    def set_right(self) -> Script[None]:
        """End the step, and wait until every node names the present."""
        self._set_all(0)
        # In a long run the cluster has followed a small step by itself, so the correction is another one.
        yield from self._accept()
        for _ in range(LOOKS_MAX):
            yield from self._watch(1)
            present_us = self._true_us() + limits.CLOCK_LEAD_US_MAX
            if all(
                isinstance(node.clock_watch.timeline().timestamp_of(present_us), int)
                for node in self._nodes()
            ):
                return
        raise NeverDone("times are still refused, although the clocks are right")

    def problems(self, transcripts: Sequence[Transcript]) -> list[str]:
        commits = [one for one in transcripts if one.outcome is Outcome.DONE and one.writes and one.at_us]
        found = []
        for who, time_us, moment in self._named:
            time_ns, tolerance_ns = (time_us - EPOCH_US) * 1000, TOLERANCE_US * 1000
            for one in commits:
                if one.ended_ns < time_ns - tolerance_ns and one.at_us > moment:
                    found.append(f"at {who}, the time {time_ns / 1e9:.6f} lacks {one}")
                elif one.committing_ns > time_ns + tolerance_ns and one.at_us <= moment:
                    found.append(f"at {who}, the time {time_ns / 1e9:.6f} has the later {one}")
        return found[:3]


def _accept_at(node: Member) -> None:
    if node.foundation.time.step_us:
        node.metadata.submit_member(node.clock_watch.following(), lambda outcome: None)
