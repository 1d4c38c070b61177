"""``ouro restore`` of an encrypted target with a change log, into the cluster that still writes it."""

from __future__ import annotations

import re
from datetime import UTC, datetime
from pathlib import Path

from tests.backup.by_hand import flip
from tests.backup.commands import answer, home, ouro_here, refusal
from tests.harness.keyspaces import keyspace_cql
from tests.postgres.rings import postgres_ring

from ourodb.backup.log import segments
from ourodb.backup.targets.target import Target
from ourodb.cli.backup.keys import generate
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.testing.process import until

NOTES = "SELECT string_agg(body, ' ' ORDER BY id) FROM notes"


def archived(target: Target) -> segments.Segment:
    """Wait for a segment that has all commits so far."""
    (timeline,), now_us = segments.timelines_in(target), int(datetime.now(UTC).timestamp() * 1e6)
    return until(lambda: next(segments.listed(target, timeline, now_us), None))


def test_a_restore_in_place_ends_before_damage_or_at_the_end(postgres_programs, tmp_path: Path) -> None:
    key, target = str(tmp_path / "key"), Target(f"file://{tmp_path}/target")
    with postgres_ring("--durability=group") as ring:
        ring.session.execute(keyspace_cql("shop", 1))
        ring.psql("CREATE TABLE notes (id serial PRIMARY KEY, body text)")
        ring.psql("INSERT INTO notes (body) VALUES ('saved'), ('deleted')")
        schedule = ["--every=1h", "--continuous", "--encrypt-to", generate(key)]
        answer(ouro_here("backup", target.address, *home(ring), *schedule, "--json"))
        until(lambda: ring.nodes[0].status()["backups"]["last"], ring.nodes[0].last_words)
        ring.psql("DELETE FROM notes WHERE id = 2", "CREATE INDEX ON notes (body)")
        ring.psql("INSERT INTO notes (body) VALUES ('logged')")
        archived(target)
        damaged = archived(target)
        late = ring.psql("INSERT INTO notes (body) VALUES ('late') RETURNING pg_current_xact_id()").split()[0]
        archived(target)

        restore = ["restore", target.address, *home(ring), "--identity", key, "--replace"]
        flip(tmp_path / "target" / damaged.path, 8 * damaged.size - 1)
        (before,) = re.findall(r"--at '(.*)' restores all before", refusal(ouro_here(*restore)))
        flip(tmp_path / "target" / damaged.path, 8 * damaged.size - 1)
        printed = ouro_here(*restore).stdout
        assert re.search(f"{POSTGRES_KEYSPACE} as of .* and the change log up to its end", printed), printed
        assert re.search("shop as of .* has no keyspaces of CQL", printed), printed
        ring.wait_for_postgres()
        ring.psql("INSERT INTO notes (body) VALUES ('new')")
        assert ring.psql(NOTES) == "saved logged late new"
        assert int(ring.psql("SELECT pg_current_xact_id()")) > int(late)

        report = answer(ouro_here(*restore, "--postgres", "--at", before, "--json"))
        assert report["keyspaces"][POSTGRES_KEYSPACE]["at"] == before
        ring.wait_for_postgres()
        assert ring.psql(NOTES) == "saved logged"
        assert ring.psql("SET enable_seqscan = off", "SELECT id FROM notes WHERE body = 'saved'") == "1"
