"""Data files that went bad before they were copied. If this fails, a backup that says OK can't be restored."""

from __future__ import annotations

from pathlib import Path
from random import Random

import pytest
from tests.backup.by_hand import KEYSPACE, backup_of, flip, view_of
from tests.backup.commands import answer, home, ouro_here
from tests.backup.test_reading import TABLES, source_of
from tests.durability.folders import data_files
from tests.harness.keyspaces import keyspace_cql

from ourodb.backup.contents.files import describe, needed
from ourodb.backup.manifest import Span, encode_backup
from ourodb.backup.targets.target import Target, manifest_path, mark_of, schema_path
from ourodb.backup.targets.transfers import Meter
from ourodb.backup.targets.verification import verify
from ourodb.testing import cluster

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("scheme", ["file", "memory"])
def test_verify_names_just_the_files_that_the_engine_refuses(tmp_path: Path, scheme: str) -> None:
    source, target = source_of(tmp_path, 1), Target(f"{scheme}://{tmp_path}/target")
    view, spans = view_of(TABLES, has_leaders=True), [Span(KEYSPACE)]
    bad = {file.family: file.name for file in needed(describe(source.folder), view, spans) if file.family}
    assert len(bad) == 2
    for name in bad.values():
        flip(source.folder / name, 200)
    backup = backup_of(target, view, source.moment_us, [(source.folder, spans)])
    target.put(manifest_path(backup.name), encode_backup(backup))
    target.put(schema_path(backup.name), b"")
    verified = verify(target, Meter())
    assert {backup.objects[one.path].name for one in verified.damage} == set(bad.values())
    assert (verified.damaged, [*target.list("damaged")]) == (
        [backup.name],
        [mark_of(one.path) for one in verified.damage],
    )


def test_another_replica_serves_and_a_snapshot_is_refused(tmp_path: Path) -> None:
    with cluster(nodes=2) as ring:
        session, node, draw = ring.session, ring.nodes[0], Random(1)
        session.execute(keyspace_cql("k", 2))
        session.execute("CREATE TABLE k.t (id int PRIMARY KEY, v blob)")
        for key in range(20):
            session.execute("INSERT INTO k.t (id, v) VALUES (%s, %s)", (key, draw.randbytes(20_000)))
        node.status("/snapshot", {"name": "flushed"})
        flip(data_files(node.data)[0], 800_000)
        made = answer(ouro_here("backup", str(tmp_path), *home(ring), "--json"))
        assert (made["nodes"], "node 1: its store is damaged" in made["warnings"][0]) == ([2], True)
        assert verify(Target(str(tmp_path)), Meter()).whole == [made["name"]]
        refused = ouro_here("snapshot", "bad", "--admin", node.admin)
        assert (refused.returncode, "store is damaged" in refused.stderr) == (2, True)
        assert [path.name for path in (node.data / "snapshots").iterdir()] == ["flushed"]
