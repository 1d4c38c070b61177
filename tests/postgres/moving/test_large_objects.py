"""If this fails, a move loses or garbles large objects, or needs a transaction for each."""

from contextlib import closing, contextmanager

from tests.postgres.moving.moves import sql

from ourodb.base import limits
from ourodb.connectors import addresses
from ourodb.connectors.moving import large_objects
from ourodb.connectors.moving.ledger import transaction
from ourodb.connectors.postgresql.session import Session

ALL = """SELECT oid, md5(lo_get(oid)), lomowner::regrole::text, lomacl::text, obj_description(oid, 'pg_largeobject')
    FROM pg_largeobject_metadata ORDER BY oid"""


def test_a_pass_writes_what_differs_in_batches_and_pieces(url, plain_url, monkeypatch):
    monkeypatch.setattr(limits, "MOVE_IN_OBJECTS_MAX", 10)
    monkeypatch.setattr(limits, "MOVE_IN_OBJECT_PIECE_BYTES", 5000)
    commits = []

    @contextmanager
    def commit():
        commits.append(None)
        with transaction(target):
            yield

    def count_commits_of_pass():
        commits.clear()
        assert large_objects.copy(source, target, commit, {}) == large_objects.checksum(source)
        assert sql(url, ALL) == sql(plain_url, ALL)
        return len(commits)

    sql(url, "SELECT lo_create(n) FROM generate_series(1, 200, 7) n")
    sql(
        plain_url,
        """SELECT lo_from_bytea(n, n::text::bytea) FROM generate_series(20, 119) n;
        SELECT lo_from_bytea(4294967295, repeat('0123456', 2000)::bytea), lo_put(30, 9999, 'x');
        ALTER LARGE OBJECT 21 OWNER TO pg_monitor; GRANT SELECT ON LARGE OBJECT 22 TO PUBLIC;
        COMMENT ON LARGE OBJECT 23 IS 'it''s a \\'""",
    )
    with (
        closing(Session(addresses.parse(plain_url))) as source,
        closing(Session(addresses.parse(url))) as target,
    ):
        assert count_commits_of_pass() < 20
        assert count_commits_of_pass() == 0
        sql(
            plain_url,
            "SELECT lo_put(4294967295, 12000, 'x'), lo_unlink(50); COMMENT ON LARGE OBJECT 23 IS NULL",
        )
        assert count_commits_of_pass() == 1


def test_a_pass_outlasts_the_deletion_of_an_object_that_it_has_listed(url, plain_url, monkeypatch):
    monkeypatch.setattr(limits, "MOVE_IN_OBJECT_PIECE_BYTES", 5000)
    sql(plain_url, "SELECT lo_from_bytea(n, repeat('x', 9000)::bytea) FROM generate_series(1, 2) n")

    def commit():
        sql(plain_url, "SELECT lo_unlink(oid) FROM pg_largeobject_metadata WHERE oid = 2")
        return transaction(target)

    with (
        closing(Session(addresses.parse(plain_url))) as source,
        closing(Session(addresses.parse(url))) as target,
    ):
        for _ in range(2):
            large_objects.copy(source, target, commit, {})
    assert sql(url, ALL) == sql(plain_url, ALL)
