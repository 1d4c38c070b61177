"""Roles and rights mean here what they mean in Apache Cassandra 5.

If this fails, somebody may do what he has no right to, or is refused what he has; or tools that manage roles don't
work.
"""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest
from tests.cql.auth.conftest import SUPERUSER
from tests.goldens import script
from tests.harness.nodes import NodeProcess

from ourodb.client.connection import Client
from ourodb.errors import InvalidRequest

pytestmark = pytest.mark.slow

HERE = Path(__file__).resolve().parent


@pytest.mark.smoke("rights")
@pytest.mark.parametrize("name", ["roles", "rights", "rights_of_dependents", "rights_to_functions"])
def test_answers_as_cassandra_does(name: str, asking: NodeProcess) -> None:
    path = HERE / f"{name}.cql"
    expected = script.recorded(path.with_suffix(".out"))
    answers = script.run(path, asking.host, asking.port, SUPERUSER)
    assert len(expected) == len(answers), "the recording is not of this script; record it anew"
    wrong = [
        f"> {statement.directives.get('as', '')}: {statement.text}\n  Cassandra: {want}\n  OuroDB:    {got}"
        for want, (statement, got) in zip(expected, answers, strict=True)
        if want != got and "differs" not in statement.directives
    ]
    if wrong:
        pytest.fail(f"{len(wrong)} of {len(answers)} answers differ\n\n" + "\n\n".join(wrong), pytrace=False)


def test_a_hash_of_too_high_a_cost_is_refused(asking: NodeProcess) -> None:
    """Cassandra takes it; here its login would keep all others waiting, for days at the highest."""
    with closing(Client((asking.host, asking.port), credentials=SUPERUSER, timeout_s=60)) as client:
        client.query(f"CREATE ROLE costly WITH HASHED PASSWORD = '$2a$14${'a' * 53}'")
        for change, cost in (("ALTER ROLE costly", "$2a$15"), ("CREATE ROLE other", "$2$31")):
            with pytest.raises(InvalidRequest, match="use a cost of at most 14"):
                client.query(f"{change} WITH HASHED PASSWORD = '{cost}${'a' * 53}'")
        client.query("DROP ROLE costly")
