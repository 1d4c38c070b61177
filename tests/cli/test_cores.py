"""``ouro serve --cores``: several members of a ring behind one command.

Were these to fail, a machine would serve with one core, lose a core for good when its process dies, or be left with
processes that nobody watches.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
import signal
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import pytest
from cassandra.cluster import Cluster
from tests.cli import COMMAND, environment, free_ports, ouro, refused, said
from tests.harness import fork
from tests.harness.keyspaces import keyspace_cql
from tests.harness.nodes import probe

from ourodb.cli.cores import Core, Cores, planned
from ourodb.client.local import layout
from ourodb.client.local.process import WAS_REMOVED, started_at
from ourodb.config import Config
from ourodb.testing.process import until

pytestmark = pytest.mark.slow

TIMEOUT_S = 120
OPTIONS = ("--durability=periodic", "--gossip-ms=200", "--memtable-mb=8", "--cache-mb=8", "--host-id=machine")


class Served:
    """``ouro serve --cores 2`` in a folder."""

    def __init__(self, place: Path, ports: list[int], *options: str) -> None:
        self.place = place
        self.cql_port, peer_port, self.admin_port = ports
        self.peer = f":{peer_port}"
        self.arguments = [
            "serve", "--data=data", f"--cql-port={self.cql_port}", f"--peer-port={peer_port}",
            f"--admin-port={self.admin_port}", *OPTIONS, *options,
        ]  # fmt: skip
        self.errors = place / "errors"

    def start(self, cores: Sequence[str] = ("--cores=2",)) -> Served:
        """Start it, and read the line that says ready."""
        with self.errors.open("a") as errors:
            self.process = subprocess.Popen(
                [*COMMAND, *self.arguments, *cores],
                cwd=self.place,
                env=environment(),
                stdout=subprocess.PIPE,
                stderr=errors,
                text=True,
            )
        assert self.process.stdout is not None
        self.ready = self.process.stdout.readline()
        return self

    def status(self) -> dict[str, Any]:
        report: dict[str, Any] = json.loads(said(ouro("status", "--data", "data", "--json", cwd=self.place)))
        return report

    def pid(self, number: int) -> int | None:
        """The process of a core, told by its command line."""
        for path in Path("/proc").glob("[0-9]*/cmdline"):
            try:
                words = path.read_bytes().split(b"\0")
            except OSError:
                continue
            mine = f"--admin-port={self.admin_port + number - 1}".encode()
            if mine in words and f"--data=data/core{number}".encode() in words:
                return int(path.parent.name)
        return None

    def pids(self) -> list[int]:
        found = [self.pid(number) for number in (1, 2)]
        return [pid for pid in found if pid is not None]

    def stop(self, number: int = signal.SIGTERM) -> int:
        self.process.send_signal(number)
        code = self.process.wait(TIMEOUT_S)
        assert self.process.stdout is not None
        self.process.stdout.close()
        return code


@pytest.fixture
def served(tmp_path: Path) -> Iterator[Served]:
    served = Served(tmp_path, free_ports(addresses=1))
    yield served
    if served.process.poll() is None:
        served.stop(signal.SIGKILL)
    until(lambda: not served.pids())


def test_cores_are_members_on_one_machine(served: Served) -> None:
    served.start()
    port = served.cql_port
    assert re.search(rf" ready: 2 cores, CQL on 127\.0\.0\.1:{port}-{port + 1}, ", served.ready)
    members = served.status()["members"]
    assert [member["state"] for member in members] == ["UP", "UP"]
    assert {member["host"] for member in members} == {"machine"}
    assert served.errors.read_text().count("OURO_COMPILE=1") == 1
    assert {one["id"]: one["cql"] for one in members} == {1: f"127.0.0.1:{port}", 2: f"127.0.0.1:{port + 1}"}
    layout = (served.place / "data" / "ring.json").read_bytes()
    assert "run already" in refused(ouro(*served.arguments, "--cores=3", cwd=served.place))
    assert "ouro serve --cores runs the nodes" in refused(ouro("down", "--data=data", cwd=served.place))
    assert (served.place / "data" / "ring.json").read_bytes() == layout
    cluster = Cluster(["127.0.0.1"], port=port, protocol_version=4)
    try:
        session = cluster.connect()
        assert {host.endpoint.port for host in cluster.metadata.all_hosts()} == {port, port + 1}
        session.execute(keyspace_cql("k", 2))
    finally:
        cluster.shutdown()
    # Two copies on one machine are lost together; somebody should know.
    assert any("on one machine" in warning for warning in served.status()["warnings"])
    before = {member["cql"]: member["host_id"] for member in members}
    assert served.stop() == 0
    assert served.pids() == []
    # As where it was given with --secret before.
    (served.place / "data" / "secret").rename(served.place / "secret")
    assert "take their secret" in refused(ouro(*served.arguments, "--cores=2", cwd=served.place))
    served.arguments += ["--secret=@secret", "--auth=password"]
    served.start()
    assert {member["cql"]: member["host_id"] for member in served.status()["members"]} == before


def test_cores_may_have_an_address_each(tmp_path: Path) -> None:
    """Drivers that read only ``system.peers`` know of no ports there, and take nodes at one address for one."""
    ports = free_ports(addresses=2)
    served = Served(tmp_path, ports, "--founder=on", "--core-addresses=127.0.0.1, 127.0.0.2").start()
    try:
        port = ports[0]
        assert f" ready: 2 cores, CQL on 127.0.0.1:{port} to 127.0.0.2:{port}, " in served.ready
        cluster = Cluster(["127.0.0.1"], port=port, protocol_version=4)
        with cluster:
            session = cluster.connect()
            host = cluster.metadata.get_host("127.0.0.1", port)
            # A session is there as soon as one of its nodes is.
            until(lambda: host in session.get_pool_state())
            (peer,) = session.execute("SELECT peer, rpc_address FROM system.peers", host=host)
            assert peer == ("127.0.0.2", "127.0.0.2")
    finally:
        assert served.stop() == 0


def test_a_core_that_dies_is_told_and_started_again(served: Served) -> None:
    served.start()
    pid = served.pid(2)
    assert pid is not None
    subprocess.run(["kill", "-KILL", str(pid)], check=True)
    until(lambda: "core2 died (signal 9) and is started again at once" in served.errors.read_text())
    until(lambda: served.pid(2) not in (None, pid))
    until(lambda: [member["state"] for member in served.status()["members"]] == ["UP", "UP"])
    assert served.stop() == 0


def test_a_core_that_has_left_is_not_started_again(served: Served) -> None:
    served.start()
    (second,) = [one for one in served.status()["members"] if not one["address"].endswith(served.peer)]
    # It has no rows, so it is gone before it could answer.
    itself = f"--admin=127.0.0.1:{served.admin_port + 1}"
    assert "no member any more" in said(ouro("decommission", itself, "--data", "data", cwd=served.place))
    until(lambda: "core2 isn't started again" in served.errors.read_text())
    assert served.pid(2) is None
    assert served.stop() == 0
    served.start()
    assert "ready: 1 cores" in served.ready
    assert [one["id"] for one in served.status()["members"]] != [second["id"]]
    assert served.pid(2) is None


def test_a_core_that_leaves_while_the_machine_stops_is_not_missed(tmp_path: Path) -> None:
    class Stopping(Cores):
        async def _run(self, core: Core) -> int:
            await asyncio.sleep(0)
            self._stopping.set()
            return WAS_REMOVED if core.plan.name == "core2" else 0

    config = Config(data=str(tmp_path), cores=2)
    plan = planned(config)
    layout.save(tmp_path, plan)
    assert asyncio.run(Stopping(config, plan, []).serve()) == 0
    assert [one.name for one in planned(Config(data=str(tmp_path), cores=1)).members] == ["core1"]


def test_the_number_of_cores_changes_as_the_manual_says(served: Served) -> None:
    """The steps of "Change the number of cores" in nodes.md: from 1 to 3, and back to 1."""

    def run(statement: str) -> str:
        return said(ouro("shell", "--data=data", "--json", "-e", statement, cwd=served.place))

    def settles_with(count: int) -> None:
        until(
            lambda: (
                [bool(one["tokens"]) and not one["movement"] for one in served.status()["members"]]
                == [True] * count
            ),
            seconds=TIMEOUT_S,
        )
        for name in ("ring", "led"):
            assert len(run(f"SELECT k FROM {name}.t").splitlines()) == 20

    data = served.place / "data"
    served.start(["--cores=1"])
    for name, consistency in (("ring", "eventual"), ("led", "global")):
        run(
            f"CREATE KEYSPACE {name} WITH replication = {{'class': 'SimpleStrategy', 'replication_factor': 1}}"
            f" AND consistency = '{consistency}'; CREATE TABLE {name}.t (k int PRIMARY KEY);"
            + "".join(f"INSERT INTO {name}.t (k) VALUES ({key});" for key in range(20))
        )
    assert served.stop() == 0
    assert "subfolder data/core1" in refused(ouro(*served.arguments, "--cores=3", cwd=served.place))
    files = [path for path in data.iterdir() if path.name != "secret"]
    (data / "core1").mkdir()
    for path in files:
        path.rename(data / "core1" / path.name)
    # The options of a machine that has once replaced another of its name.
    served.start(["--cores=3", "--replace=machine", f"--join=127.0.0.1{served.peer}"])
    settles_with(3)
    last = sorted(one["address"] for one in served.status()["members"])[1:]
    assert "isn't joining, leaving" in refused(ouro("cancel", "1", "--data=data", cwd=served.place))
    assert said(ouro("decommission", *last, "--data=data", cwd=served.place)).count("no member any more") == 2
    until(lambda: served.errors.read_text().count("isn't started again") == 2)
    assert served.stop() == 0
    served.start(["--cores=1"])
    settles_with(1)


def test_cores_end_with_a_parent_that_is_killed(served: Served, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(subprocess, "Popen", fork.REAL)
    served.start()
    pids = served.pids()
    assert len(pids) == 2
    served.stop(signal.SIGKILL)
    until(lambda: [started_at(pid) for pid in pids] == [None, None])


def test_a_folder_keeps_its_processes(served: Served) -> None:
    assert served.start().stop() == 0
    assert "ready: 2 cores" in served.start(cores=["--cores=0"]).ready
    partial = said(ouro("snapshot", "s", f"--admin=127.0.0.1:{served.admin_port}", cwd=served.place))
    assert "only the rows of one process" in partial


def test_clients_that_know_tokens_take_no_hop(served: Served) -> None:
    def messages() -> float:
        with urlopen(f"http://127.0.0.1:{served.admin_port}/metrics") as page:
            return float(
                re.findall(r"^ouro_peer_messages_out_total (.*)", page.read().decode(), re.MULTILINE)[0]
            )

    served.arguments.append("--gossip-ms=1000")
    served.start()
    with Cluster(["127.0.0.1"], port=served.cql_port) as cluster:
        session = cluster.connect(wait_for_all_pools=True)
        session.execute(keyspace_cql("k", 1))
        session.execute("CREATE TABLE k.t (k int PRIMARY KEY)")
        insert = session.prepare("INSERT INTO k.t (k) VALUES (?)")
        askers = set()
        for key in range(50):
            asked = session.execute(insert, [key]).response_future.coordinator_host
            assert [asked] == cluster.metadata.get_replicas("k", key.to_bytes(4, "big"))
            askers.add(asked)
        assert len(askers) == 2
    load = ("--keys=3000", "--operations=1000", "--duration=0", "--warm-up=0", "--in-flight=1", "--verify")
    before = messages()
    said(ouro("bench", "--data=data", "--follow-tokens", *load, cwd=served.place))
    # Gossip and the metadata log send some. Hops would take one for every other request.
    assert messages() - before < 500


def test_what_cannot_be_started_is_said(tmp_path: Path) -> None:
    ports = free_ports(addresses=1)
    served = Served(tmp_path, ports, "--num-tokens=0")
    assert "--num-tokens: 0 is not between" in refused(ouro(*served.arguments, "--cores=2", cwd=tmp_path))
    served = Served(tmp_path, ports)
    assert "65 is not between 0 and 64" in refused(ouro(*served.arguments, "--cores=65", cwd=tmp_path))
    data = tmp_path / "data"
    data.mkdir()
    (data / "CURRENT").touch()
    assert "data of a node that used one core" in refused(ouro(*served.arguments, "--cores=2", cwd=tmp_path))
    (data / "CURRENT").unlink()
    line = refused(ouro(*served.arguments, "--cores=2", "--cql-port=0", cwd=tmp_path))
    assert "--cores 2 takes as many ports" in line
    line = refused(ouro(*served.arguments, "--cores=2", "--join=127.0.0.1:1", cwd=tmp_path))
    assert "joining a cluster takes its secret" in line
    line = refused(
        ouro(*served.arguments, "--founder=on", "--cores=2", "--core-addresses=::1,::1", cwd=tmp_path)
    )
    assert "--core-addresses: --cores 2 takes as many different addresses, not 1" in line
    line = refused(
        ouro(
            *served.arguments,
            "--founder=on",
            "--cores=2",
            "--core-addresses=::1,::2",
            "--advertise=::1",
            cwd=tmp_path,
        )
    )
    assert "leave --advertise out" in line
    line = refused(ouro(*served.arguments, "--cores=2", "--rejoin=on", cwd=tmp_path))
    assert "--rejoin is for a node of one process" in line
    assert "--replace 3 takes --join" in refused(ouro(*served.arguments, "--replace=3", cwd=tmp_path))


def test_a_core_that_cannot_start_ends_all(tmp_path: Path) -> None:
    """Its port belongs to somebody else, who isn't going to give it up."""
    ports = free_ports(addresses=1)
    other = subprocess.Popen(
        [*COMMAND, "serve", "--data=other", f"--cql-port={ports[0] + 1}", "--peer-port=0", "--admin-port=0"],
        cwd=tmp_path,
        env=environment(),
        stdout=subprocess.PIPE,
        text=True,
    )
    try:
        assert other.stdout is not None
        assert " ready: " in other.stdout.readline()
        process = ouro(*Served(tmp_path, ports).arguments, "--cores=2", cwd=tmp_path)
        assert process.returncode == 2
        assert f"core2 | ouro serve: port {ports[0] + 1} on 127.0.0.1 is taken" in process.stderr
        assert process.stdout == ""
        line = refused(ouro(*Served(tmp_path, ports).arguments, "--cores=1", cwd=tmp_path))
        assert "can't be run with fewer" in line
    finally:
        other.kill()
        other.communicate()


def test_the_probe_and_the_stop_check_cover_all_cores(served: Served) -> None:
    served.start()
    assert until(lambda: not probe("127.0.0.1", served.admin_port))
    for named in ((), ("2",)):
        done = ouro("ok-to-stop", *named, "--data", "data", "--json", cwd=served.place)
        assert (done.returncode, json.loads(done.stdout)["nodes"]) == (1, [1, 2])
    second = served.pids()[1]
    os.kill(second, signal.SIGSTOP)
    try:
        assert until(lambda: "another core" in str(probe("127.0.0.1", served.admin_port)))
    finally:
        os.kill(second, signal.SIGCONT)
    assert until(lambda: not probe("127.0.0.1", served.admin_port))
