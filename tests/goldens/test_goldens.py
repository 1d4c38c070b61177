"""CQL means here what it means in Apache Cassandra 5.

Each script's statements are run through a stock driver and every answer (rows, types, errors, warnings, prepared
variables) is compared with the one recorded from Cassandra. Where we differ on purpose the script says why.
"""

from __future__ import annotations

from pathlib import Path

import pytest
from tests.goldens import script

pytestmark = pytest.mark.slow

HERE = Path(__file__).resolve().parent
SCRIPTS = sorted(HERE.glob("*.cql"))


@pytest.mark.smoke(
    "aggregates",
    "arithmetic",
    "compact_empty_keys",
    "ddl_alter",
    "ddl_types",
    "details",
    "errors_invalid",
    "floor",
    "indexes",
    "large_numbers",
    "long_values",
    "lwt_keys",
    "lwt_statics",
    "order_by",
    "range_tombstones",
    "sai_options",
    "similarity",
    "table_options",
    "token",
    "tuples_udts_vectors",
    "types_literals",
    "view_keys",
)
@pytest.mark.parametrize("path", SCRIPTS, ids=lambda path: path.stem)
def test_answers_as_cassandra_does(path: Path, ouro_node: tuple[str, int]) -> None:
    expected = script.recorded(path.with_suffix(".out"))
    answers = script.run(path, *ouro_node)
    assert len(expected) == len(answers), "the recording is not of this script; record it anew"
    wrong = [
        f"> {statement.text}\n  Cassandra: {want}\n  OuroDB:    {got}"
        for want, (statement, got) in zip(expected, answers, strict=True)
        if want != got and "differs" not in statement.directives
    ]
    if wrong:
        pytest.fail(f"{len(wrong)} of {len(answers)} answers differ\n\n" + "\n\n".join(wrong), pytrace=False)
    same = [
        statement.text
        for want, (statement, got) in zip(expected, answers, strict=True)
        if want == got and "differs" in statement.directives
    ]
    assert not same, f"the script says that these differ, and they don't: {same}"


@pytest.mark.smoke
@pytest.mark.parametrize("path", SCRIPTS, ids=lambda path: path.stem)
def test_script_was_recorded_whole(path: Path) -> None:
    """A recording with a driver's failure in it would make that failure the expectation."""
    statements = script.parse(path.read_text())
    answers = script.recorded(path.with_suffix(".out"))
    assert len(answers) == len(statements)
    for statement, answer in zip(statements, answers, strict=True):
        assert "driver error" not in answer, statement.text
        assert "no answer" not in answer, statement.text
        internal = "error 0000" in answer or "error 1100" in answer
        assert not internal or "differs" in statement.directives, statement.text
