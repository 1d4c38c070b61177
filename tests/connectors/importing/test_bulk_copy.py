"""If this fails, an import loses rows, says that they are equal when they aren't, or harms rows of others."""

from contextlib import closing

import pytest
from msgspec.structs import replace
from tests.connectors.importing.imports import ITEMS, Import, Lines, Shop, new_name
from tests.harness.keyspaces import keyspace_cql

from ourodb.base import limits
from ourodb.cli.import_progress import print_outcome
from ourodb.connectors.cluster import Cluster
from ourodb.connectors.importing.encoded_rows import encode_rows
from ourodb.connectors.importing.plan import Column, Plan, Table
from ourodb.connectors.importing.state import State
from ourodb.connectors.importing.writer import Timestamps, Writer
from ourodb.connectors.problems import ImportProblem

pytestmark = pytest.mark.slow


@pytest.mark.smoke
def test_an_interrupted_copy_goes_on_and_rejects_each_row_once(node, tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(limits, "IMPORT_PART_ROWS", 50)
    shop = Shop(tmp_path, [node], 200, "eventual")
    shop.sql("UPDATE items SET stock = 'many' WHERE id IN (3, 103)")

    def interrupt(text, done):
        if text.startswith("copying") and done > 100:
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        shop.run(display=Lines(interrupt))
    shop.sql("UPDATE items SET name = NULL WHERE id IN (1, 104)")
    lines = Lines()
    outcome = shop.run(display=lines)
    assert "the copy goes on" in lines.said[0]
    assert shop.cluster_rows() == [row for row in shop.source_rows() if row[0] not in (3, 103)]
    assert [(one["where"], one["row"]["stock"]) for one in shop.rejected()] == [
        ("id = 3", "many"),
        ("id = 103", "many"),
    ]
    assert outcome.tables[0].is_equal
    assert print_outcome(outcome, as_json=False) == 1
    assert "2 rows were rejected" in capsys.readouterr().out

    shop.sql("UPDATE items SET stock = 5 WHERE id IN (3, 103)")
    assert shop.run("mend").is_whole
    assert shop.cluster_rows() == shop.source_rows()
    assert not (tmp_path / "shop.import" / "rejected.jsonl").exists()


@pytest.mark.smoke
def test_a_finished_table_is_only_compared_until_the_operator_asks_to_mend(node, tmp_path):
    shop = Shop(tmp_path, [node], 30)
    assert shop.run().is_whole
    shop.cql("INSERT INTO ks.items (id, name) VALUES (99, 'of the application')")
    shop.cql("UPDATE ks.items SET stock = 1 WHERE id = 7")
    shop.cql("DELETE FROM ks.items WHERE id = 2")
    before = shop.cluster_rows()
    (compared,) = shop.run().tables
    assert sorted(compared.keys) == [
        "id = 2: only in the source",
        "id = 7: differs",
        "id = 99: only in the cluster",
    ]
    assert not compared.is_equal
    for mode in ("follow", "switch"):
        with pytest.raises(ImportProblem, match=r"others have written to items.*--overwrite"):
            shop.run(mode)
    assert shop.cluster_rows() == before
    (compared,) = shop.run("mend").tables
    assert (compared.mended, compared.is_equal) == (3, True)
    assert shop.cluster_rows() == shop.source_rows()


@pytest.mark.smoke
def test_rows_that_an_application_has_deleted_stay_deleted(node, tmp_path):
    shop = Shop(tmp_path, [node], 2)
    shop.run()
    shop.cql("DELETE FROM ks.items WHERE id IN (1, 2)")
    assert shop.run().tables[0].missing == 2
    assert shop.cluster_rows() == []
    shop.run("mend")
    shop.sql("DELETE FROM items WHERE id = 1")
    assert shop.run("switch").is_switched
    assert shop.cluster_rows() == shop.source_rows()


def test_changes_that_wait_survive_a_plan_with_another_key(node, tmp_path):
    shop = Shop(tmp_path, [node], 3)

    def interrupt(text, done):
        if text.startswith("Following"):
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        shop.run("follow", Lines(interrupt))
    shop.sql("DELETE FROM items WHERE id = 1")
    shop.plan = replace(shop.plan, tables=(replace(ITEMS, clustering_key=("name",)),))
    shop.cql("DROP TABLE ks.items")
    assert shop.run("switch").is_switched
    assert shop.cluster_rows() == shop.source_rows()


@pytest.mark.smoke
def test_tables_of_others_are_named_and_left_alone(node, tmp_path):
    shop = Shop(tmp_path, [node], 5, "eventual")
    shop.cql(keyspace_cql(shop.plan.keyspace, 1))
    shop.cql("CREATE TABLE ks.items (id bigint PRIMARY KEY, name text, stock int)")
    shop.cql("CREATE TABLE ks.other (id bigint PRIMARY KEY, name blob, stock int)")
    shop.cql("INSERT INTO ks.items (id) VALUES (77)")
    shop.plan = replace(shop.plan, tables=(ITEMS, replace(ITEMS, name="other")))
    with pytest.raises(
        ImportProblem, match=r"(?s)items has rows that this import didn't.*name is blob, not text"
    ):
        shop.run("mend")
    assert shop.cluster_rows() == [(77, None, None)]

    shop.plan = replace(shop.plan, tables=(ITEMS,))
    shop.cql("TRUNCATE ks.items")
    assert shop.run().is_whole
    shop.plan = replace(
        shop.plan, tables=(replace(ITEMS, columns=(*ITEMS.columns[:2], Column("stock", "text", "stock"))),)
    )
    with pytest.raises(ImportProblem, match=r"(?s)plan has changed.*DROP TABLE"):
        shop.run()
    shop.cql("DROP TABLE ks.items")
    assert shop.run().is_whole
    assert shop.cql("SELECT JSON stock FROM ks.items WHERE id = 1") == [{"stock": "1"}]


@pytest.mark.smoke
def test_of_rows_with_one_key_the_first_stays_and_the_others_are_reported(node, tmp_path):
    (tmp_path / "a.csv").write_text("k,c,a,b\n1,1.0,x,\n2,1.0,y,y\n1,1.00,,z\n2,1.0,y,y\n")
    columns = tuple(
        Column(name, type_, name)
        for name, type_ in zip("kcab", ("int", "decimal", "text", "text"), strict=True)
    )
    table = Table("The_keys", "a", ("k", "c"), ("k",), columns, ("c",))
    files = Import(tmp_path, [node], Plan(str(tmp_path / "a.csv"), new_name(), (table,)))
    outcome = files.run()
    assert (outcome.tables[0].duplicates, outcome.rejected, outcome.tables[0].is_equal) == (2, 2, True)
    assert [one["row"]["b"] for one in files.rejected()] == ["z", "y"]
    assert files.cql('SELECT JSON a, b FROM ks."The_keys" WHERE k = 1') == [{"a": "x", "b": None}]
    files.cql('TRUNCATE ks."The_keys"')
    files.cql("""INSERT INTO ks."The_keys" (k, c, a) VALUES (1, 1.000, 'x')""")
    assert files.run("mend").tables[0].is_equal, "a row that has its key in another scale is the same row"


@pytest.mark.smoke
@pytest.mark.parametrize("consistency", ["global", "eventual"])
def test_the_last_write_of_a_key_wins_whatever_is_in_flight(node, tmp_path, consistency):
    shop = Shop(tmp_path, [node], 1, consistency)
    shop.run()
    cluster, rejected = Cluster(shop.access), []
    with closing(
        Writer(
            cluster, shop.plan.keyspace, Timestamps(), rejected.append, has_leaders=consistency == "global"
        )
    ) as writer:
        for turn in range(300):
            writer.put(ITEMS, [1, "first", turn])
            writer.delete(ITEMS, {"id": 1 + turn % 2})
            writer.put(ITEMS, [2, None, turn])
        writer.put(ITEMS, [None, "no key", 0])
        writer.flush()
        assert shop.cluster_rows() == [(1, "first", 299), (2, None, 299)]
        assert [one.where for one in rejected] == ["id = None"]
        shop.cql("DROP TABLE ks.items")
        writer.put(ITEMS, [1, "late", 0])
        with pytest.raises(ImportProblem, match="items"):
            writer.flush()
    cluster.close()


@pytest.mark.smoke
def test_one_run_at_a_time(tmp_path):
    first = State(tmp_path / "shop.toml")
    with pytest.raises(ImportProblem, match="is importing"):
        State(tmp_path / "shop.toml")
    second = State(tmp_path / "shop.toml", lambda: first.is_asked_to_end() and first.close())
    assert (second.name, second.is_asked_to_end()) == (first.name, False)
    second.close()


@pytest.mark.smoke
@pytest.mark.parametrize("consistency", ["global", "eventual"])
@pytest.mark.parametrize(("backlog", "size"), [(30, 2**20), (1_000, 2**20), (1_000, 2_000)])
def test_the_backlog_keeps_the_order_of_a_keys_writes(
    node, tmp_path, monkeypatch, consistency, backlog, size
):
    shop = Shop(tmp_path, [node], 1, consistency)
    shop.run()
    monkeypatch.setattr(limits, "IMPORT_WRITES_MAX", 16)
    monkeypatch.setattr(limits, "IMPORT_BACKLOG_WRITES_MAX", backlog)
    monkeypatch.setattr(limits, "IMPORT_WRITE_BYTES_MAX", size)
    table = replace(ITEMS, columns=tuple(one for one in ITEMS.columns if one.name in ("id", "stock")))
    with (
        closing(Cluster(shop.access)) as cluster,
        closing(
            Writer(
                cluster, shop.plan.keyspace, Timestamps(), pytest.fail, has_leaders=consistency == "global"
            )
        ) as writer,
    ):
        for first in range(0, 400, 100):
            rows, _ = encode_rows(writer.converter(table), [(n % 40, n) for n in range(first, first + 100)])
            writer.put_rows(table, rows, is_new=False)
        writer.delete(table, {"id": 0})
        writer.flush()
        found = cluster.rows(f"SELECT stock FROM {shop.plan.keyspace}.items")
        assert sorted(int.from_bytes(stock) for (stock,) in found) == [*range(361, 400)]
