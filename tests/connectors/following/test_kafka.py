"""The sink for Kafka, at a real broker.

Were these to fail, a compacted topic would differ from its table, or a replaced follower would send old rows last.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from confluent_kafka.admin import NewPartitions
from tests.connectors.following.feeds import Feed, cql, follow, new_keyspace, scan
from tests.harness.kafka import Kafka as Broker
from tests.harness.kafka import kafka  # noqa: F401
from tests.harness.nodes import NodeProcess
from tests.harness.ring import eventually

from ourodb.connectors.following import kafka as sinks
from ourodb.connectors.following.sink import Away, FollowProblem, SinkChanged

pytestmark = pytest.mark.slow

Begin = Callable[..., tuple[sinks.Kafka, str]]
COLUMNS = {"id": "int", "note": "text"}


@pytest.fixture
def broker(kafka: Broker) -> Broker:  # noqa: F811
    return kafka


@pytest.fixture
def begin(broker: Broker) -> Iterator[Begin]:
    """Starts a follower's sink; gives it with its position."""
    begun = []

    def begin(feed: Feed, *settings: str, name: str = "") -> tuple[sinks.Kafka, str]:
        begun.append(sinks.Kafka(broker.url, settings, name or feed.table.name))
        return begun[-1], begun[-1].begin([feed.table])[feed.table]

    yield begin
    for sink in begun:
        sink.close()


def wait_for(broker: Broker, topic: str, rows: dict[int, str]) -> None:
    """Until compaction would leave these notes. A commit reaches the partitions a moment after its answer."""

    def compacted() -> dict[int, str]:
        events = [json.loads(value) for value in dict(broker.records(topic)).values() if value]
        return {event["key"]["id"]: event["after"]["note"] for event in events}

    eventually(lambda: compacted() == rows, f"{topic} has {rows}")


def test_a_topic_has_debeziums_records_and_goes_on_from_its_position(
    broker: Broker, node: NodeProcess
) -> None:
    keyspace = new_keyspace(
        node,
        "CREATE TABLE orders (id int PRIMARY KEY, note text) WITH cdc = true",
        "INSERT INTO orders (id, note) VALUES (1, 'a')",
        "INSERT INTO orders (id, note) VALUES (2, 'b')",
    )
    arguments = (keyspace, "--to", f"{broker.url}/live?linger.ms=1", "--kafka", "client.id=test")
    topic = f"live.{keyspace}.orders"
    assert follow(node, *arguments) == 0
    cql(node, f"DELETE FROM {keyspace}.orders WHERE id = 1")
    assert follow(node, *arguments) == 0
    wait_for(broker, topic, {2: "b"})
    read, deleted, tombstone = [
        value and json.loads(value) for key, value in broker.records(topic) if key == b'{"id":1}'
    ]
    assert (read["op"], read["after"], read["source"]["table"]) == ("r", {"id": 1, "note": "a"}, "orders")
    assert (deleted["op"], deleted["before"], tombstone) == ("d", {"id": 1}, None)
    cql(node, f"TRUNCATE {keyspace}.orders", f"INSERT INTO {keyspace}.orders (id, note) VALUES (3, 'c')")
    assert follow(node, *arguments) == 0
    wait_for(broker, topic, {3: "c"})


def test_a_scan_that_is_resumed_deletes_what_it_has_not_named(broker: Broker, begin: Begin) -> None:
    feed = Feed("scanned", COLUMNS)
    old = [feed.put(number, "old") for number in range(6)]
    begin(feed)[0].write([feed.batch(*old, feed.delete(5), scan("begin", 7), feed.put(0, "new"))])
    sink, position = begin(feed)
    assert position == feed.position
    sink.write([feed.batch(scan("begin", 7, resumed=True), feed.put(1, "new"), scan("end", 7))])
    wait_for(broker, "shop.scanned", {0: "new", 1: "new"})
    assert sum(value is None for _, value in broker.records("shop.scanned")) == 4


@pytest.mark.parametrize("successor", ["", "other"])
def test_a_follower_that_was_replaced_sends_nothing(broker: Broker, begin: Begin, successor: str) -> None:
    feed = Feed(f"fenced{successor}", COLUMNS)
    first, _ = begin(feed)
    begin(feed, name=successor)[0].write([feed.batch(feed.put(1, "new"))])
    # The second time as after an outage, when it wants a new producer.
    for _ in range(2):
        with pytest.raises(FollowProblem, match="taken over"):
            first.write([feed.batch(feed.put(1, "old"))])
    wait_for(broker, str(feed.table), {1: "new"})


def test_of_two_followers_that_start_at_once_one_is_left(
    broker: Broker, begin: Begin, monkeypatch: Any
) -> None:
    feed, commit, early = Feed("raced", COLUMNS), sinks.Kafka._commit, []

    def commit_late(sink: sinks.Kafka, topics: list[str]) -> None:
        monkeypatch.undo()
        early.append(begin(feed, name="early")[0])
        commit(sink, topics)

    monkeypatch.setattr(sinks.Kafka, "_commit", commit_late)
    begin(feed)[0].write([feed.batch(feed.put(1, "new"))])
    with pytest.raises(FollowProblem, match="taken over"):
        early[0].write([feed.batch(feed.put(1, "old"))])
    wait_for(broker, "shop.raced", {1: "new"})


def test_a_topic_that_somebody_has_made_anew_gets_all_rows(broker: Broker, begin: Begin) -> None:
    feed = Feed("remade", COLUMNS)
    sink, _ = begin(feed)
    sink.write([feed.batch(feed.put(1, "a"))])
    sink._admin.delete_topics(["shop.remade"])["shop.remade"].result()
    eventually(lambda: "shop.remade" not in sink._admin.list_topics().topics, "the topic is gone")
    sink._create(["shop.remade"])
    assert begin(feed)[1] == ""


def test_a_new_topic_that_has_a_record_gets_all_rows_whatever_since_says(
    broker: Broker, begin: Begin
) -> None:
    feed = Feed("refilled", COLUMNS)
    sink, _ = begin(feed)
    assert "shop.refilled" not in sink.followed
    sink.write([feed.batch(feed.put(1, "a"))])
    sink._admin.delete_topics(["shop.refilled"])["shop.refilled"].result()
    eventually(lambda: "shop.refilled" not in sink._admin.list_topics().topics, "the topic is gone")
    sink._create(["shop.refilled"])
    producer = sinks.Producer({"bootstrap.servers": broker.address})
    producer.produce("shop.refilled", None, b"{}")
    assert producer.flush(60) == 0
    with pytest.raises(SinkChanged):
        sink.finish()
    for _ in range(2):
        sink, position = begin(feed)
        assert (position, "shop.refilled" in sink.followed) == ("", True)


def test_a_topic_gets_more_partitions_under_its_follower(
    broker: Broker, begin: Begin, node: NodeProcess, monkeypatch: Any
) -> None:
    inserts = [f"INSERT INTO t (id, note) VALUES ({number}, 'old')" for number in range(12)]
    keyspace = new_keyspace(node, "CREATE TABLE t (id int PRIMARY KEY, note text) WITH cdc = true", *inserts)
    topic, finish = f"{keyspace}.t", sinks.Kafka.finish

    def finish_late(sink: sinks.Kafka) -> None:
        monkeypatch.undo()
        sink._admin.create_partitions([NewPartitions(topic, 7)])[topic].result()
        eventually(lambda: len(sink._ends(topic)) == 7, "the new partitions")
        cql(node, f"UPDATE {topic} SET note = 'new' WHERE id IN (0, 1, 2, 3)")
        cql(node, f"DELETE FROM {topic} WHERE id IN (8, 9, 10, 11)")
        finish(sink)

    monkeypatch.setattr(sinks.Kafka, "finish", finish_late)
    assert follow(node, keyspace, "--to", broker.url, "--format", "debezium-json") == 0
    records = list(begin(Feed("reader", COLUMNS))[0]._records(topic))
    expected = [(number, "new" if number < 4 else "old") for number in range(8)]
    compacted = {(one.partition(), one.key()): one.value() for one in records}
    applied = {one.key(): one.value() for one in sorted(records, key=lambda one: one.timestamp())}
    for left in (compacted, applied):
        assert (
            sorted(tuple(json.loads(value)["after"].values()) for value in left.values() if value) == expected
        )


def test_a_position_that_release_3_stored_goes_on(broker: Broker, begin: Begin) -> None:
    feed = Feed("upgraded", COLUMNS)
    begin(feed)[0].write([feed.batch(feed.put(1, "a"))])
    stored = (
        b'{"producer":"x","owner":"y","position":"kept","mark":"","has_records":true,"scan":0,"offsets":{}}'
    )
    producer = sinks.Producer({"bootstrap.servers": broker.address})
    producer.produce(sinks.POSITIONS, stored, b"shop.upgraded")
    assert producer.flush(60) == 0
    assert begin(feed)[1] == "kept"


def test_a_row_that_is_too_large_is_named_and_not_skipped(begin: Begin) -> None:
    feed = Feed("large", COLUMNS)
    sink, _ = begin(feed, "compression.type=none")
    with pytest.raises(FollowProblem, match=r'\{"id":1\} of shop\.large is too large'):
        sink.write([feed.batch(feed.put(1, "x" * 2_000_000))])
    assert begin(feed)[1] == ""


def test_a_follower_outlives_the_broker(broker: Broker, begin: Begin, monkeypatch: Any) -> None:
    feed = Feed("outage", COLUMNS)
    sink, _ = begin(feed)
    batch = feed.batch(feed.put(1, "a"))
    broker.kill()
    with monkeypatch.context() as impatient:
        impatient.setattr(sinks, "_WAIT_S", 0.5)
        for _ in range(2):
            with pytest.raises(Away, match="doesn't answer"):
                sink.write([batch])
    broker.start()

    def is_written() -> bool:
        try:
            sink.write([batch])
        except Away:
            return False
        return True

    eventually(is_written, "the write", 120)
    wait_for(broker, "shop.outage", {1: "a"})
