"""Real nodes for tests: processes of ``ouro serve``, ended by the id under which they were started.

``NodeProcess`` is one node, alone or of a ring: on loopback unless it is told another address, and in a namespace of
the network if it is given the words that run a program there. What a run of tests that is killed leaves behind is ended
by its guard.
"""

from __future__ import annotations

import json
import os
import random
import re
import socket
import sys
import time
import urllib.request
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, suppress
from http.client import HTTPConnection
from itertools import cycle, islice
from pathlib import Path
from typing import Any

from tests.harness import fork
from tests.harness.guard import GUARD
from tests.harness.ports import of_worker
from tests.harness.released import UNPACKED

from ourodb.base.secret import proof, secret_of
from ourodb.client.local.process import start_detached
from ourodb.testing.process import ServerProcess

ADMIN_SECONDS_MAX = 10
FOUNDER = "--founder=on"
"""It spares a test ``ouro init``. Earlier releases need neither, and refuse the option."""
PORTS = range(10_000, 20_000)
"""Below those that the system hands out by itself, to clients as well."""


def _ports() -> Iterator[int]:
    """Those of this worker, again and again; the first is drawn, since there may be other runs."""
    mine = of_worker(PORTS)
    first = random.SystemRandom().randrange(len(mine))
    return cycle([*mine[first:], *mine[:first]])


_PORTS = _ports()


def free_port() -> int:
    """A port that nobody listens on at any address, and that nobody else is given before a node listens there."""
    for port in islice(_PORTS, len(PORTS)):
        with socket.socket() as probe, suppress(OSError):
            probe.bind(("", port))
            return port
    raise RuntimeError(f"all ports from {PORTS.start} to {PORTS.stop - 1} are taken")


class NodeProcess(ServerProcess):
    """One node.

    Attributes:
        data: its folder; what it prints goes to a file beside it.
        host, port: where CQL clients connect.
        peer_port, admin_port: for other nodes, and of the admin API.
        options: others of ``ouro serve``; may be changed while it doesn't run.
        inside: the words before the command that let it run somewhere else.
        environment: variables beside those of this process.
        is_forked: it may be forked (``fork``).
    """

    def __init__(
        self,
        data: Path,
        *options: str,
        port: int | None = None,
        host: str = "127.0.0.1",
        peer_port: int | None = None,
        admin_port: int | None = None,
        inside: Sequence[str] = (),
        environment: Mapping[str, str] | None = None,
    ) -> None:
        super().__init__(data.with_name(data.name + ".log"))
        self.data = data
        self.host = host
        self.port = port or free_port()
        self.peer_port = peer_port or free_port()
        self.admin_port = admin_port or free_port()
        self.options: Sequence[str] = options
        self.inside = inside
        self.environment = dict(environment or {})
        self.is_forked = True

    def __repr__(self) -> str:
        return f"<node at {self.host}:{self.port}>"

    story = ServerProcess.log

    def last_words(self) -> str:
        """All of its last start: tests look for the reason of a refusal."""
        return self.output

    @property
    def command(self) -> list[str]:
        return [
            *self.inside,
            *(fork.PYTHON if self.is_forked else [sys.executable]),
            "-c",
            "from ourodb.cli import main; main()",
            "serve",
            *self.arguments,
        ]

    @property
    def arguments(self) -> list[str]:
        """After ``serve``."""
        return [
            "--data",
            str(self.data),
            "--listen",
            self.host,
            "--peer-port",
            str(self.peer_port),
            "--cql-port",
            str(self.port),
            "--admin-port",
            str(self.admin_port),
            *([] if self._is_released() else [FOUNDER]),
            *self.options,
        ]

    @property
    def address(self) -> str:
        """For other nodes to join."""
        return f"{self.host}:{self.peer_port}"

    def start(self) -> NodeProcess:
        """Start it, and wait until it says that it is ready.

        Raises:
            RuntimeError: it ended, or didn't get ready; with what it printed.
        """
        self.launch()
        self.wait_until_ready()
        return self

    def launch(self) -> None:
        """Start it; it isn't ready yet."""
        environment = {
            name: value
            for name, value in os.environ.items()
            # Nodes are processes: they would compile all modules again at each start.
            if not name.startswith("OURO_") and name != "PYTHONDONTWRITEBYTECODE"
        }
        self._launch(lambda: start_detached(self.command, self.log_path, environment | self.environment))
        GUARD.process(self.pid)

    def alive(self) -> bool:
        return self.is_running

    def memory_mib(self) -> int:
        """Resident memory now."""
        for line in Path(f"/proc/{self.pid}/status").read_text().splitlines():
            if line.startswith("VmRSS:"):
                return int(line.split()[1]) // 1024
        raise RuntimeError("no VmRSS")

    # The admin API

    def admin(self, path: str, body: Mapping[str, Any] | None = None) -> Any:
        """What it answers; POST when there is a body.

        Raises:
            OSError: it doesn't answer, or with an error.
        """
        return json.loads(self._ask(path, body))

    def metrics(self) -> dict[str, float]:
        """Its metrics by name."""
        found = re.findall(r"^(\w+) (\S+)$", self._ask("metrics", None).decode(), re.MULTILINE)
        return {name.removesuffix("_total"): float(value) for name, value in found}

    def _is_released(self):
        return Path(self.environment.get("PYTHONPATH", "")).resolve().parent == UNPACKED.resolve()

    def _secret(self):
        options = [word for option in self.options for word in option.split("=", 1)]
        return secret_of(
            options[options.index("--secret") + 1] if "--secret" in options else f"@{self.data}/secret"
        )

    def _ask(self, path: str, body: Mapping[str, Any] | None) -> bytes:
        request = urllib.request.Request(
            f"http://{self.host}:{self.admin_port}/{path}",
            None if body is None else json.dumps(body).encode(),
            {"Content-Type": "application/json"},
        )
        if not self.host.startswith("127."):
            request.add_header(
                "Authorization", f"Bearer {proof(self._secret(), self.admin_port, time.time())}"
            )
        with urllib.request.urlopen(request, timeout=ADMIN_SECONDS_MAX) as reply:
            return bytes(reply.read())


def probe(host: str, port: int = 7070, path: str = "/ready") -> list[str]:
    """Return why a node isn't ready; empty if it is."""
    with closing(HTTPConnection(host, port, timeout=60)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        reasons: list[str] = json.load(response).get("reasons", [])
    assert response.status == (503 if reasons else 200)
    return reasons


def crashes_in(node: ServerProcess) -> list[str]:
    """The lines of a node's log that tell of an exception, or of a PostgreSQL process with SIGABRT or SIGSEGV."""
    return re.findall(r"^.*(?:Traceback|by signal (?:6|11):).*", node.log, re.MULTILINE)
