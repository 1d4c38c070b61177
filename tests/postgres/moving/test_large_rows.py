"""If these fail, a database with attachments can't move in, or its old copy stops following."""

import io
from contextlib import closing

import pytest
from tests.postgres.differential.long_values import NOISE
from tests.postgres.moving.moves import mended, sql

from ourodb.base import limits
from ourodb.connectors import addresses
from ourodb.connectors.moving import rows
from ourodb.connectors.moving.tables import read_tables
from ourodb.connectors.postgresql.session import Session
from ourodb.testing.process import until

pytestmark = pytest.mark.usefixtures("short_waits")

FILES = f"""{NOISE}; CREATE TABLE files (id int PRIMARY KEY, n int, body bytea, note text);
    INSERT INTO files VALUES (1, 0, noise(1, 3300000)::bytea)"""


def test_large_rows_move_in_and_go_back(moving, monkeypatch):
    monkeypatch.setattr(limits, "MOVE_IN_LITERAL_BYTES_MAX", 1_000_000)
    monkeypatch.setattr(limits, "MOVE_IN_FETCHED_BYTES_MAX", 1_000_000)
    monkeypatch.setattr(limits, "MOVE_IN_SUBSCRIBER_WAIT_S", 120)
    move = moving(FILES)
    move.catch_up()
    sql(
        move.source,
        r"""UPDATE files SET id = 2; INSERT INTO files VALUES (3, NULL, noise(3, 3300000)::bytea, E'\\N\t\r\n''\\.');
        INSERT INTO files VALUES (4, 0, 'short')""",
    )
    move.catch_up()
    sql(move.source, "UPDATE files SET n = 1; UPDATE files SET body = noise(4, 600000)::bytea WHERE id = 4")
    assert not mended(move.run("--switch", "--way-back"))
    sql(move.target, "UPDATE files SET n = 2; UPDATE files SET body = body || 'more' WHERE id = 2")
    until(lambda: sql(move.source, "SELECT FROM files WHERE n = 2"))
    ours, theirs = move.both("SELECT id, n, md5(body), length(body), note FROM files ORDER BY id")
    assert ours == theirs
    move.run("--go-back")


def test_the_rehearsal_names_rows_whose_text_is_too_long(moving, monkeypatch):
    """The text of a bytea has twice its size."""
    monkeypatch.setattr(limits, "MOVE_IN_ROW_TEXT_BYTES_MAX", 6 << 20)
    move = moving(
        f"{FILES}; INSERT INTO files VALUES (2, 0, NULL, noise(2, 3300000)); CREATE TABLE keyless AS TABLE files"
    )
    assert sorted(one.partition(";")[0] for one in move.run("--follow", code=1)["rehearsal"]["refusals"]) == [
        "table files: rows of over 6 MiB as text: 1",
        "table keyless: rows of over 3 MiB as text: 2",
    ]


def test_a_resumed_copy_skips_the_large_rows_that_it_has(url, monkeypatch):
    monkeypatch.setattr(limits, "MOVE_IN_LITERAL_BYTES_MAX", 100)
    monkeypatch.setattr(limits, "MOVE_IN_BATCH_BYTES_MAX", 50)
    sql(url, "CREATE TABLE files (id int PRIMARY KEY, body text); INSERT INTO files VALUES (2, 'replayed')")
    lines = b"1\tshort\n2\t%b\n3\t%b\n" % (b"x" * 200, b"y" * 200)
    with closing(Session(addresses.parse(url))) as target:
        [table], _ = read_tables(target)
        target.rows("BEGIN")
        rows.insert_absent(target, table, io.BytesIO(lines))
        target.rows("COMMIT")
    assert sql(url, "TABLE files ORDER BY id") == [(1, "short"), (2, "replayed"), (3, "y" * 200)]
