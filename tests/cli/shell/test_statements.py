"""Cutting a text into statements. If this fails, the shell sends half a statement, or waits for the other for ever."""

from __future__ import annotations

from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ourodb.cli.shell.statements import Splitter, is_whole

pytestmark = pytest.mark.slow

TEXT = """\
-- a comment; with a semicolon
SELECT 'it''s; one' FROM "odd;""name" /* ; */ WHERE a = $$x;y$$; ; UPDATE t
  SET a = 1;
CONSISTENCY quorum
BEGIN UNLOGGED BATCH
  INSERT INTO t (a) VALUES (1);
  DELETE FROM t WHERE a = 2;
APPLY BATCH;
begin transaction
  LET r = (SELECT a FROM t WHERE a = 1);
  IF r.a = 1 THEN UPDATE t SET a = 2; END IF
commit /* all of it; */ transaction ;
TRACING ON; SELECT 1 -- the last one
"""
STATEMENTS = [
    (2, "SELECT 'it''s; one' FROM \"odd;\"\"name\" /* ; */ WHERE a = $$x;y$$"),
    (2, "UPDATE t\n  SET a = 1"),
    (4, "CONSISTENCY quorum"),
    (5, "BEGIN UNLOGGED BATCH\n  INSERT INTO t (a) VALUES (1);\n  DELETE FROM t WHERE a = 2;\nAPPLY BATCH"),
    (
        9,
        """\
begin transaction
  LET r = (SELECT a FROM t WHERE a = 1);
  IF r.a = 1 THEN UPDATE t SET a = 2; END IF
commit /* all of it; */ transaction""",
    ),
    (13, "TRACING ON"),
    (13, "SELECT 1 -- the last one"),
]


def split(*parts: str) -> list[tuple[int, str]]:
    splitter = Splitter()
    found = [statement for part in parts for statement in splitter.feed(part)]
    return [(statement.line, statement.text) for statement in [*found, *splitter.feed("", is_last=True)]]


@pytest.mark.smoke
@given(st.lists(st.integers(0, len(TEXT)), max_size=6))
def test_statements_are_the_same_in_whatever_parts_they_come(cuts: list[int]) -> None:
    bounds = [0, *sorted(cuts), len(TEXT)]
    assert split(*[TEXT[start:end] for start, end in pairwise(bounds)]) == STATEMENTS


@pytest.mark.smoke
def test_lines_that_end_as_on_windows() -> None:
    assert split(TEXT.replace("\n", "\r\n")) == [
        (line, text.replace("\n", "\r\n")) for line, text in STATEMENTS
    ]


@pytest.mark.smoke
@pytest.mark.parametrize(
    ("text", "whole"),
    [
        ("", True),
        ("SELECT 1", False),
        ("SELECT 1;", True),
        ("SELECT ';", False),
        ("/* why", False),
        ("-- why", True),
        ("exit", True),
        ("BEGIN TRANSACTION SELECT 1;", False),
        ("BEGIN TRANSACTION SELECT 1; COMMIT TRANSACTION;", True),
        ("SELECT 1; SELECT", False),
    ],
)
def test_enter_runs_what_is_whole(text: str, whole: bool) -> None:
    assert is_whole(text) is whole
