"""``ouro backup --every`` on real nodes that require TLS, certificates and logins.

If this fails, a schedule is accepted but never takes a backup, or an operator doesn't learn why it fails.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest
from tests.backup.commands import answer, ouro_here
from tests.harness.keyspaces import keyspace_cql
from tests.harness.ring import eventually

from ourodb.backup.runner.probes import Probe, take_step
from ourodb.backup.targets.target import Target, TargetError
from ourodb.base.trust import Trust
from ourodb.client.admin import AdminError, call
from ourodb.client.credentials import CA, Credentials
from ourodb.client.local.authority import NODE
from ourodb.testing.ring import Ring

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def guarded() -> Iterator[Ring]:
    ring = Ring(2, tls=True, login=True, options=["--tls-clients=certificate"])
    ring.operator.named = Trust(str(ring.folder / CA), str(ring.folder / NODE))
    try:
        ring.start()
        ring.session.execute(keyspace_cql("shop", 1))
        ring.session.execute("CREATE TABLE shop.orders (id int PRIMARY KEY)")
        ring.session.execute("INSERT INTO shop.orders (id) VALUES (1)")
        yield ring
    finally:
        ring.close()


def ouro(ring: Ring, *arguments: object) -> Any:
    return ouro_here(*map(str, arguments), "--data", str(ring.nodes[1].data))


def test_the_cluster_backs_itself_up_and_says_why_it_cannot(guarded: Ring, tmp_path: Path) -> None:
    def backups() -> Any:
        return guarded.nodes[1].status()["backups"]

    folder = tmp_path / "backups"
    assert "ackup" not in ouro(guarded, "status").stdout
    said = answer(ouro(guarded, "backup", folder, "--every", "1h", "--keep", "7d", "--json"))
    assert said["schedule"]["target"] == f"file://{folder}"
    assert Target(str(folder)).list("probes") == {}
    eventually(lambda: backups()["last"], "the first backup")
    assert Target(str(folder)).names() == [backups()["last"]["name"]]
    shown = ouro(guarded, "status").stdout
    assert "The last backup is" in shown
    assert f"Backups go to file://{folder} every 1h, and are kept for 7d; the next in" in shown

    assert ouro(guarded, "backup", folder, "--every", "2s").returncode == 0
    folder.rename(tmp_path / "gone")
    while not folder.is_file():
        shutil.rmtree(folder, ignore_errors=True)
        folder.touch()
    eventually(lambda: "a file stands" in str(guarded.nodes[1].status()["attention"]), "the failure")
    assert "! the scheduled backup has failed" in ouro(guarded, "status").stdout
    assert "takes no more backups" in ouro(guarded, "backup", "--every", "OFF").stdout
    assert (backups()["schedule"], backups()["under_way"]) == (None, None)
    assert "backup" not in str(guarded.nodes[1].status()["attention"])


@pytest.mark.parametrize(
    ("words", "cause"),
    [
        (["FILE", "--every", "1h"], "can't use the target"),
        (["FOLDER", "--every", "1y"], "at most 31d"),
        (["FOLDER", "--every", "1h", "--without", "shob"], "no such keyspace"),
        (["s3://me:secret@bucket", "--every", "1h"], "password"),
    ],
)
def test_a_schedule_that_cannot_work_is_refused(
    guarded: Ring, tmp_path: Path, words: list[str], cause: str
) -> None:
    (tmp_path / "FILE").touch()
    done = ouro(guarded, "backup", *(tmp_path / word if word.isupper() else word for word in words))
    assert done.returncode == 2
    assert cause in done.stderr
    assert guarded.nodes[1].status()["backups"]["schedule"] is None


def test_a_wrong_key_does_not_stand_in_for_tls(guarded: Ring) -> None:
    with pytest.raises(AdminError, match="speaks TLS"):
        call(guarded.nodes[0].admin, "/status", who=Credentials(key="0" * 64))


def test_a_node_with_a_folder_of_its_own_fails_the_probe(tmp_path: Path) -> None:
    cluster_id = uuid4()
    take_step(Probe("write", f"file://{tmp_path}/one", "probes/ab", cluster_id))
    take_step(Probe("check", f"file://{tmp_path}/one", "probes/ab", cluster_id))
    with pytest.raises(TargetError, match="all nodes share"):
        take_step(Probe("check", f"file://{tmp_path}/other", "probes/ab", cluster_id))
