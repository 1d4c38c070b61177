"""What ``ouro restore --follow`` refuses before it changes anything. Times are hours.

If this fails, an operator loses a cluster's data for a standby that can't follow.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest
from tests.backup.logged_by_hand import at, in_timeline, put_backup, put_log, segment_until

from ourodb.backup.log.timelines import timeline_of
from ourodb.backup.plan.following import check_log_goes_on, find_to_follow
from ourodb.backup.plan.options import RestoreError, RestoreOptions
from ourodb.backup.runner.probes import prove_readable
from ourodb.backup.targets.target import Target
from ourodb.cli.admin import client_of
from ourodb.client.admin import AdminError
from ourodb.cluster.metadata.backups import Backups
from ourodb.cluster.metadata.restore_state import Follow
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.errors import StoreDamaged
from ourodb.testing import cluster

VIEW = replace(in_timeline(1), all_serve=True)


@pytest.fixture
def target(tmp_path: Path) -> Target:
    return Target(str(tmp_path / "target"))


def plan(target: Target) -> None:
    find_to_follow(RestoreOptions([], [POSTGRES_KEYSPACE], follow=True), target, [])


def test_a_backup_without_a_log(target: Target) -> None:
    put_backup(target, replace(VIEW, backups=Backups()), 1)
    with pytest.raises(RestoreError, match="no change log continues"):
        plan(target)


def test_a_primary_that_has_had_one_server_since_its_backup(target: Target) -> None:
    put_backup(target, VIEW, 1)
    plan(target)
    # The heads of these segments lack ``all_serve``.
    put_log(target, VIEW, [0, 1, 2])
    with pytest.raises(RestoreError, match="only one node of the primary"):
        plan(target)


def test_a_gap_after_the_restored_moment(target: Target) -> None:
    put_log(target, VIEW, [0, 1, 2, 3])
    check_log_goes_on(target, timeline_of(VIEW), at(1))
    target.delete(segment_until(target, VIEW, 2))
    with pytest.raises(RestoreError, match="lacks the segments"):
        check_log_goes_on(target, timeline_of(VIEW), at(1))


def test_a_gap_after_the_backup(target: Target) -> None:
    put_backup(target, VIEW, 1)
    put_log(target, VIEW, [0, 1, 2, 3, 4])
    target.delete(segment_until(target, VIEW, 3))
    with pytest.raises(StoreDamaged, match=r"lacks the changes.*back the primary up anew"):
        plan(target)


def test_a_log_that_has_begun_anew(target: Target) -> None:
    put_log(target, VIEW, [0, 1])
    put_log(target, in_timeline(2), [2, 3])
    with pytest.raises(RestoreError, match="begun anew"):
        check_log_goes_on(target, timeline_of(VIEW), at(1))


@pytest.mark.slow
def test_a_node_under_periodic_durability(target: Target) -> None:
    name, follow = put_backup(target, VIEW, 1).name, Follow(f"file://{target.address}", timeline_of(VIEW))
    with (
        cluster(1, options=["--durability=periodic"]) as ring,
        pytest.raises(AdminError, match="node 1: a standby cluster needs --durability group"),
    ):
        prove_readable(client_of(None, str(ring.nodes[0].data)), follow, name)
