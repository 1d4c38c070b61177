"""Links that are cut without a word: two processes in network namespaces, a bridge between them that stops to forward.

A failure here means that a node goes on believing in a connection whose other end can't be reached, and that what it
sends waits for the ever longer pauses of TCP's retransmissions, long after the link has healed.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

LONELY = Path(__file__).with_name("lonely.py")
VISITED = Path(__file__).with_name("visited.py")
SOURCES = Path(__file__).resolve().parents[3] / "src"
NUMBERS = (1, 2)


class Network:
    """Two namespaces and a bridge between them, and a process in each."""

    def __init__(self) -> None:
        self.hub = f"ouro{os.getpid()}h"
        self.homes = {number: f"ouro{os.getpid()}n{number}" for number in NUMBERS}
        self.processes: dict[int, subprocess.Popen[str]] = {}

    def build(self) -> None:
        for name in (self.hub, *self.homes.values()):
            ip("netns", "add", name)
        ip("-n", self.hub, "link", "add", "bridge", "type", "bridge")
        ip("-n", self.hub, "link", "set", "bridge", "up")
        for number, home in self.homes.items():
            port = f"port{number}"
            ip("-n", self.hub, *f"link add {port} type veth peer name wire netns {home}".split())
            ip("-n", self.hub, "link", "set", port, "master", "bridge", "up")
            ip("-n", home, "addr", "add", f"10.9.0.{number}/24", "dev", "wire")
            ip("-n", home, "link", "set", "wire", "up")

    def start(self, program: Path, *manners: str) -> None:
        """Run the program in both, each with its manner."""
        for (number, home), manner in zip(self.homes.items(), manners, strict=True):
            own, peer = f"10.9.0.{number}", f"10.9.0.{3 - number}"
            self.processes[number] = subprocess.Popen(
                ["ip", "netns", "exec", home, sys.executable, program, own, peer, manner],
                env={**os.environ, "PYTHONPATH": str(SOURCES)},
                stdout=subprocess.PIPE,
                text=True,
            )

    def cut(self) -> None:
        """The bridge forwards nothing more to or from the second; both still see their wire."""
        ip("-n", self.hub, "link", "set", "port2", "nomaster")

    def heal(self) -> None:
        ip("-n", self.hub, "link", "set", "port2", "master", "bridge")

    def wait_for(self, *words: str, number: int | None = None) -> None:
        """Read what each of them, or one alone, says until it has said all of these, in whatever order."""
        for process in self.processes.values() if number is None else (self.processes[number],):
            assert process.stdout is not None
            missing = set(words)
            for line in process.stdout:
                missing.discard(line.strip())
                if not missing:
                    break
            assert not missing, "a process ended"

    def close(self) -> None:
        for process in self.processes.values():
            process.kill()
            process.communicate()
        for name in (self.hub, *self.homes.values()):
            subprocess.run(["ip", "netns", "del", name], capture_output=True, check=False)


def ip(*arguments: str) -> None:
    subprocess.run(["ip", *arguments], check=True, capture_output=True)


@pytest.fixture
def network() -> Iterator[Network]:
    if os.geteuid() != 0 or shutil.which("ip") is None:
        pytest.skip("network namespaces need root and iproute2")
    network = Network()
    try:
        try:
            network.build()
        except subprocess.CalledProcessError as error:
            pytest.skip(f"no network namespaces here: {error.stderr.decode().strip()}")
        yield network
    finally:
        network.close()


@pytest.mark.parametrize("manner", ["talkative", "quiet"])
def test_a_cut_is_noticed_and_the_link_comes_back(network: Network, manner: str) -> None:
    """With bytes under way, by their missing acknowledgement; without, by the kernel's probes."""
    network.start(LONELY, manner, manner)
    network.wait_for("connected", "heard")
    network.cut()
    network.wait_for("disconnected")
    network.heal()
    network.wait_for(*(["connected", "heard"] if manner == "talkative" else ["connected"]))


def test_clients_that_vanished_are_noticed(network: Network) -> None:
    """Else a node keeps their connections, and what they asked for, until it is stopped."""
    network.start(VISITED, "node", "client")
    network.wait_for("connected", number=1)
    network.cut()
    network.wait_for("vanished", number=1)
