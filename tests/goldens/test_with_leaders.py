"""CQL means in a keyspace with leaders what it means on the ring: what Apache Cassandra 5 recorded.

If this fails, a statement works on the ring, and fails or gives something else where rows have leaders.

Scripts that write with timestamps, which leaders refuse, are run without these statements in keyspaces of both kinds,
and the answers compared with each other; their logged batches, which may be about several ranges, are sent as unlogged
ones.
Left out are definitions that show their keyspace's options. ``OURO_FULL=1`` runs all that is left; else some are, of
each kind one.
"""

from __future__ import annotations

import os
import re
from pathlib import Path

import pytest
from cassandra import ConsistencyLevel
from tests.goldens import script
from tests.goldens.script import Statement

from ourodb.testing.ring import Ring

pytestmark = pytest.mark.slow

GOLDENS = Path(script.__file__).resolve().parent
DEFINITIONS = ("ddl_keyspace", "describe", "system_schema", "errors_syntax")
SCRIPTS = sorted(
    path
    for path in GOLDENS.glob("*.cql")
    if (path.stem not in DEFINITIONS if os.environ.get("OURO_FULL") else path.stem in script.KINDS)
)
SETS_TIMESTAMP = re.compile(
    r"^(?!ALTER).*\bUSING\s+(TTL\s+\S+\s+AND\s+)?TIMESTAMP\b", re.IGNORECASE | re.DOTALL
)
ON_THE_RING = "{'class': 'SimpleStrategy', 'replication_factor': 3}"
WITH_LEADERS = f"{ON_THE_RING} AND consistency = 'global'"


def answers(ring: Ring, name: str, statements: list[Statement]) -> list[str]:
    runner = script.Runner(ring.nodes[0].address, ring.nodes[0].port, name)
    runner._cluster.profile_manager.default.consistency_level = ConsistencyLevel.QUORUM
    try:
        return [runner.answer(statement) for statement in statements]
    finally:
        runner.close()


@pytest.mark.smoke("counters")
@pytest.mark.parametrize("path", SCRIPTS, ids=lambda path: path.stem)
def test_answers_as_on_the_ring(path: Path, ring: Ring, monkeypatch: pytest.MonkeyPatch) -> None:
    name = script.keyspace_of(path)
    statements = script.parse(path.read_text())
    wanted = script.recorded(path.with_suffix(".out"))
    if any(SETS_TIMESTAMP.search(statement.text) for statement in statements):
        statements = [
            Statement(re.sub(r"^BEGIN BATCH", "BEGIN UNLOGGED BATCH", statement.text), statement.directives)
            for statement in statements
            if not SETS_TIMESTAMP.search(statement.text)
        ]
        monkeypatch.setattr(script, "KEYSPACE_OPTIONS", ON_THE_RING)
        wanted = answers(ring, name, statements)
    monkeypatch.setattr(script, "KEYSPACE_OPTIONS", WITH_LEADERS)
    wrong = [
        f"> {statement.text}\n  on the ring:  {want}\n  with leaders: {got}"
        for want, statement, got in zip(wanted, statements, answers(ring, name, statements), strict=True)
        if want != got and "differs" not in statement.directives
    ]
    if wrong:
        pytest.fail(f"{len(wrong)} of {len(wanted)} answers differ\n\n" + "\n\n".join(wrong), pytrace=False)
