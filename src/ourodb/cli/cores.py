"""``ouro serve --cores N``: runs one process per core, each a full member of the ring.

The parent only supervises. It lays out the members once, saves the layout in the data folder as ``ouro up`` does, and
starts them: core 1 on the given ports, core 2 on the next ones, all with the same host id, which keeps a row's replicas
on different machines. With ``--core-addresses`` each process has its own address and all have the same ports, because
some drivers tell nodes apart by address alone. The parent prefixes each output line with its core's name, and prints
one "ready" line when all processes see each other. With ``--postgres`` only the first process may run PostgreSQL.

The parent logs and restarts a process that dies, at once and then with growing backoff while it keeps dying early. If a
process can't start as configured (exit code 2) on its first try, the parent stops all: a restart won't help. A process
that the cluster has removed (exit code 3) isn't restarted while its data exist. SIGTERM and SIGINT stop all cleanly; if
the parent is killed, the kernel signals the processes to stop.

The processes of a new folder replace a dead machine together (``cluster.metadata.machine_replacement``), so the parent
tells each the addresses of all.
"""

from __future__ import annotations

import asyncio
import os
import secrets
import shlex
import signal
import socket
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from ourodb import NOT_COMPILED, __version__
from ourodb.base.addresses import POSTGRES_URL_LINE, format_address
from ourodb.base.children import child_command
from ourodb.base.contact import is_running, read_contact
from ourodb.base.trust import Trust
from ourodb.cli.output import say
from ourodb.cli.rejoin import program
from ourodb.client.credentials import Credentials
from ourodb.client.local import layout
from ourodb.client.local.agreement import disagreement, look
from ourodb.client.local.layout import LayoutError, NodePlan, RingPlan
from ourodb.client.local.process import CANT_START, WAS_REMOVED, how_it_ended
from ourodb.client.local.residents import residents
from ourodb.client.local.ring import LocalRing
from ourodb.config import CORES_VARIABLE, Config
from ourodb.server.memory import fitted
from ourodb.server.net.names import resolved

READY: Final = " ready: "
PAUSES_S: Final = (0.0, 1.0, 2.0, 5.0, 10.0, 30.0)
"""The backoff before successive restarts; it resets once a process has run for LASTS_S."""
LASTS_S: Final = 60.0
LOOK_EVERY_S: Final = 0.05
STOP_SECONDS_MAX: Final = 60.0
LINE_BYTES_MAX: Final = 1 << 20

OWN_OPTIONS: Final = (
    "cores", "core_addresses", "data", "cql_port", "peer_port", "admin_port", "host_id", "join",
)  # fmt: skip
"""Options that differ between processes, or that the parent handles."""
LEFT_ALONE: Final = "--secret="
"""The processes read the secret from the parent's own source, so that it never leaks onto their command lines."""


def run(config: Config, given: Mapping[str, object], config_file: str | None) -> int:
    """Run until SIGTERM or SIGINT; returns the exit code.

    Args:
        given: the options of the command line; the processes read the environment and the file themselves.
    Raises:
        ConfigurationProblem, LayoutError: it can't start as it was asked to.
    """
    plan = planned(config)
    _check_start(config, plan)
    fitted(replace(config, processes=len(plan.members)))
    layout.save(config.data_path, plan)
    if not config.secret:
        layout.make_secret(config.data_path)
    shared = [f"--config={config_file}"] if config_file else []
    for name, value in given.items():
        if name not in OWN_OPTIONS and value is not None:
            shared.append(f"--{name.replace('_', '-')}={value}")
    if not config.secret:
        shared.append(f"--secret=@{config.data_path / layout.SECRET}")
    return asyncio.run(Cores(config, plan, shared).serve())


def _check_start(config: Config, plan: RingPlan) -> None:
    """Check, before anything is written, that the cores can start.

    Raises:
        LayoutError: they run already, or lack their cluster's secret.
    """
    folder = config.data_path
    if any(is_running(folder / node.name) for node in plan.nodes):
        raise LayoutError(f"the data folder {folder} is in use: its nodes run already")
    if config.secret or (folder / layout.SECRET).exists():
        return
    if config.join:
        raise LayoutError("joining a cluster takes its secret: --secret @FILE")
    if any(layout.holds_store(folder / node.name) for node in plan.nodes):
        raise LayoutError(
            f"the nodes in {folder} have peers, and take their secret, as before: --secret @FILE"
        )


def planned(config: Config) -> RingPlan:
    """The members: those that the folder has, with more of them if there are to be more.

    Raises:
        LayoutError: the folder holds something else, or more of them.
    """
    folder = config.data_path
    saved = layout.load(folder) if layout.is_there(folder) else RingPlan(())
    present = saved.with_those_back(folder) if saved.nodes else None
    if layout.holds_store(folder):
        raise LayoutError(
            f"{folder} holds the data of a node that used one core. For --cores {config.cores}, first move all"
            f" but its secret into the subfolder {folder / 'core1'} (docs/operations/nodes.md)"
        )
    addresses = config.addresses_of_cores
    if addresses and config.advertise:
        raise LayoutError("--core-addresses says where each process is reached; leave --advertise out")
    ports = 1 if addresses else config.cores
    for name, port in (("cql", config.cql_port), ("peer", config.peer_port), ("admin", config.admin_port)):
        if not 0 < port <= 65536 - ports:
            raise LayoutError(f"--{name}-port {port}: --cores {config.cores} takes as many ports from it on")
    if present is not None:
        if not present.is_of_cores:
            raise LayoutError(f"{folder} holds a ring that `ouro up` made")
        if surplus := [node.peer for node in saved.nodes[config.cores :] if not node.has_left]:
            raise LayoutError(
                f"{folder} holds the data of {len(present.nodes)} cores; it can't be run with fewer until the last have"
                f" left and ended. Start it as before, and if they are still members, run: ouro decommission"
                f" {' '.join(surplus)}"
            )
    shared = resolved(config.advertise or config.listen, "--advertise" if config.advertise else "--listen")
    host_id = config.host_id or socket.gethostname()
    nodes = tuple(
        NodePlan(
            name=f"core{number + 1}",
            address=resolved(addresses[number], "--core-addresses") if addresses else shared,
            cql_port=config.cql_port + number % ports,
            peer_port=config.peer_port + number % ports,
            admin_port=config.admin_port + number % ports,
            dc=config.dc,
            rack=config.rack,
            host_id=host_id,
        )
        for number in range(config.cores)
    )
    if present is None:
        first = read_contact(folder / nodes[0].name)
        if first is None or not first.number:
            return RingPlan(nodes)
        # A member's data has been moved here. Its machine isn't new, and has nothing to replace.
        present = RingPlan(nodes[:1], is_formed=True)
    left = [node for node in present.nodes if node.has_left]
    plan = RingPlan(nodes, is_formed=present.is_formed).without(left).after(present)
    if not plan.members:
        raise LayoutError(layout.all_left(folder))
    return plan


@dataclass(slots=True)
class Core:
    """The process of one member.

    Attributes:
        ends: how often in a row it has died early.
        last_line: its last line of output.
        ready: set once it has served clients.
    """

    plan: NodePlan
    process: asyncio.subprocess.Process | None = None
    ends: int = 0
    last_line: str = ""
    ready: asyncio.Event = field(default_factory=asyncio.Event)


class Cores:
    """Supervises the processes of one machine."""

    def __init__(self, config: Config, plan: RingPlan, shared: Sequence[str]) -> None:
        self.config = config
        self.ring = LocalRing(config.data_path, plan)
        self.cores = [Core(node) for node in plan.members]
        self._shared = shared
        self._stopping = asyncio.Event()
        self._exit_code = 0
        self._is_ready = False
        self._url_line = ""
        self._start = secrets.token_hex(8)

    async def serve(self) -> int:
        """Start all, and watch; returns the exit code."""
        loop = asyncio.get_running_loop()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, self._stopping.set)
        watchers = [asyncio.create_task(self._keep(core)) for core in self.cores]
        ready = asyncio.create_task(self._tell_when_ready())
        await self._stopping.wait()
        ready.cancel()
        for core in self.cores:
            if core.process is not None and core.process.returncode is None:
                core.process.terminate()
        done, late = await asyncio.wait(watchers, timeout=STOP_SECONDS_MAX)
        if late:
            _say(f"{len(late)} processes haven't stopped after {STOP_SECONDS_MAX:.0f} s, and are killed")
            for core in self.cores:
                if core.process is not None and core.process.returncode is None:
                    core.process.kill()
            await asyncio.wait(late)
        for watcher in done:
            watcher.result()
        return self._exit_code

    async def _keep(self, core: Core) -> None:
        """Keep one member running."""
        loop = asyncio.get_running_loop()
        while not self._stopping.is_set():
            started_s = loop.time()
            code = await self._run(core)
            # Also during a stop, since the next start may have fewer cores.
            if code == WAS_REMOVED:
                self._leave(core)
                return
            if self._stopping.is_set():
                return
            lasted = loop.time() - started_s > LASTS_S
            core.ends = 0 if lasted else core.ends + 1
            if code == CANT_START and not core.ready.is_set():
                self._exit_code = CANT_START
                self._stopping.set()
                return
            pause_s = PAUSES_S[min(core.ends, len(PAUSES_S)) - 1] if core.ends else 0.0
            who, how = self.ring.called(core.plan), how_it_ended(code)
            when = "at once" if not pause_s else f"in {pause_s:.0f} s"
            _say(f"{who} died ({how}) and is started again {when}; it said last: {core.last_line}")
            try:
                await asyncio.wait_for(self._stopping.wait(), pause_s)
            except TimeoutError:
                continue

    def _leave(self, core: Core) -> None:
        """Record that the cluster has removed this member, so that it is never started or awaited again."""
        _say(f"{self.ring.called(core.plan)} isn't started again; it said last: {core.last_line}")
        self.ring.left([core.plan])
        core.ready.set()
        if not self.ring.nodes and not self._stopping.is_set():
            self._exit_code = WAS_REMOVED
            self._stopping.set()

    async def _run(self, core: Core) -> int:
        """One process of a member, from its start to its end; returns its exit code."""
        process = core.process = await asyncio.create_subprocess_exec(
            *child_command(self._arguments(core.plan), signal.SIGTERM),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
            limit=LINE_BYTES_MAX,
            env={**os.environ, CORES_VARIABLE: shlex.join([*program(), *sys.argv[1:]])},
            # Ctrl-C is for the parent, which then stops all.
            start_new_session=True,
        )
        if self._stopping.is_set():
            process.terminate()
        assert process.stdout is not None
        async for line in process.stdout:
            text = line.decode(errors="replace").rstrip()
            if READY in text and text.startswith("OuroDB "):
                core.ready.set()
            elif text.startswith(POSTGRES_URL_LINE):
                self._url_line = text
                self._tell_url()
            elif NOT_COMPILED in text:
                # It is the same for all cores, and never the reason why one has ended.
                if core is self.cores[0]:
                    sys.stderr.write(f"{core.plan.name} | {text}\n")
            else:
                core.last_line = text
                sys.stderr.write(f"{core.plan.name} | {text}\n")
                sys.stderr.flush()
        return await process.wait()

    def _arguments(self, node: NodePlan) -> list[str]:
        arguments = self.ring.plan.arguments(self.config.data_path, node)
        alone = (LEFT_ALONE,) if self.config.core_addresses else (LEFT_ALONE, "--listen=")
        arguments = [word for word in arguments if not word.startswith(alone)]
        if self.config.join:
            seeds = ",".join(format_address(*seed) for seed in self.config.seeds)
            arguments.append(f"--join={seeds}")
        if self.ring.plan.is_formed:
            # What --replace names is long gone. A process that has lost its data takes its own place.
            arguments.append("--replace=0")
        elif self.config.join and (self.config.replace or self.config.take_back == "on"):
            arguments.append(f"--new-cores={','.join([self._start, *(one.seed for one in self.ring.nodes)])}")
        if self.config.postgres and node.name != self.ring.nodes[0].name:
            # With the bound, it sets memory aside for PostgreSQL's writes.
            keys = fitted(self.config).postgres_keys
            arguments += ["--postgres=0", f"--postgres-keys={keys}"]
        return ["serve", *self._shared, *arguments, "--cores=1", "--core-addresses="]

    async def _tell_when_ready(self) -> None:
        """Once all see each other, say so."""
        loop = asyncio.get_running_loop()
        for core in self.cores:
            await core.ready.wait()
        who = Credentials("", "", named=Trust(), secret=self.config.secret)
        while nodes := self.ring.nodes:
            found = residents(self.config.data_path)
            who.turn_to(self.config.data_path, found)
            places = [replace(node, address=one.host) for node, one in zip(nodes, found, strict=True)]
            if not disagreement(nodes, await loop.run_in_executor(None, look, places, who)):
                break
            await asyncio.sleep(LOOK_EVERY_S)
        else:
            return
        self.ring.formed()
        first, last = nodes[0], nodes[-1]
        ends = (f"-{last.cql_port}", f"-{last.peer_port}", f"-{last.admin_port}")
        if last.address != first.address:
            ends = (f" to {last.cql}", f" to {last.peer}", f" to {last.admin}")
        sys.stdout.write(
            f"OuroDB {__version__} ready: {len(nodes)} cores, CQL on {first.cql}{ends[0]},"
            f" peers on {first.peer}{ends[1]}, admin on {first.admin}{ends[2]},"
            f" data in {self.config.data_path.resolve()}\n"
        )
        sys.stdout.flush()
        self._is_ready = True
        self._tell_url()

    def _tell_url(self) -> None:
        """Scripts take the first line for the ready one."""
        if self._is_ready and self._url_line:
            say(self._url_line)


def _say(text: str) -> None:
    say(f"ouro serve: {text}", sys.stderr)
