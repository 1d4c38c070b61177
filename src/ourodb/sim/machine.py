"""A simulated machine: its clock, disk and place in the network, and the process that runs on it.

What can happen to it:

    kill         the process dies; the kernel notifies its peers, and the disk keeps the settled writes
    lose_power   the machine dies too: no peer is notified, and a random prefix of the unsynced writes survives
    pause        the process freezes until it resumes, while the kernel keeps its connections open
    stop         the process shuts down cleanly
    start        a new process starts on the same disk; one that fails to start is retried after a delay
    change_disk  the disk is swapped for an empty one, or for the previous one
    turn_away    the cluster refuses the program, as the scenario allows, and it exits

A new process inherits only the disk and the clock. It calls its program one loop pass at a time (``program``).

A pass takes virtual time. Events that arrive meanwhile are handled together in the next pass, so nodes batch under load
as in production. A paused process (SIGSTOP) has no passes, and its events wait.

After each step the machine's witness, if any, checks the program from outside.

A process can die between any two steps: before or after any message, between settling and sending, and between two
lanes of its output (``die_after``). Its timers, callbacks and unsettled writes die with it.
"""

from __future__ import annotations

from collections.abc import Callable
from operator import call
from typing import Any, Final, Protocol

from ourodb.base import limits
from ourodb.base.ports import Address, Ports
from ourodb.config import Config
from ourodb.errors import OuroError
from ourodb.sim.chance import Chance
from ourodb.sim.clock import SimClock
from ourodb.sim.disk import Disk, SimStore
from ourodb.sim.link import Connection, Lane, SimTransport
from ourodb.sim.loop import Loop
from ourodb.sim.network import Network
from ourodb.sim.program import Program
from ourodb.sim.tasks import MS, US, S, Script
from ourodb.sim.trace import Kind, Trace

PASS_NS: Final = 20 * US
"""The fixed cost of a pass."""
ITEM_NS: Final = 15 * US
"""The cost of each event in a pass."""

Item = tuple[int, Callable[[Any], None], Any, bytes]
"""(kind, action, argument, bytes for the trace)"""

START_AGAIN_NS: Final = 1 * S

HEAL_AFTER_S: Final = 600
"""Longer than any run, so the cluster never removes a dead node by itself."""

Build = Callable[["Machine", Ports], Program]
"""Builds the program of a new process, without starting it."""


class InvariantBroken(Exception):
    """An invariant is violated. The message says which, on which node, and what was found."""


class Witness(Protocol):
    """Observes programs from outside without changing them."""

    def after_step(self, index: int) -> None:
        """Check the process on machine ``index`` after a step: it has handled one event, or settled.

        Raises:
            InvariantBroken: the run ends at this step.
        """
        ...

    def on_healed(self) -> Script[list[str]]:
        """Return the problems found after healing and the quiet period, before the final reads."""
        ...


Refuses = Callable[[Any, Any, Address, Address | None], str | None]
"""Returns why the first program rejects a handshake with the second, or None. The addresses are the second program's
own, and the one that the first dialled (None if the second dialled).
"""


class Client(Protocol):
    """A process's end of a client's stream; see ``stream.ServerEnd``."""

    def flush(self) -> None: ...

    def on_process_gone(self, *, with_machine: bool) -> None: ...


class Site:
    """What the machines of one run share.

    Attributes:
        seed: the source of all randomness.
        loop, trace, chance, network: see their modules.
        machines: the cluster's machines, sorted by index. Position equals index until one is removed.
        running: the process whose pass is running, or None.
    """

    def __init__(self, seed: int, *, story: bool) -> None:
        self.seed = seed
        self.loop = Loop()
        self.trace = Trace(story=story)
        self.chance = Chance.of_seed(seed)
        self.network = Network(self.loop, self.trace, self.chance.child("network"))
        self.machines: list[Machine] = []
        self.running: Process | None = None

    def tell(self, who: str, text: str) -> None:
        """Add a line to the story."""
        self.trace.tell(self.loop.now_ns, who, text)


class Machine:
    """The host of one node.

    Attributes:
        index: its place in the network, from 0.
        name: for people.
        address: where its process listens for peers.
        native: where it listens for clients.
        data_center, rack: its location.
        clock, disk: its own.
        process: the running process, or None.
        is_powered: it has power.
        is_gone: it was removed, and never starts again.
        host: its failure domain; by default the machine alone.
        build: builds its programs.
        sync_period_ms: see ``disk.SimStore``.
        runs: processes started so far.
        deaths: how many of them were killed or lost power.
        witness: called after each step; ``build`` sets it.
        refuses: returns why its program rejects a handshake; None accepts every peer.
        tokens: how many its node takes when it joins.
        heal_after_s: how long a peer is down before this node considers it permanently dead.
        range_entries_max: log entries that it keeps of a range for unresponsive replicas.
        archive_bytes_max: what it keeps on disk beyond these.
        stream_bytes_per_s: its streaming rate when it gains rows; 0 is unlimited.
        repair_every_s: interval between repairs of its ring replicas; 0: only urgent ones, since repairs would hide the
            bugs that a run looks for.
        holds_upgrade: it runs with ``--upgrade hold``.
        hint_window_s: how long it keeps hints for a peer.
        options: further options of its node, by their names in ``Config``.
        replaces: id of the node that it replaces; 0 for none.
        may_be_refused: the cluster may refuse its program without failing the run.
        has_handed_over: it was removed, and the cluster has every write that it accepted.
        is_stranger: it has an empty disk for now, so the cluster may refuse it too.
    """

    def __init__(
        self, world: Site, index: int, build: Build, data_center: str, rack: str, sync_period_ms: int | None
    ) -> None:
        self.world = world
        self.index = index
        self.name = f"node{index + 1}"
        host = f"10.0.{(index + 1) >> 8}.{(index + 1) & 255}"
        self.address: Address = (host, 7000)
        self.native: Address = (host, 9042)
        self.data_center = data_center
        self.rack = rack
        self.host = self.name
        self.build = build
        self.sync_period_ms = sync_period_ms
        chance = world.chance.child(f"machine {index}")
        self._chance = chance
        self.clock = SimClock(
            world.loop,
            drift_ppm=chance.between(-50, 50),
            offset_us=chance.between(-2_000, 2_000),
            uptime_ns=chance.between(10 * S, 1_000_000 * S),
        )
        self.disk = Disk(chance.child("disk"))
        self.process: Process | None = None
        self.is_powered = True
        self.is_gone = False
        self.runs = 0
        self.deaths = 0
        self.witness: Witness | None = None
        self.refuses: Refuses | None = None
        self.tokens = Config().num_tokens
        self.heal_after_s = HEAL_AFTER_S
        self.range_entries_max = limits.RANGE_LOG_ENTRIES_MAX
        self.archive_bytes_max = limits.ARCHIVE_BYTES_MAX
        self.stream_bytes_per_s = 0
        self.repair_every_s = 0
        self.hint_window_s = limits.HINT_WINDOW_S
        self.holds_upgrade = self.holds_clock_steps = False
        self.replaces = 0
        self.options: dict[str, Any] = {}
        self.may_be_refused = self.is_stranger = self.has_handed_over = False
        self._begins_anew = False
        world.network.machines[self.address] = self

    @property
    def program(self) -> Any:
        """The running program. There must be one."""
        assert self.process is not None
        return self.process.program

    @property
    def is_ready(self) -> bool:
        """Whether this machine can serve clients."""
        process = self.process
        return process is not None and not process.is_paused and process.is_ready

    def start(self) -> None:
        """Start the program on the current disk, restoring power if necessary."""
        if self.is_gone:
            return
        assert self.process is None
        if not self.is_powered:
            self.is_powered = True
            self.clock.reboot(self._chance.between(5 * S, 60 * S))
            self.world.network.power(self.index, on=True)
        self.runs += 1
        self._begins_anew = False
        self._happens(Kind.START, f"starts, run {self.runs}")
        self.process = Process(self, self.runs)

    def kill(self) -> None:
        """SIGKILL."""
        process = self.process
        assert process is not None
        self.process = None
        self.deaths += 1
        process.end(with_machine=False)
        self.disk.lose_unsettled()
        self._happens(Kind.KILL, "is killed")

    def on_start_failed(self, error: OuroError) -> None:
        """Kill a program that refuses to start, and retry after a delay, as a supervisor would."""
        self.world.tell(self.name, f"can't start: {error}")
        self.kill()
        self.world.loop.after(START_AGAIN_NS, self._start_again, self.runs)

    def _start_again(self, runs: int) -> None:
        if runs == self.runs and self.is_powered and self.process is None:
            self.start()

    def lose_power(self) -> None:
        """Cut the power at once, whether or not a process runs."""
        process, self.process = self.process, None
        self.is_powered = False
        self.world.network.power(self.index, on=False)
        if process is not None:
            self.deaths += 1
            process.end(with_machine=True)
        self.disk.lose_unsettled()
        summary = self.disk.lose_unsynced()
        self._happens(Kind.POWER_LOSS, f"loses its power; {summary}")

    def change_disk(self, disk: Disk) -> Disk:
        """Swap in another disk and return the old one. The power must be off."""
        assert not self.is_powered
        before, self.disk = self.disk, disk
        self._happens(Kind.STOP, "gets another disk")
        return before

    def new_disk(self) -> Disk:
        """Return an empty disk for ``change_disk``."""
        return Disk(self._chance.child(f"disk of run {self.runs + 1}"))

    def turn_away(self, reason: str) -> None:
        """End the running program because the cluster has refused it, and log the reason."""
        assert self.may_be_refused or self.is_stranger
        if self.process is None:
            # It has already exited.
            return
        self.world.tell(self.name, f"is refused: {reason}")
        self.kill()

    def pause(self) -> None:
        """SIGSTOP."""
        assert self.process is not None
        self.process.is_paused = True
        self._happens(Kind.PAUSE, "is paused")

    def resume(self) -> None:
        """SIGCONT. A machine that has left its cluster may have been taken away during the pause."""
        if self.process is not None:
            self.process.resume()
            self._happens(Kind.RESUME, "resumes")

    def stop(self) -> None:
        """SIGTERM: the program stops in its next pass, and the process exits cleanly in the pass after that."""
        process = self.process
        assert process is not None
        process.post(Kind.STOP, self._stop, process)

    def begin_anew(self) -> None:
        """Restart the process cleanly, at the program's request."""
        if not self._begins_anew:
            self._begins_anew = True
            self.stop()

    def _stop(self, process: Process) -> None:
        process.program.stop()
        process.post(Kind.STOP, self._end, process)

    def _end(self, process: Process) -> None:
        process.store.close()
        self.process = None
        process.end(with_machine=False)
        self._happens(Kind.STOP, "stops")
        if self._begins_anew:
            self.start()

    def jump(self, by_us: int) -> None:
        """Move its wall clock forward or back."""
        self.clock.jump(by_us)
        self._happens(Kind.CLOCK, f"has its clock set by {by_us / 1e6:+.3f} s")

    def _happens(self, kind: int, text: str) -> None:
        self.world.trace.note(self.world.loop.now_ns, self.index, kind)
        self.world.tell(self.name, text)


class SimTimer:
    """Implements ``ports.Timer``."""

    __slots__ = ("_process", "callback")

    def __init__(self, process: Process, callback: Callable[[], None]) -> None:
        self._process = process
        self.callback: Callable[[], None] | None = callback

    def cancel(self) -> None:
        self.callback = None

    def due(self, _: object) -> None:
        """Queue the callback for the process's next pass."""
        if self.callback is not None:
            self._process.take(Kind.TIMER, SimTimer.run, self)

    def run(self) -> None:
        callback, self.callback = self.callback, None
        if callback is not None:
            callback()


class Process:
    """One run of a program. Implements ``ports.Scheduler`` for it; timers drift with the machine's clock.

    Attributes:
        machine, index, address: its machine, and that machine's index and address.
        number: counts the machine's processes.
        program: exists from the first pass on.
        ports, store, transport: its ports.
        is_built: ``program`` exists.
        is_alive: it hasn't died.
        is_paused: it runs no passes.
        slowness: multiplies the duration of its passes.
    """

    def __init__(self, machine: Machine, number: int) -> None:
        world = machine.world
        self.machine = machine
        self.world = world
        self.network = world.network
        self.index = machine.index
        self.address = machine.address
        self.number = number
        self.is_alive = True
        self.is_paused = False
        self._is_settling = False
        self.slowness = 1
        self.program: Program
        self.is_built = False
        self._loop = world.loop
        self._trace = world.trace
        self._inbox: list[Item] = []
        self._is_planned = False
        self._is_in_pass = False
        self._busy_until_ns = world.loop.now_ns
        self._is_armed = False
        self._is_dying = False
        """It is dead, or ``die_after`` counts its steps."""
        self._steps_left = 0
        self._die = machine.kill
        self._incoming: dict[tuple[Address, int], Connection] = {}
        self._clients: dict[Client, None] = {}
        self._unanswered: dict[Client, None] = {}
        self._marked: list[Lane] = []
        self.transport = SimTransport(self)
        self.store = SimStore(
            machine.disk, self, world.loop, world.trace, self.index, sync_period_ms=machine.sync_period_ms
        )
        self.ports = Ports(
            clock=machine.clock,
            random=world.chance.child(f"node {self.index} run {number}"),
            scheduler=self,
            store=self.store,
            transport=self.transport,
            arm=self.arm,
            holds_clock_steps=machine.holds_clock_steps,
        )
        self.post(Kind.START, self._start, None, number.to_bytes(4, "big"))

    def _start(self, _: object) -> None:
        try:
            self.program = self.machine.build(self.machine, self.ports)
            self.is_built = True
            self.program.start()
        except OuroError as error:
            # The program reports why it can't start, and exits.
            self.machine.on_start_failed(error)

    @property
    def is_ready(self) -> bool:
        """Whether clients may connect."""
        return self.is_built and self.program.is_ready

    # Passes

    def post(self, kind: int, action: Callable[[Any], None], argument: Any, data: bytes = b"") -> None:
        """Queue ``action(argument)`` for a pass. Does nothing if the process has died.

        Args:
            data: for the trace.
        """
        if self.is_alive:
            self._inbox.append((kind, action, argument, data))
            self._plan()

    def take(self, kind: int, action: Callable[[Any], None], argument: Any, data: bytes = b"") -> None:
        """Like ``post``, for loop events, which never run inside a pass: an idle process starts a pass at once."""
        if self.is_alive:
            self._inbox.append((kind, action, argument, data))
            self._wake()

    def take_messages(self, action: Callable[[bytes], None], messages: list[bytes]) -> None:
        """Like ``take``, for a peer's messages that arrived together. They arm the pass."""
        if self.is_alive:
            for message in messages:
                self._inbox.append((Kind.RECEIVE, action, message, message))
            self._is_armed = True
            self._wake()

    def soon(self, callback: Callable[[], None]) -> None:
        self.post(Kind.SOON, call, callback)

    def after(self, delay_ms: int, callback: Callable[[], None]) -> SimTimer:
        timer = SimTimer(self, callback)
        self._loop.after(self.machine.clock.real_ns(delay_ms * MS), timer.due)
        return timer

    def arm(self) -> None:
        """Make this pass end with ``Program.settle``."""
        if not self._is_armed:
            self._is_armed = True
            self._plan()

    def mark(self, lane: Lane) -> None:
        """Schedule a flush of the lane at the end of this pass."""
        self._marked.append(lane)
        if not self._is_armed and not self._is_settling:
            self.arm()

    def _wake(self) -> None:
        if not self._is_planned and self._loop.now_ns >= self._busy_until_ns:
            self._pass(None)
        else:
            self._plan()

    def _plan(self) -> None:
        if not self._is_planned and not self._is_in_pass and not self.is_paused:
            self._is_planned = True
            self._loop.at(max(self._loop.now_ns, self._busy_until_ns), self._pass)

    def _can_run(self) -> bool:
        return self.is_alive and not self.is_paused

    def _pass(self, _: object) -> None:
        self._is_planned = False
        if not self._can_run():
            return
        self._is_in_pass = True
        self.world.running = self
        inbox, self._inbox = self._inbox, []
        now_ns, machine = self._loop.now_ns, self.machine
        for kind, action, argument, data in inbox:
            if self._is_dying and not self._may_step():
                return
            self._trace.note(now_ns, self.index, kind, data)
            action(argument)
            if machine.witness is not None and self.is_alive:
                machine.witness.after_step(self.index)
        if self._is_armed or self._unanswered:
            self._is_armed = False
            if self._is_dying and not self._may_step():
                return
            self._is_settling = True
            self.program.settle()
            self._is_settling = False
            if machine.witness is not None and self.is_alive:
                machine.witness.after_step(self.index)
        if self._marked or self._unanswered:
            self._send()
        if not self.is_alive:
            return
        self.world.running = None
        self._is_in_pass = False
        self._busy_until_ns = now_ns + (PASS_NS + ITEM_NS * len(inbox)) * self.slowness
        if self._inbox or self._is_armed or self._unanswered:
            self._plan()

    def _send(self) -> None:
        """Transmit the output of this pass."""
        marked, self._marked = self._marked, []
        for lane in marked:
            if not self._is_dying or self._may_step():
                lane.flush()
        unanswered, self._unanswered = self._unanswered, {}
        for client in unanswered:
            if not self._is_dying or self._may_step():
                client.flush()

    def _may_step(self) -> bool:
        """Count a step of a dying process, and return whether it is still alive."""
        self._steps_left -= 1
        if self.is_alive and self._steps_left < 0:
            self._die()
        return self.is_alive

    def die_after(self, steps: int, *, with_machine: bool = False) -> None:
        """Die after this many more steps, even in the middle of a pass.

        Args:
            with_machine: the machine loses power; otherwise the process is killed.
        """
        self._is_dying, self._steps_left = True, steps
        self._die = self.machine.lose_power if with_machine else self.machine.kill

    # Clients and peers

    def refusal_of(self, other: Process, called: Address | None = None) -> str | None:
        """Return why the program rejects a handshake with ``other``; None if it accepts, or either isn't built yet.

        Args:
            called: the address that this process dialled; None if ``other`` dialled.
        """
        refuses = self.machine.refuses
        if refuses is None or not self.is_built or not other.is_built:
            return None
        return refuses(self.program, other.program, other.address, called)

    def accept(self, connection: Connection, lane: tuple[Address, int]) -> None:
        """Accept a connection for one lane of a peer's link, and close that lane's older connection."""
        older = self._incoming.get(lane)
        if older is not None:
            older.fence()
        self._incoming[lane] = connection
        self.transport.link(lane[0]).recover()

    def close_incoming(self, address: Address) -> None:
        """Close all incoming connections from this peer."""
        for lane in [lane for lane in self._incoming if lane[0] == address]:
            connection = self._incoming.pop(lane)
            connection.fence()
            connection.refuse()

    def add_client(self, client: Client) -> None:
        self._clients[client] = None

    def remove_client(self, client: Client) -> None:
        self._clients.pop(client, None)
        self._unanswered.pop(client, None)

    def answer(self, client: Client) -> None:
        """Schedule a flush of this client's output at the end of the pass."""
        self._unanswered[client] = None
        self._plan()

    # Life and death

    def resume(self) -> None:
        self.is_paused = False
        if self._inbox or self._is_armed or self._unanswered:
            self._plan()

    def end(self, *, with_machine: bool) -> None:
        """End the process.

        Args:
            with_machine: the machine died too, so peers and clients aren't notified.
        """
        self.is_alive, self._is_dying = False, True
        self.world.running = None
        self._inbox.clear()
        for lane in self.transport.lanes():
            lane.close(with_machine=with_machine)
        if not with_machine:
            for connection in self._incoming.values():
                connection.refuse()
        for client in list(self._clients):
            client.on_process_gone(with_machine=with_machine)
        self._clients.clear()
