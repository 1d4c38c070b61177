"""USING TIMESTAMP in keyspaces with leaders. If these failed, a write could be older than the one before it."""

from __future__ import annotations

import pytest
from tests.cql.schema.script import SIMPLE, Script

from ourodb.cql.syntax import ast
from ourodb.cql.syntax.parser import parse
from ourodb.errors import InvalidRequest
from ourodb.query.analysis.bound import Context
from ourodb.query.analysis.modifications import analyse_modification
from ourodb.query.plan.batch import BatchPlan
from ourodb.storage.records.keys import TableKeys

INSERT = "INSERT INTO {}.t (k, v) VALUES (1, 1)"


@pytest.fixture(scope="module")
def script() -> Script:
    script = Script()
    for name, consistency in ("bank", "global"), ("feed", "eventual"):
        script.execute(
            f"CREATE KEYSPACE {name} WITH replication = {SIMPLE} AND consistency = '{consistency}'"
        )
        script.execute(f"CREATE TABLE {name}.t (k int PRIMARY KEY, v int)")
    return script


def check(script: Script, text: str) -> None:
    statement = parse(text)
    assert isinstance(statement, ast.Batch | ast.Insert | ast.InsertJson | ast.Update | ast.Delete)
    context = Context(script.schema, None, statement.markers)
    if isinstance(statement, ast.Batch):
        BatchPlan(statement, "", context, TableKeys)
    else:
        analyse_modification(statement, context)


@pytest.mark.parametrize(
    "text",
    [
        INSERT + " USING TIMESTAMP 5",
        INSERT + " USING TTL 9 AND TIMESTAMP ?",
        "INSERT INTO {}.t JSON '{{\"k\": 1}}' USING TIMESTAMP 5",
        "UPDATE {}.t USING TIMESTAMP 5 SET v = 1 WHERE k = 1",
        "DELETE FROM {}.t USING TIMESTAMP ? WHERE k = 1",
        "BEGIN BATCH " + INSERT + " USING TIMESTAMP 5; APPLY BATCH",
        "BEGIN UNLOGGED BATCH USING TIMESTAMP 5 " + INSERT + "; APPLY BATCH",
    ],
)
def test_only_leaders_give_timestamps(script: Script, text: str) -> None:
    check(script, text.format("feed"))
    with pytest.raises(InvalidRequest, match="Cannot provide custom timestamp in keyspace 'bank'"):
        check(script, text.format("bank"))


def test_a_batch_with_a_timestamp_is_for_the_ring_alone(script: Script) -> None:
    both = f"{INSERT.format('feed')}; {INSERT.format('bank')}"
    check(script, f"BEGIN BATCH {both}; APPLY BATCH")
    with pytest.raises(InvalidRequest, match="in keyspace 'bank'"):
        check(script, f"BEGIN BATCH USING TIMESTAMP 5 {both}; APPLY BATCH")
    check(script, INSERT.format("bank") + " USING TTL 9")
