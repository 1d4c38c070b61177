"""``ouro backup`` on real nodes: from any machine, interrupted, and while nodes die."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.backup.by_hand import scan
from tests.backup.commands import answer, ouro_here
from tests.backup.conftest import Source
from tests.harness.keyspaces import keyspace_cql
from tests.harness.ring import eventually

from ourodb.backup.clients import connect
from ourodb.backup.contents.reader import BackupReader
from ourodb.backup.manifest import Backup
from ourodb.backup.runner import uploads
from ourodb.backup.runner.runner import Runner
from ourodb.backup.runner.upload_job import Progress
from ourodb.backup.targets.target import Target
from ourodb.cli.admin import candidates
from ourodb.client.credentials import CA, SECRET, Credentials, current
from ourodb.cluster.metadata.snapshot import decode_view
from ourodb.testing import cluster
from ourodb.testing.ring import Ring

pytestmark = pytest.mark.slow

ROWS = 40


@pytest.fixture(autouse=True)
def _own_credentials(monkeypatch: pytest.MonkeyPatch) -> None:
    """A command in this process leaves its credentials behind."""
    for name, value in vars(Credentials()).items():
        monkeypatch.setattr(current, name, value)


def test_a_backup_is_listed_verified_and_mended(
    source: Source, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    ring = ["--data", str(source.ring.nodes[0].data)]
    first = answer(ouro_here("--json", "backup", "./list", *ring))
    assert first["uploaded_bytes"] == first["bytes"] > 0
    assert "CREATE TABLE shop." in (tmp_path / "list" / "backups" / f"{first['name']}.schema.cql").read_text()
    target = Target("list")
    rows = next(file for file in target.read(first["name"]).objects.values() if file.family)
    path = target.local_path(rows.object)
    content = path.read_bytes()
    path.write_bytes(bytes([content[0] ^ 1]) + content[1:])
    assert ouro_here("backup", "verify", "list").returncode == 1
    assert f"! damage in backup {first['name']}" in ouro_here("backup", "list", "list").stdout

    second = answer(ouro_here("backup", f"file://{tmp_path}/list", "--keep", "1 day", "--json", *ring))
    assert second["warnings"] == []
    assert second["uploaded_bytes"] <= second["bytes"] - rows.size
    assert answer(ouro_here("backup", "verify", "list", "--json"))["whole"] == [first["name"], second["name"]]
    listed = answer(ouro_here("backup", "list", "list", "--json"))
    assert [one["moment"] for one in listed["backups"]] == [first["moment"], second["moment"]]
    refused = ouro_here("backup", "./list", "--without", "Shop", *ring)
    assert "there is no keyspace Shop; the cluster has" in refused.stderr
    assert (len(target.names()), target.list("runs")) == (2, {})


def test_a_backup_warns_of_a_target_that_lacks_the_last_one(source: Source, tmp_path: Path) -> None:
    """Broken, cron's backups go to the mount point of a share that isn't mounted, and nobody knows."""
    command = "backup", str(tmp_path / "share"), "--json", "--data", str(source.ring.nodes[0].data)
    name = answer(ouro_here(*command))["name"]
    (tmp_path / "share").rename(tmp_path / "unmounted")
    (warning,) = answer(ouro_here(*command))["warnings"]
    assert f"lacks the last backup, {name}" in warning


def test_a_run_that_fails_prunes_too(source: Source, tmp_path: Path) -> None:
    """Broken, a target that is full never gets room again."""
    ring = ["--data", str(source.ring.nodes[0].data)]
    target, unused = Target(str(tmp_path)), "objects/000001-00/00"
    target.put(unused, b"no backup names this")
    answer(ouro_here("backup", str(tmp_path), *ring, "--json"))
    target.put("retired/1.json", json.dumps([unused]).encode())
    assert ouro_here("backup", str(tmp_path), "--without", "absent", *ring).returncode == 2
    assert unused not in target.list("objects")


@pytest.fixture(scope="module")
def guarded() -> Iterator[Ring]:
    with cluster(nodes=3, tls=True, login=True) as ring:
        session = ring.session
        session.execute(keyspace_cql("shop", 3))
        session.execute("CREATE TABLE shop.pictures (id int PRIMARY KEY, picture blob)")
        for number in range(ROWS):
            session.execute(
                "INSERT INTO shop.pictures (id, picture) VALUES (%s, %s)", (number, os.urandom(60_000))
            )
        yield ring


def rows_in(target: Target, backup: Backup, cache: Path) -> int:
    table = decode_view(backup.cut.view).schema.keyspaces["shop"].tables["pictures"]
    with BackupReader(target, backup, cache) as reader:
        return sum(1 for _ in scan(reader, "shop", table, b"", None, backup.cut.moment_us))


def has_copies(ring: Ring) -> bool:
    return any(path.is_dir() for node in ring.nodes for path in node.data.glob("backup/*"))


def test_ctrl_c_ends_the_run_and_an_operator_elsewhere_goes_on(guarded: Ring, tmp_path: Path) -> None:
    """The first command knows the secret as text, and the second logs in. Neither sees the nodes' folders."""
    target = Target(str(tmp_path / "backups"))
    command = [
        sys.executable,
        "-m",
        "ourodb.cli",
        "--tls-ca",
        str(guarded.folder / CA),
        "backup",
        target.address,
    ]
    command += ["--admin", guarded.nodes[0].admin, "--json"]
    refused = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert (refused.returncode, "--user NAME" in refused.stderr) == (2, True)
    environment = {**os.environ, "OURO_SECRET": (guarded.folder / SECRET).read_text().strip()}
    with subprocess.Popen(
        [*command, "--rate", "20kB"], cwd=tmp_path, env=environment, stderr=subprocess.PIPE, text=True
    ) as process:
        try:
            eventually(lambda: any(path.endswith(".part") for path in target.list("objects")), "an upload")
            assert has_copies(guarded)
        finally:
            process.send_signal(signal.SIGINT)
        assert "interrupted" in process.communicate()[1]
    assert process.returncode == 130
    assert guarded.nodes[0].status()["backups"]["under_way"] is None
    eventually(lambda: not has_copies(guarded), "that the copies are given back")
    assert target.names() == [path for path in target.list("objects") if path.endswith(".part")] == []

    name, password = guarded.user
    done = subprocess.run(
        [*command, "--user", name, "--password", password], cwd=tmp_path, capture_output=True, check=True
    )
    assert rows_in(target, target.read(json.loads(done.stdout)["name"]), tmp_path / "cache") == ROWS


@pytest.mark.parametrize("is_asked", [True, False])
def test_a_node_dies_while_its_files_travel(
    guarded: Ring, is_asked: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The command knows the folder of only one node. It also loses a connection in the middle of each file."""
    monkeypatch.setattr(uploads, "BACKUP_SILENCE_SECONDS_MAX", 2.0)
    download, dead = uploads.Uploads._download, []

    def breaking(self: uploads.Uploads, address: str, name: str, start: int) -> Iterator[bytes]:
        if not dead and name.endswith(".sst") and (is_asked or address != asked.admin):
            dead.append(asked if is_asked else next(one for one in guarded.nodes if one.admin == address))
            dead[0].kill()
        chunks = download(self, address, name, start)
        yield from chunks if start else [next(chunks)[:1000]]

    monkeypatch.setattr(uploads.Uploads, "_download", breaking)
    asked, target, stages = guarded.nodes[0], Target(str(tmp_path / "backups")), list[Progress]()
    try:
        outcome = Runner(connect(candidates(None, str(asked.data))), target, on_progress=stages.append).take()
    finally:
        guarded.make_whole()
    assert "took a new cut" in outcome.warnings[0]
    assert dead[0].admin not in [copy.admin for copy in outcome.backup.cut.copies]
    assert stages[-2].done == stages[-2].total
    assert (target.names(), target.list("runs")) == ([outcome.backup.name], {})
    assert rows_in(target, outcome.backup, tmp_path / "cache") == ROWS
