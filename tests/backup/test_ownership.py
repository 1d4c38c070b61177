"""Copies of a cluster at the target of their original. If this fails, a restore gives production the rows of a test."""

from __future__ import annotations

import shutil
from pathlib import Path
from uuid import UUID

import pytest
from tests.backup.by_hand import CLUSTER, back_up
from tests.backup.commands import home, ouro_here
from tests.backup.test_schedule import Scheduled

from ourodb.backup.runner.probes import Probe, take_step
from ourodb.backup.snapshot import restore
from ourodb.backup.targets.ownership import Lineage
from ourodb.backup.targets.publication import check_owner
from ourodb.backup.targets.target import Target, TargetError
from ourodb.base import limits
from ourodb.testing import cluster


def test_a_lineage_continues_only_its_own_runs() -> None:
    others = [Lineage(1, 5, 50), Lineage(1, 6, 40), Lineage(1, 5, 51), Lineage(1, 4, 60), Lineage(2, 6, 60)]
    assert [one.continues(others[0]) for one in others] == [True, True, False, False, False]


def test_a_copy_sets_a_schedule_only_if_it_takes_over(tmp_path: Path) -> None:
    def probe(branch: int, **more: bool) -> None:
        take_step(Probe("write", str(tmp_path), "probes/a", CLUSTER, Lineage(branch), **more))

    back_up(Target(str(tmp_path)), b"rows", at_us=100_000_000)
    probe(0)
    probe(99, takes_over=True)
    for branch in (99, 101):
        with pytest.raises(TargetError, match="--take-over"):
            probe(branch)


def test_a_new_cluster_takes_over_only_what_it_has_restored(tmp_path: Path) -> None:
    def take_over(cluster_id: UUID, *restored: str) -> None:
        for step in ("write", "claim"):
            take_step(Probe(step, str(tmp_path), "probes/a", cluster_id, Lineage(), True, restored=restored))

    target, new = Target(str(tmp_path)), UUID(int=2)
    name = back_up(target, b"rows").name
    with pytest.raises(TargetError, match="restore from the target"):
        take_over(new, "000001-0123abcd")
    take_over(new, name)
    check_owner(target, new)
    with pytest.raises(TargetError, match="another cluster"):
        back_up(target, b"late rows")
    take_over(CLUSTER)
    with pytest.raises(TargetError, match="another cluster"):
        check_owner(target, new)
    back_up(target, b"late rows")


@pytest.mark.slow
@pytest.mark.parametrize("how", ["all", "alone", "beside the others"])
def test_a_log_branches_when_it_goes_on_from_snapshots(how: str) -> None:
    nodes = Scheduled()
    nodes.restore(*range(3 if how == "all" else 1))
    if how == "alone":
        nodes.node.metadata.recover_majority()
    for index in (1, 2) if how == "beside the others" else ():
        nodes.ring.start(index)
    nodes.ring.run_for(8)
    assert nodes.node.metadata.leader
    assert (nodes.node.metadata.term < limits.BRANCH_TERMS) == (how == "beside the others")


@pytest.mark.slow
def test_a_copy_writes_only_once_it_has_taken_over(tmp_path: Path) -> None:
    target = Target(str(tmp_path / "target"))
    with cluster(nodes=1) as ring:
        (node,) = ring.nodes

        def refusal(*options: str) -> str:
            done = ouro_here("backup", target.address, *home(ring), *options)
            return done.stderr if done.returncode else ""

        node.status("/snapshot", {"name": "s"})
        assert refusal() == ""
        node.stop()
        shutil.move(node.data, tmp_path / "original")
        restore(tmp_path / "original" / "snapshots" / "s", node.data)
        node.start()
        before = sorted(target.folder.rglob("*"))
        assert "--take-over" in refusal()
        assert "--take-over" in refusal("--every", "1h")
        assert sorted(target.folder.rglob("*")) == before
        assert refusal("--take-over") == refusal() == ""
        node.stop()
        shutil.rmtree(node.data)
        shutil.move(tmp_path / "original", node.data)
        node.start()
        assert "--take-over" in refusal()
        assert refusal("--every", "1h", "--take-over") == refusal() == ""
