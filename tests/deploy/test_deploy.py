"""The very command lines of the container, the systemd unit, the Compose file and the manifest, run as processes.

If this fails, somebody who goes by the manual has nodes that don't start, don't stop in order, or don't find each
other. The processes have a hosts file of their own, in which a pod's name has another address at each start.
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
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import psycopg2
import pytest
from tests.cli import ouro, said
from tests.harness import conda, fork
from tests.harness.guard import GUARD
from tests.harness.hosts import HostsFile
from tests.harness.namespaces import Network, need_namespaces
from tests.harness.ring import eventually, loopback_hosts
from tests.postgres.tables.sessions import begun

from ourodb.base.trust import NO_TLS, Trust
from ourodb.cli.rejoin import EMPTYING, finish_emptying
from ourodb.client.admin import AdminError, call
from ourodb.client.connection import Client, LoginWanted
from ourodb.client.credentials import Credentials
from ourodb.postgres.settings import DEFAULTS

pytestmark = pytest.mark.slow

DEPLOY = Path(__file__).parents[2] / "deploy"
BIN = Path(sys.executable).parent
FOR_TESTS = {"OURO_GOSSIP_MS": "200", "OURO_MEMTABLE_MB": "8"}
STOP_SECONDS_MAX = 60
"""What the unit and the manifest allow."""
JOIN = "SELECT a.key FROM system.local a JOIN system.local b ON b.key = a.key"
SECRET = "of these"
OPERATOR = Credentials(secret=SECRET)

Start = Callable[[Sequence[str], Mapping[str, str]], "subprocess.Popen[bytes]"]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    """Starts commands, and ends them after the test."""
    processes = []

    def begin(command: Sequence[str], variables: Mapping[str, str]) -> subprocess.Popen[bytes]:
        with (tmp_path / f"log{len(processes)}").open("wb") as log:
            process = subprocess.Popen(
                command,
                env={**os.environ, **FOR_TESTS, "PATH": fork.search_path(), **variables},
                stdout=log,
                stderr=log,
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


def ask(host: str, path: str = "/status", who: Credentials = OPERATOR) -> dict[str, Any]:
    """What the admin port says; nothing as long as the node isn't ready."""
    try:
        return call(f"{host}:7070", path, timeout_s=5, who=who)
    except AdminError:
        return {}


def query(host: str, text: str) -> list[list[bytes | None]]:
    with closing(Client((host, 9042), timeout_s=120, credentials=("ann", "sesame"))) as client:
        return client.query(text)


def assert_needs_logins(host: str, trust: Trust = NO_TLS) -> None:
    with pytest.raises(LoginWanted):
        Client((host, 9042), timeout_s=120, trust=trust)
    with pytest.raises(AdminError, match="asks who you are"):
        call(f"{host}:7070", "/servers", {"all_serve": False}, who=Credentials(secret="", named=trust))


def manifest_specs() -> dict[tuple[str, str], Any]:
    resources = pytest.importorskip("yaml").safe_load_all((DEPLOY / "kubernetes.yaml").read_text())
    return {(one["kind"], one["metadata"]["name"]): one["spec"] for one in resources}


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


def container_command() -> list[str]:
    text = (DEPLOY / "Dockerfile").read_text(encoding="utf-8")
    return list(json.loads(re.findall(r"^CMD (.*)$", text, re.MULTILINE)[0]))


def count_up(host: str, who: Credentials = OPERATOR) -> int:
    return sum(member["state"] == "UP" for member in ask(host, who=who).get("members", ()))


def test_container(start: Start, tmp_path: Path) -> None:
    text = (DEPLOY / "Dockerfile").read_text(encoding="utf-8")
    names = HostsFile(tmp_path)
    check = re.search(r"^HEALTHCHECK .*CMD (.*)$", text, re.MULTILINE)[1]  # type: ignore[index]
    variables = {
        "HOSTNAME": "box",
        "OURO_DATA": str(tmp_path / "data"),
        "PATH": f"{BIN}:{os.environ['PATH']}",
    }

    def is_healthy() -> bool:
        environment = {**os.environ, **FOR_TESTS, **variables}
        return (
            subprocess.run(names.around(["sh", "-c", check]), env=environment, capture_output=True).returncode
            == 0
        )

    assert not is_healthy()
    assert start(container_command(), variables | {"HOSTNAME": "127.0.0.1"}).wait(60) == 2
    assert "ouro init" in (tmp_path / "log0").read_text()
    assert start(["ouro", "init"], variables).wait(60) == 0
    node = start(names.around(container_command()), variables)
    eventually(lambda: "waiting for a name" in (tmp_path / "log2").read_text(), "it misses its name")
    names.write([("box", loopback_hosts(1)[0])])
    eventually(is_healthy, "it is healthy")
    stop(node)


def test_compose(start: Start, tmp_path: Path) -> None:
    """Each client of the balancer keeps its server, so its cancel arrives, until that server's node stops."""
    if os.geteuid() or not shutil.which("haproxy"):
        pytest.skip("it takes root, and the package haproxy")
    services = pytest.importorskip("yaml").safe_load((DEPLOY / "compose.yaml").read_text())["services"]
    commands, balancer = services.pop("servers"), services.pop("postgres")
    backup = services.pop("backup")
    assert {one["restart"] for one in (balancer, *services.values())} == {"unless-stopped"}
    for service in services.values():
        assert service["env_file"] == commands["env_file"]
        assert {"backups:/mnt/backups", *commands["volumes"]} < set(service["volumes"])
    said(ouro("certificates", "ouro,postgres,ouro-postgres", cwd=tmp_path))
    trust = Trust(str(tmp_path / "ouro-tls/ca.pem"))
    who = Credentials(secret=SECRET, named=trust)
    names, (front, *hosts) = HostsFile(tmp_path), loopback_hosts(4)
    names.write(zip(services, hosts, strict=True))
    given = {"OURO_SECRET": SECRET, "OURO_POSTGRES_PASSWORD": "sesame"}
    # The image's user isn't root.
    given["OURO_POSTGRES_USER"] = "nobody"
    given |= {"OURO_TLS_CA": trust.ca, "OURO_TLS_CERT": str(tmp_path / "ouro-tls/ouro.pem")}
    nodes = {}
    for host, (name, service) in zip(hosts, services.items(), strict=True):
        own = {"HOSTNAME": service["hostname"], "OURO_DATA": str(tmp_path / name)}
        own["OURO_POSTGRES_BIN"] = str(conda.programs("postgresql"))
        nodes[host] = start(names.around(container_command()), service["environment"] | given | own)
    eventually(lambda: all(count_up(host, who) == 3 for host in hosts), "they form one cluster", 180)
    assert commands["profiles"], "it doesn't start with the nodes"
    given["OURO_DATA"] = str(tmp_path / "none")
    eventually(lambda: start(names.around(commands["command"]), given).wait() == 0, "it succeeds", 180)
    eventually(lambda: ask(hosts[0], "/servers", who).get("serving") == [1, 2, 3], "all serve", 180)
    assert_needs_logins(hosts[0], trust)
    for target in (f"{tmp_path}/backups", f"{tmp_path}/ignored"):
        command = [word.replace("/mnt/backups", target) for word in backup["command"]]
        assert start(names.around(command), given).wait() == 0
        schedule = ask(hosts[0], who=who)["backups"]["schedule"]
        assert (schedule["target"], schedule["is_continuous"]) == (f"file://{tmp_path}/backups", True)
    subprocess.run(names.around(["haproxy", "-c", "-f", str(DEPLOY / "haproxy.cfg")]), check=True)
    # Docker's name server isn't here, and the test listens only on its own address.
    text = (
        (DEPLOY / "haproxy.cfg")
        .read_text()
        .replace(" resolvers docker", "")
        .replace("bind :", f"bind {front}:")
    )
    (tmp_path / "haproxy.cfg").write_text(text[text.index("listen postgres") :])
    start(names.around(["haproxy", "-db", "-f", str(tmp_path / "haproxy.cfg")]), {})

    def session() -> Any:
        verified = {"host": "postgres", "sslmode": "verify-full", "sslrootcert": trust.ca}
        return closing(psycopg2.connect(hostaddr=front, user="postgres", password="sesame", **verified))

    def server() -> str:
        with suppress(psycopg2.OperationalError), session() as one, one.cursor() as cursor:
            cursor.execute("SELECT host(inet_server_addr())")
            return str(cursor.fetchone()[0])
        return ""

    eventually(server, "the balancer listens")
    eventually(lambda: {server() for _ in range(6)} == set(nodes), "one host reaches all servers")
    chosen = server()
    with session() as sleeping:
        outcome = begun(sleeping, "SELECT pg_sleep(100)")
        eventually(lambda: sleeping.cancel() or outcome.done(), "the cancel arrives")
        assert outcome.result() == "57014"
    assert start(["ouro", "ok-to-stop", "--timeout=180", "--admin", chosen], given).wait() == 0
    stop(nodes.pop(chosen))
    eventually(lambda: server() in nodes, "another server takes the client")
    for node in nodes.values():
        stop(node)


def test_the_manifest_serves_postgres_as_the_compose_file_does() -> None:
    """So ``test_compose`` speaks for its variables, too."""
    yaml = pytest.importorskip("yaml")
    services = yaml.safe_load((DEPLOY / "compose.yaml").read_text())["services"]
    specs = manifest_specs()
    pod, service = specs["StatefulSet", "ouro"]["template"], specs["Service", "ouro-postgres"]
    variables = {one["name"]: one.get("value") for one in pod["spec"]["containers"][0]["env"]}
    port = services["ouro-0"]["environment"]["OURO_POSTGRES"]
    assert variables["OURO_POSTGRES"] == port == str(service["ports"][0]["port"])
    assert "OURO_POSTGRES_PASSWORD" in variables
    assert (service["selector"], service.get("sessionAffinity")) == (pod["metadata"]["labels"], None)
    (node,) = pod["spec"]["containers"]
    assert node["resources"]["requests"]["memory"] == node["resources"]["limits"]["memory"]
    hook_s = int(node["lifecycle"]["preStop"]["exec"]["command"][-1].split()[-1])
    assert pod["spec"]["terminationGracePeriodSeconds"] > hook_s + STOP_SECONDS_MAX


def test_each_deployment_turns_continuous_backup_on_as_the_compose_file_does() -> None:
    """So ``test_compose`` speaks for their options, too."""
    service = pytest.importorskip("yaml").safe_load((DEPLOY / "compose.yaml").read_text())["services"][
        "backup"
    ]
    options = " ".join(service["command"][3:-1])
    job = manifest_specs()["Job", "ouro-backup"]["template"]
    assert options in job["spec"]["containers"][0]["args"][0]
    assert options in (DEPLOY / "ourodb-backup.service").read_text()
    assert "metadata" not in job, "with the nodes' labels, their services would send it clients"


def test_kubernetes_neither_replaces_nor_evicts_a_pod_by_itself() -> None:
    """Under the policy Parallel, a rolling update ignores pods that are down. A full root disk gets a pod evicted."""
    spec = manifest_specs()["StatefulSet", "ouro"]
    assert spec["updateStrategy"] == {"type": "OnDelete", "rollingUpdate": None}
    (node,) = spec["template"]["spec"]["containers"]
    variables = {one["name"]: one.get("value") for one in node["env"]}
    mounts = {one["name"]: one["mountPath"] for one in node["volumeMounts"]}
    assert variables["TMPDIR"] == mounts[spec["volumeClaimTemplates"][0]["metadata"]["name"]]


def test_the_guide_has_the_settings_of_the_shipped_balancer() -> None:
    def settings(text: str) -> list[str]:
        lines = text.partition("listen postgres\n")[2].partition("```")[0].splitlines()
        own = [line.partition(" init-addr")[0].strip() for line in lines]
        return [line for line in own if not line.startswith(("#", "bind", "server"))]

    guide = (DEPLOY.parent / "docs/operations/three-machines.md").read_text()
    assert settings(guide) == settings((DEPLOY / "haproxy.cfg").read_text()) != []


def test_each_deployment_runs_compiled_nodes() -> None:
    guides = [DEPLOY.parent / "docs/operations" / name for name in ("deploying.md", "three-machines.md")]
    for path in (DEPLOY / "Dockerfile", DEPLOY / "ourodb.service", *guides):
        builds = re.findall(r"(?m)^.*pip (?:install|wheel).* '?\.(?:\[.*)?$", path.read_text())
        assert builds, path
        assert all("OURO_COMPILE=1 " in line for line in builds), builds
    for name in ("compose.yaml", "kubernetes.yaml"):
        assert set(re.findall(r"image: (\S+)", (DEPLOY / name).read_text())) - {"haproxy:lts"} == {"ourodb"}


def test_the_balancer_finds_a_dead_client_as_soon_as_postgres_would() -> None:
    times = dict(re.findall(r"clitcpka-(\w+) (\d+)s", (DEPLOY / "haproxy.cfg").read_text()))
    assert times == {"idle": DEFAULTS["tcp_keepalives_idle"], "intvl": DEFAULTS["tcp_keepalives_interval"]}


def serve(folder: Path, number: int, host: str, join: str = "") -> list[str]:
    options = {"data": folder / f"d{number}", "host-id": f"m{number}", "listen": host, "join": join}
    options["founder"] = "on"
    return ["ouro", "serve", "--secret=of these", *(f"--{name}={value}" for name, value in options.items())]


def test_a_first_node_without_seeds_leaves_its_second_cluster(start: Start, tmp_path: Path) -> None:
    """The others still reach each other, and know it only by a name that all three share."""
    names, (moved, *hosts) = HostsFile(tmp_path), loopback_hosts(4)
    names.write(("all", host) for host in hosts)
    first, *_ = (start(names.around(serve(tmp_path, n, hosts[n], "all" if n else "")), {}) for n in range(3))
    eventually(
        lambda: all(len(ask(host, "/metadata").get("voters", ())) == 3 for host in hosts), "all vote", 180
    )
    stop(first)
    shutil.rmtree(tmp_path / "d0")
    names.write(("all", host) for host in (moved, *hosts[1:]))
    for _ in range(2):
        assert start(serve(tmp_path, 0, moved), {}).wait(120) == 2
    assert "second cluster" in (tmp_path / "log4").read_text()
    assert " ready" not in (tmp_path / "log4").read_text()
    start(names.around(serve(tmp_path, 0, moved, "all")), {"OURO_REJOIN": "on"})
    eventually(lambda: count_up(moved) == 3, "it is back", 180)
    assert (tmp_path / "d0" / "given-up-1" / "CURRENT").exists()


def test_a_node_joins_from_far_away(start: Start, tmp_path: Path) -> None:
    """The round trip exceeds a first connect's timeout, a third of a handshake step's, and the keepalive interval."""
    need_namespaces()
    with Network(2) as network:
        one, other = network.hosts
        network.delay_between(one, other, 600)
        network.delay_between(other, one, 600)
        for number, host in enumerate(network.hosts):
            command = serve(tmp_path, number, host, one if number else "")
            start([*network.inside(host), *command], {"OURO_GOSSIP_MS": "1000"})
        eventually(lambda: count_up(one) == count_up(other) == 2, "they see each other", 180)


def test_systemd_unit(start: Start, tmp_path: Path) -> None:
    text = (DEPLOY / "ourodb.service").read_text(encoding="utf-8")
    installed = "/usr/local/lib/ourodb/bin"
    assert installed in text
    text = text.replace(installed, str(BIN))
    if shutil.which("systemd-analyze") is not None:
        unit = tmp_path / "ourodb.service"
        unit.write_text(text, encoding="utf-8")
        backup = tmp_path / "ourodb-backup.service"
        backup.write_text((DEPLOY / backup.name).read_text().replace(installed, str(BIN)))
        checked = subprocess.run(["systemd-analyze", "verify", unit, backup], capture_output=True, text=True)
        assert str(tmp_path) not in checked.stderr, checked.stderr
        assert checked.returncode == 0, checked.stderr
    settings = dict(line.split("=", 1) for line in text.splitlines() if "=" in line and line[0] != "#")
    config = tmp_path / "ourodb.toml"
    (host,) = loopback_hosts(1)
    (tmp_path / "ourodb.secret").write_text(SECRET)
    config.write_text(f'listen = "{host}"\nsecret = "@{tmp_path}/ourodb.secret"\n', encoding="utf-8")
    command = shlex.split(settings["ExecStart"].replace("/etc/ourodb.toml", str(config)))
    variables = dict(re.findall(r"^Environment=(\w+)=(.*)", text.replace("%S", str(tmp_path)), re.MULTILINE))
    data = variables["OURO_DATA"]
    (tmp_path / settings["StateDirectory"]).mkdir()
    said(ouro("init", "--data", data, cwd=tmp_path))
    node = start(command, variables)
    eventually(lambda: ask(host), "it is ready")
    assert ask(host)["data"] == data
    assert settings["ReadWritePaths"] == "-/mnt/backups"
    assert_needs_logins(host)
    said(ouro("user", "add", "ann", "--password=sesame", "--data", data, cwd=tmp_path))
    # By systemd.service(5) and systemd.kill(5) a helper's end isn't the unit's, and only the node gets SIGTERM.
    assert (settings["OOMPolicy"], settings["KillMode"]) == ("continue", "mixed")
    assert query(host, JOIN) == [[b"local"]]
    (helper,) = (pid for pid in helpers_of(node) if "ourodb.sql" in Path(f"/proc/{pid}/cmdline").read_text())
    assert Path(f"/proc/{helper}/oom_score_adj").read_text() == "1000\n"
    os.kill(helper, signal.SIGKILL)
    assert query(host, JOIN) == [[b"local"]]
    stop(node)


class Pods:
    """Those of the manifest.

    Attributes:
        hosts: the present address of each.
        auth, zones: what pods get as OURO_AUTH and ZONE when they start.
    """

    def __init__(self, start: Start, folder: Path) -> None:
        spec = manifest_specs()["StatefulSet", "ouro"]
        (self._container,) = spec["template"]["spec"]["containers"]
        (self._script,) = self._container["args"]
        self._probe = self._container["readinessProbe"]["httpGet"]["path"]
        assert spec["podManagementPolicy"] == "Parallel"
        self.auth = next(one["value"] for one in self._container["env"] if one["name"] == "OURO_AUTH")
        self.zones = ["", "", ""]
        self._names = HostsFile(folder)
        self._start = start
        self._folder = folder
        self._processes: dict[int, subprocess.Popen[bytes]] = {}
        self.hosts = loopback_hosts(3)

    def start(self, *numbers: int) -> None:
        """Start pods side by side, and wait until all that run are ready."""
        for number in numbers:
            self.launch(number)
        # A node that joins afresh starts three times.
        eventually(
            lambda: all(ask(self.hosts[one], self._probe) for one in self._processes), "they are ready", 180
        )

    def launch(self, number: int, volume: str = "") -> None:
        variables = {
            "HOSTNAME": f"ouro-{number}",
            "OURO_HOST_ID": f"ouro-{number}",
            "OURO_LISTEN": self.hosts[number],
            "OURO_SECRET": SECRET,
            "OURO_AUTH": self.auth,
            "ZONE": self.zones[number],
            "OURO_DATA": str(self._folder / f"volume{volume or number}"),
        }
        self._processes[number] = self._start(self._names.around(["sh", "-c", self._script]), variables)
        self._publish()

    def run_stop_hook(self, number: int) -> None:
        variables = {"OURO_SECRET": SECRET, "OURO_DATA": str(self._folder / f"volume{number}")}
        assert self._start(self._container["lifecycle"]["preStop"]["exec"]["command"], variables).wait() == 0

    def stop(self, number: int) -> None:
        stop(self._processes.pop(number))
        self._publish()

    def _publish(self) -> None:
        self._names.write((f"ouro-{number}.ouro", self.hosts[number]) for number in self._processes)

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


def test_pods_find_each_other(start: Start, tmp_path: Path) -> None:
    pods = Pods(start, tmp_path)
    # The files of 0.4.0 had neither logins nor zones.
    shipped, pods.auth = pods.auth, "off"
    pods.start(0, 1, 2)
    pods.wait_until_whole()
    pods.auth, pods.zones = "optional", ["a", "b", "c"]
    # The cluster was stopped, or power was lost.
    for number in range(3):
        pods.stop(number)
    pods.hosts = loopback_hosts(3)
    pods.start(0, 1, 2)
    pods.wait_until_whole()
    # An upgrade: the last one first.
    pods.auth = shipped
    for number in (2, 1, 0):
        pods.run_stop_hook(number)
        pods.stop(number)
        pods.hosts[number] = loopback_hosts(1)[0]
        pods.start(number)
        pods.wait_until_whole()
    assert_needs_logins(pods.hosts[0])
    # The first one has lost its volume while all were stopped: it founds no second cluster.
    eventually(lambda: all(len(ask(host, "/metadata")["voters"]) == 3 for host in pods.hosts), "all vote", 60)
    for number in range(3):
        pods.stop(number)
    pods.hosts = loopback_hosts(3)
    pods.launch(0, "new")
    eventually(lambda: pods.has_said("doesn't resolve"), "it looks for the others", 60)
    assert not pods.has_said(" ready")
    pods.start(1, 2)
    pods.wait_until_whole(4)
    assert [one["rack"] for one in ask(pods.hosts[0])["members"]] == ["rack1", "rack1", "rack1", "a"]


def test_a_set_that_was_scaled_down_is_scaled_up_again(start: Start, tmp_path: Path) -> None:
    pods = Pods(start, tmp_path)
    pods.start(0, 1, 2)
    pods.wait_until_whole()
    first, volume = pods.hosts[0], tmp_path / "volume2"
    call(f"{first}:7070", "/user", {"name": "ann", "password": "sesame"}, timeout_s=60, who=OPERATOR)
    query(first, "CREATE KEYSPACE ks WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 2}")
    query(first, "CREATE TABLE ks.t (k int PRIMARY KEY)")
    inserts = " ".join(f"INSERT INTO ks.t (k) VALUES ({key});" for key in range(20))
    query(first, f"BEGIN UNLOGGED BATCH {inserts} APPLY BATCH")
    call(f"{pods.hosts[2]}:7070", "/snapshot", {"name": "kept"}, timeout_s=60, who=OPERATOR)

    def id_of(host: str) -> int:
        return int(next(one["id"] for one in ask(first)["members"] if one["address"] == f"{host}:7000"))

    def scale_up(number: int) -> None:
        ids = sorted(map(id_of, pods.hosts[:2]))
        pods.hosts[2] = loopback_hosts(1)[0]
        pods.start(2)
        eventually(
            lambda: [one["id"] for one in ask(first)["members"]] == [*ids, number], "it joins afresh", 180
        )
        eventually(lambda: all(one["tokens"] for one in ask(first)["members"]), "it has its rows", 60)
        eventually(lambda: ask(first)["move"] is None, "the move is over", 60)
        pods.wait_until_whole()
        assert len(query(pods.hosts[2], "SELECT k FROM ks.t")) == 20
        assert (volume / "snapshots" / "kept").is_dir()
        assert not (volume / EMPTYING).exists()

    # In order: the node stays out, and its container doesn't end, until the pod is taken away.
    call(f"{pods.hosts[2]}:7070", "/decommission", {}, timeout_s=60, who=OPERATOR)
    eventually(lambda: pods.has_said("waits to be stopped"), "it has left", 60)
    eventually(lambda: len(ask(first)["members"]) == 2, "the first one knows that", 60)
    pods.stop(2)
    scale_up(4)
    assert not list(volume.glob("given-up-*"))
    # Without a word: the others give it up.
    pods.stop(2)
    eventually(lambda: ask(first)["members"][-1]["state"] != "UP", "it is down", 60)
    call(f"{first}:7070", "/remove", {"node": 4}, timeout_s=60, who=OPERATOR)
    eventually(lambda: len(ask(first)["members"]) == 2, "it is removed", 60)
    # Only their names lead to the others.
    for number in 1, 0:
        pods.stop(number)
        first = pods.hosts[number] = loopback_hosts(1)[0]
        pods.start(number)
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
