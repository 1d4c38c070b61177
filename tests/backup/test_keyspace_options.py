"""The options of keyspaces that exist before a restore. If these fail, restored data silently have fewer copies."""

from __future__ import annotations

import subprocess

import pytest
from tests.cluster.metadata.changes import grown, schema_change
from tests.cluster.metadata.test_locations import after, cluster

from ourodb.backup.contents.moments import SavedKeyspace
from ourodb.backup.load.messages import Settings
from ourodb.backup.manifest import Backup, Cut
from ourodb.backup.plan.locations import as_requested, options_of_backup
from ourodb.backup.plan.options import RestoreOptions
from ourodb.backup.plan.search import RestorePoint
from ourodb.backup.plan.selection import Selection
from ourodb.cli.restore.next_steps import next_steps
from ourodb.cluster.metadata.commands import TakeSeat
from ourodb.cql.schema.cql_text import alterable_options
from ourodb.cql.schema.names import POSTGRES_KEYSPACE

ALTER = f'ALTER KEYSPACE "{POSTGRES_KEYSPACE}" WITH'
SPREAD = "replication = {'class': 'NetworkTopologyStrategy', 'eu': 2, 'us': 1} AND leaders = ['us']"
TWO = "replication = {'class': 'SimpleStrategy', 'replication_factor': 2}"
DEFAULT = "history_seconds = 3600"


def with_postgres(centers: str, options: str):
    return after(grown(cluster(centers), TakeSeat(1, 0, 0, 1)), f"{ALTER} {options}")


def steps_between(old, new, name: str):
    backup = Backup("1", "", 0, Cut(old.cluster_id, 0, b"", ()))
    point = RestorePoint(Selection(name, name, {}), SavedKeyspace(backup, 0, as_requested(old, name), old))
    here = Settings(new.cluster_id, False, {name: alterable_options(as_requested(new, name))})
    return next_steps([point], here, RestoreOptions([]))


@pytest.mark.parametrize(
    ("saved", "centers", "present", "is_brought"),
    [
        (f"{SPREAD} AND history_seconds = 7200", "eu eu us us", DEFAULT, True),
        (SPREAD, "eu eu", DEFAULT, False),
        (SPREAD, "eu us us", DEFAULT, False),
        (SPREAD, "eu eu us", TWO, False),
        (TWO, "eu eu us", DEFAULT, False),
        ("history_seconds = 7200", "eu", "history_seconds = 100", False),
    ],
    ids=["fits", "no such centre", "too few nodes", "chosen", "fewer copies", "chosen history"],
)
def test_postgres_gets_its_options_or_the_difference_is_named(saved, centers, present, is_brought) -> None:
    old, before = with_postgres("eu eu us", saved), with_postgres(centers, present)
    new = grown(before, *map(schema_change, options_of_backup(as_requested(old, POSTGRES_KEYSPACE), before)))
    expected = old if is_brought else before
    assert as_requested(new, POSTGRES_KEYSPACE) == as_requested(expected, POSTGRES_KEYSPACE)
    assert bool(steps_between(old, new, POSTGRES_KEYSPACE)) == (not is_brought)


@pytest.mark.parametrize(
    ("saved", "options"),
    [
        (TWO, "--copies=2"),
        ("replication = {'class': 'NetworkTopologyStrategy', 'eu': 2, 'us': 1}", "--copies=eu=2,us=1"),
        (f"{TWO} AND history_seconds = 5400", "--history=90m --copies=2"),
    ],
)
def test_the_copies_and_the_history_of_postgres_come_back_without_cql(saved, options) -> None:
    (step,) = steps_between(with_postgres("eu eu us", saved), with_postgres("eu", DEFAULT), POSTGRES_KEYSPACE)
    assert step["command"] == f"ouro storage {options}"


@pytest.mark.slow
def test_the_printed_command_brings_all_options_back() -> None:
    create = (
        """CREATE KEYSPACE "Shop" WITH consistency = 'global' AND sharding = {'by': 'key', 'key': 'text'}"""
    )
    plain = after(cluster(), f"{create} AND {TWO}")
    special = after(
        plain,
        f"""ALTER KEYSPACE "Shop" WITH {SPREAD} AND durable_writes = false AND history_seconds = 90"""
        " AND timestamps = 'wish' AND spans = [{'from': 'it''s $a `b` \\ !', 'replicas': {'us': 3}}]",
    )
    for old, new in ((plain, special), (special, plain)):
        (step,) = steps_between(old, new, "Shop")
        typed = subprocess.check_output(
            ["sh", "-c", f'ouro() {{ printf %s "$3"; }}; {step["command"]}'], text=True
        )
        assert after(new, typed).schema.keyspaces["Shop"] == old.schema.keyspaces["Shop"]
