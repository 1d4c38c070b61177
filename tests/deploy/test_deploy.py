"""The very command lines of the container, the systemd unit and the Kubernetes manifest, run as processes.

If this fails, somebody who goes by the manual has nodes that don't start, don't stop in order, or don't find each
other. Names of pods are addresses of loopback here, others at each start, as pods have them.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import textwrap
import urllib.request
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import pytest
from tests.harness.guard import GUARD
from tests.harness.ring import eventually, loopback_hosts

from ourodb.bench.client import Client
from ourodb.cli.admin import call
from ourodb.cli.rejoining import EMPTYING, finish_emptying

pytestmark = pytest.mark.slow

DEPLOY = Path(__file__).parents[2] / "deploy"
BIN = Path(sys.executable).parent
FOR_TESTS = {"OURO_GOSSIP_MS": "200", "OURO_MEMTABLE_MB": "8", "PATH": f"{BIN}:{os.environ['PATH']}"}
STOP_SECONDS_MAX = 60
"""What the unit and the manifest allow."""
JOIN = "SELECT a.key FROM system.local a JOIN system.local b ON b.key = a.key"

Start = Callable[[Sequence[str], Mapping[str, str]], "subprocess.Popen[bytes]"]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    """Starts commands, and ends them after the test."""
    processes = []

    def begin(command: Sequence[str], variables: Mapping[str, str]) -> subprocess.Popen[bytes]:
        with (tmp_path / f"log{len(processes)}").open("wb") as log:
            process = subprocess.Popen(
                command, env={**os.environ, **FOR_TESTS, **variables}, stdout=log, stderr=log
            )
        GUARD.process(process.pid)
        processes.append(process)
        return process

    yield begin
    for process in processes:
        process.kill()
        process.wait()
    for log in sorted(tmp_path.glob("log*")):
        print(f"--- {log.name}\n{log.read_text()}")


def ask(host: str, path: str = "/status") -> dict[str, Any]:
    """What the admin port says; nothing as long as the node isn't ready."""
    try:
        with urllib.request.urlopen(f"http://{host}:7070{path}", timeout=5) as answer:
            found: dict[str, Any] = json.load(answer)
            return found
    except OSError:
        return {}


def query(host: str, text: str) -> list[list[bytes | None]]:
    with closing(Client((host, 9042), timeout_s=120)) as client:
        return client.query(text)


def helpers_of(node: subprocess.Popen[bytes]) -> list[int]:
    """The processes that it has started."""
    found = []
    for status in Path("/proc").glob("[0-9]*/status"):
        with suppress(OSError):
            found += [int(status.parent.name)] if f"\nPPid:\t{node.pid}\n" in status.read_text() else []
    return found


def stop(process: subprocess.Popen[bytes]) -> None:
    process.terminate()
    assert process.wait(STOP_SECONDS_MAX) == 0


def test_container(start: Start, tmp_path: Path) -> None:
    text = (DEPLOY / "Dockerfile").read_text(encoding="utf-8")
    command = json.loads(re.search(r"^CMD (.*)$", text, re.MULTILINE)[1])  # type: ignore[index]
    check = re.search(r"^HEALTHCHECK .*CMD (.*)$", text, re.MULTILINE)[1]  # type: ignore[index]
    variables = {"HOSTNAME": loopback_hosts(1)[0], "OURO_DATA": str(tmp_path / "data")}

    def is_healthy() -> bool:
        environment = {**os.environ, **FOR_TESTS, **variables}
        return subprocess.run(["sh", "-c", check], env=environment, capture_output=True).returncode == 0

    assert not is_healthy()
    node = start(command, variables)
    eventually(is_healthy, "it is healthy")
    stop(node)


def test_systemd_unit(start: Start, tmp_path: Path) -> None:
    text = (DEPLOY / "ourodb.service").read_text(encoding="utf-8")
    installed = "/usr/local/lib/ourodb/bin"
    assert installed in text
    text = text.replace(installed, str(BIN))
    if shutil.which("systemd-analyze") is not None:
        unit = tmp_path / "ourodb.service"
        unit.write_text(text, encoding="utf-8")
        checked = subprocess.run(["systemd-analyze", "verify", unit], capture_output=True, text=True)
        assert str(unit) not in checked.stderr, checked.stderr
        assert checked.returncode == 0, checked.stderr
    settings = dict(line.split("=", 1) for line in text.splitlines() if "=" in line and line[0] != "#")
    config = tmp_path / "ourodb.toml"
    (host,) = loopback_hosts(1)
    config.write_text(f'listen = "{host}"\n', encoding="utf-8")
    command = shlex.split(settings["ExecStart"].replace("/etc/ourodb.toml", str(config)))
    name, data = settings["Environment"].replace("%S", str(tmp_path)).split("=")
    (tmp_path / settings["StateDirectory"]).mkdir()
    node = start(command, {name: data})
    eventually(lambda: ask(host), "it is ready")
    assert ask(host)["data"] == data
    # By systemd.service(5) and systemd.kill(5) a helper's end isn't the unit's, and only the node gets SIGTERM.
    assert (settings["OOMPolicy"], settings["KillMode"]) == ("continue", "mixed")
    assert query(host, JOIN) == [[b"local"]]
    (helper,) = helpers_of(node)
    assert Path(f"/proc/{helper}/oom_score_adj").read_text() == "1000\n"
    os.kill(helper, signal.SIGKILL)
    assert query(host, JOIN) == [[b"local"]]
    stop(node)


class Pods:
    """Those of the manifest.

    Attributes:
        hosts: the present address of each.
    """

    def __init__(self, start: Start, folder: Path) -> None:
        manifest = (DEPLOY / "kubernetes.yaml").read_text(encoding="utf-8")
        block = re.search(r"args:\n +- \|\n(.*?)\n +env:", manifest, re.DOTALL)
        assert block is not None
        self._script = textwrap.dedent(block[1])
        self._probe = re.search(r"httpGet: {path: (\S+),", manifest)[1]  # type: ignore[index]
        self._start = start
        self._folder = folder
        self._processes: dict[int, subprocess.Popen[bytes]] = {}
        self.hosts = loopback_hosts(3)

    def start(self, number: int, volume: str = "") -> None:
        """As Kubernetes does, which waits until a pod is ready."""
        script = re.sub(r"ouro-(\d)\.ouro", lambda name: self.hosts[int(name[1])], self._script)
        variables = {
            "HOSTNAME": f"ouro-{number}",
            "OURO_HOST_ID": f"ouro-{number}",
            "OURO_LISTEN": self.hosts[number],
            "OURO_SECRET": "of these pods",
            "OURO_DATA": str(self._folder / f"volume{volume or number}"),
        }
        self._processes[number] = self._start(["sh", "-c", script], variables)
        # A node that joins afresh starts three times.
        eventually(lambda: ask(self.hosts[number], self._probe), f"pod {number} is ready", 180)

    def stop(self, number: int) -> None:
        stop(self._processes[number])

    def has_said(self, text: str) -> bool:
        """Whether the pod that was started last has."""
        logs = sorted(self._folder.glob("log*"), key=lambda log: int(log.name.removeprefix("log")))
        return text in " ".join(logs[-1].read_text().split())

    def wait_until_whole(self, count: int = 3) -> None:
        """Until each knows the others, up and where they are now."""

        def is_whole() -> bool:
            reports = [ask(host)["members"] for host in self.hosts]
            up = [{one["address"] for one in members if one["state"] == "UP"} for members in reports]
            return all(len(members) == count for members in reports) and all(
                addresses == {f"{host}:7000" for host in self.hosts} for addresses in up
            )

        eventually(is_whole, "all pods know each other", 60)


@pytest.mark.thorough
def test_pods_find_each_other(start: Start, tmp_path: Path) -> None:
    pods = Pods(start, tmp_path)
    for number in range(3):
        pods.start(number)
    pods.wait_until_whole()
    # The cluster was stopped, or power was lost.
    for number in range(3):
        pods.stop(number)
    pods.hosts = loopback_hosts(3)
    for number in range(3):
        pods.start(number)
    pods.wait_until_whole()
    # An upgrade: the last one first.
    for number in (2, 1, 0):
        pods.stop(number)
        pods.hosts[number] = loopback_hosts(1)[0]
        pods.start(number)
        pods.wait_until_whole()
    # The first one has lost its volume: it founds no second cluster.
    pods.stop(0)
    pods.hosts[0] = loopback_hosts(1)[0]
    pods.start(0, "new")
    pods.wait_until_whole(4)


@pytest.mark.thorough
def test_a_set_that_was_scaled_down_is_scaled_up_again(start: Start, tmp_path: Path) -> None:
    pods = Pods(start, tmp_path)
    for number in range(3):
        pods.start(number)
    pods.wait_until_whole()
    first, volume = pods.hosts[0], tmp_path / "volume2"
    query(first, "CREATE KEYSPACE ks WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 2}")
    query(first, "CREATE TABLE ks.t (k int PRIMARY KEY)")
    for key in range(20):
        query(first, f"INSERT INTO ks.t (k) VALUES ({key})")
    call(f"{pods.hosts[2]}:7070", "/snapshot", {"name": "kept"}, timeout_s=60)

    def scale_up(number: int) -> None:
        pods.hosts[2] = loopback_hosts(1)[0]
        pods.start(2)
        eventually(
            lambda: [one["id"] for one in ask(first)["members"]] == [1, 2, number], "it joins afresh", 180
        )
        eventually(lambda: all(one["tokens"] for one in ask(first)["members"]), "it has its rows", 60)
        eventually(lambda: ask(first)["move"] is None, "the move is over", 60)
        pods.wait_until_whole()
        assert len(query(pods.hosts[2], "SELECT k FROM ks.t")) == 20
        assert (volume / "snapshots" / "kept").is_dir()
        assert not (volume / EMPTYING).exists()

    # In order: the node stays out, and its container doesn't end, until the pod is taken away.
    call(f"{pods.hosts[2]}:7070", "/decommission", {}, timeout_s=60)
    eventually(lambda: pods.has_said("waits to be stopped"), "it has left", 60)
    eventually(lambda: len(ask(first)["members"]) == 2, "the first one knows that", 60)
    pods.stop(2)
    scale_up(4)
    assert not list(volume.glob("given-up-*"))
    # Without a word: the others give it up.
    pods.stop(2)
    eventually(lambda: ask(first)["members"][-1]["state"] != "UP", "it is down", 60)
    call(f"{first}:7070", "/remove", {"node": 4}, timeout_s=60)
    eventually(lambda: len(ask(first)["members"]) == 2, "it is removed", 60)
    scale_up(5)
    assert (volume / "given-up-1" / "CURRENT").exists()


def test_manifest_fits_the_schema() -> None:
    validator = pytest.importorskip("kubernetes_validate", reason="kubernetes-validate isn't installed")
    yaml = pytest.importorskip("yaml")
    for resource in yaml.safe_load_all((DEPLOY / "kubernetes.yaml").read_text(encoding="utf-8")):
        validator.validate(resource, validator.latest_version(), strict=True)


def test_a_store_that_was_being_deleted_is_deleted_at_the_next_start(tmp_path: Path) -> None:
    """And nothing else in its folder."""
    data = tmp_path / "data"
    data.mkdir()
    for name in (EMPTYING, "000012.sst", "000013.log", "SYNCED", "audit.log", "node.pem"):
        (data / name).write_text("12345678")
    finish_emptying(data)
    assert {path.name for path in data.iterdir()} == {"audit.log", "node.pem"}
