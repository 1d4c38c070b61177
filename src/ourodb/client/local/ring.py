"""A ring in a folder of this machine: its layout, and the processes of its nodes.

Nodes start in parallel, because a joining node retries its seeds until they are up. Only a pid file identifies a
process as ours, so other processes on this machine are never touched.
"""

from __future__ import annotations

import fcntl
import os
import signal
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from ourodb.base.contact import read_contact
from ourodb.client.local import layout
from ourodb.client.local.layout import LayoutError, NodePlan, RingPlan
from ourodb.client.local.process import (
    command_of,
    end,
    last_lines,
    listener,
    note,
    running,
    start_detached,
    staying_small,
    who_listens,
)
from ourodb.config import expanded

LOCK: Final = ".lock"
POLL_S: Final = 0.01
PASSWORD_OPTION: Final = "--postgres-password="
PASSWORD_VARIABLE: Final = "OURO_POSTGRES_PASSWORD"


class LocalRing:
    """One ring.

    Attributes:
        folder: absolute.
    """

    def __init__(self, folder: Path, plan: RingPlan) -> None:
        self.folder = expanded(folder).absolute()
        self.plan = plan
        self._started: dict[str, subprocess.Popen[bytes]] = {}
        self._log_starts: dict[str, int] = {}

    @classmethod
    def load(cls, folder: Path) -> LocalRing:
        """The ring that is in a folder.

        Raises:
            LayoutError: there is none.
        """
        return cls(folder, layout.load(expanded(folder)))

    @property
    def nodes(self) -> Sequence[NodePlan]:
        """The nodes that haven't left."""
        return self.plan.members

    def data(self, node: NodePlan) -> Path:
        return self.folder / node.name

    def log(self, node: NodePlan) -> Path:
        return self.folder / f"{node.name}.log"

    def pid_file(self, node: NodePlan) -> Path:
        return self.folder / f"{node.name}.pid"

    def pid(self, node: NodePlan) -> int | None:
        """The node's process, while it runs."""
        return running(self.pid_file(node))

    def number(self, node: NodePlan) -> int:
        """Return the node's number in its cluster, from its contact file; 0 if there is none."""
        contact = read_contact(self.data(node))
        return 0 if contact is None else contact.number

    def called(self, node: NodePlan, numbers: Mapping[str, int] | None = None) -> str:
        """Name a node in a message: by its folder, and by its number too if the folder's name suggests another.

        Args:
            numbers: by folder name; they replace those in the contact files.
        """
        number = self.number(node) if numbers is None else numbers[node.name]
        if not number or node.name in (f"node{number}", f"core{number}"):
            return node.name
        return f"node {number} (folder {node.name})"

    @contextmanager
    def held(self) -> Iterator[None]:
        """Keep other ``ouro up`` and ``ouro down`` out of the folder.

        Raises:
            LayoutError: one is at work there, or the folder can't be written.
        """
        try:
            self.folder.mkdir(parents=True, exist_ok=True)
            file = (self.folder / LOCK).open("w")
        except OSError as error:
            raise LayoutError(f"can't write to {self.folder}: {error.strerror}") from error
        with file:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except OSError:
                raise LayoutError(f"another ouro up or ouro down is at work in {self.folder}") from None
            self._close_files()
            yield

    def _close_files(self) -> None:
        """Take other users' rights to what an older release has made. The folder itself may hold more than the ring."""
        if self.plan.is_of_cores:
            return
        paths = [self.folder / name for name in (layout.PLAN, f".{layout.PLAN}.new", LOCK)]
        for node in self.plan.nodes:
            paths += [self.data(node), *self.folder.glob(f"{node.name}.*")]
        for path in paths:
            with suppress(OSError):
                path.chmod(path.stat().st_mode & 0o7700)

    def prepare(self) -> None:
        """Write down the layout, and make the secret.

        Raises:
            LayoutError: it can't be written.
        """
        layout.save(self.folder, self.plan)
        layout.make_secret(self.folder)

    def forget(self, *, with_secret: bool) -> None:
        """Delete the saved layout, and optionally the secret."""
        (self.folder / layout.PLAN).unlink(missing_ok=True)
        if with_secret:
            (self.folder / layout.SECRET).unlink(missing_ok=True)

    def taken_ports(self, nodes: Sequence[NodePlan]) -> list[str]:
        """Describe the processes that hold these nodes' ports, with remedies; empty if all ports are free."""
        places: dict[str, list[str]] = {}
        options: dict[str, None] = {}
        for node in nodes:
            for option, port in node.ports.items():
                who = ring_that_listens(node.address, port) or who_listens(node.address, port)
                if who is not None:
                    places.setdefault(who, []).append(f"{node.address}:{port} ({option})")
                    options[option] = None
        found = []
        for who, (first, *others) in places.items():
            more = f"and {len(others)} more are" if others else "is"
            found.append(f"{first} {more} taken by {who}")
        if found and layout.is_there(self.folder):
            found.append("this ring keeps the ports that it was made with, so they have to be free")
        elif found:
            found.append(f"other ports are chosen with {', '.join(options)}")
        return found

    def start(self, node: NodePlan, *more: str) -> None:
        """Start a node that doesn't run; it goes on when this process ends.

        Args:
            more: options for this time.

        Raises:
            LayoutError: its log can't be written, or there is no room for it.
        """
        log = self.log(node)
        command = [*self.plan.command(self.folder, node), *more]
        environment = staying_small(os.environ)
        # Every user can read a command line.
        for word in [word for word in command if word.startswith(PASSWORD_OPTION)]:
            command.remove(word)
            environment[PASSWORD_VARIABLE] = word.removeprefix(PASSWORD_OPTION)
        try:
            # The node itself reports a folder that it can't use.
            with suppress(OSError):
                self.data(node).mkdir(0o700)
            self._log_starts[node.name] = log.stat().st_size if log.exists() else 0
            process = self._started[node.name] = start_detached(command, log, environment)
            note(self.pid_file(node), process.pid)
        except OSError as error:
            raise LayoutError(f"{node.name} can't be started: {error.strerror} ({log})") from error

    def exit_code(self, node: NodePlan) -> int | None:
        """How a node ended that was started here; None while it runs."""
        return self._started[node.name].poll()

    def last_words(self, node: NodePlan) -> list[str]:
        """The last lines of a node's log, since it was started here."""
        return last_lines(self.log(node), start=self._log_starts.get(node.name, 0))

    def formed(self) -> None:
        """Record that the ring is up, so that none of its nodes founds a cluster again."""
        if self.plan != self.plan.formed():
            self.plan = self.plan.formed()
            layout.save(self.folder, self.plan)

    def left(self, nodes: Sequence[NodePlan]) -> None:
        """Record that these nodes have left the ring, so that they are never started or awaited again.

        Raises:
            LayoutError: the layout can't be saved.
        """
        self.plan = self.plan.without(nodes)
        layout.save(self.folder, self.plan)

    def stop(self, nodes: Sequence[NodePlan], *, kill: bool, timeout_s: float) -> list[NodePlan]:
        """Stop the nodes' processes, and return the nodes that haven't exited in time."""
        number = signal.SIGKILL if kill else signal.SIGTERM
        asked = [node for node in nodes if end(self.pid_file(node), number)]
        until = time.monotonic() + timeout_s
        while (left := [node for node in asked if self.pid(node)]) and time.monotonic() < until:
            time.sleep(POLL_S)
        for node in asked:
            if node not in left:
                self.pid_file(node).unlink(missing_ok=True)
        return left


def ring_that_listens(address: str, port: int) -> str | None:
    """The ring of ``ouro up`` whose node has this port, and how it is stopped, for a message; None: no ring has."""
    pid = listener(address, port)
    for word in command_of(pid) if pid else ():
        data = Path(word.removeprefix("--data="))
        if word.startswith("--data=") and running(data.parent / f"{data.name}.pid") == pid:
            return f"the ring in {shown(data.parent)}; stop it with: ouro down --data {shown(data.parent)}"
    return None


def shown(folder: Path) -> str:
    """A folder as one would type it."""
    absolute = expanded(folder).absolute()
    here = Path.cwd()
    text = str(absolute.relative_to(here)) if absolute.is_relative_to(here) else str(absolute)
    return f"'{text}'" if " " in text else text


def data_option(folder: Path) -> str:
    """Return the ``--data`` option that selects this folder; empty for the default."""
    return "" if shown(folder) == layout.DEFAULT_FOLDER else f" --data {shown(folder)}"


def ring_around(data: Path) -> Path | None:
    """The folder of the ring that a node's data folder belongs to; None: to none."""
    folder = data.absolute().parent
    try:
        return folder if any(node.name == data.name for node in layout.load(folder).nodes) else None
    except LayoutError:
        return None


def how_to_start(folder: Path) -> str:
    """The command that starts the nodes of a folder; where it had options that aren't known, with dots for them.

    Raises:
        LayoutError: the folder can't be read.
    """
    if not layout.is_there(folder):
        if (ring := ring_around(folder)) is not None:
            return how_to_start(ring)
        return f"ouro serve --data {shown(folder)} ..."
    plan = layout.load(folder)
    if plan.is_of_cores:
        addresses = [node.address for node in plan.nodes]
        apart = f" --core-addresses {','.join(addresses)}" if len(set(addresses)) > 1 else ""
        return f"ouro serve --cores {len(plan.nodes)}{apart} --data {shown(folder)} ..."
    return f"ouro up{data_option(folder)}"
