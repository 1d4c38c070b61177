"""The sink that writes each table to a topic of Kafka, as Debezium does without schemas.

A record has the row's key and the event; a deletion is followed by a tombstone. Each write is one transaction, which
also puts the tables' positions into a compacted topic. So a consumer that reads what is committed sees each key's
events in order, and compaction leaves the table.

A follower first initializes its transactional id, which fences an earlier producer of that id and ends its transaction.
Only then does it load the positions. A position names the id that wrote it, so a follower with another id fences that
one, too. It then writes its own id there, and reads again: of two that start at once, the later writer finds the other.
After an outage a follower needs a new producer; it looks first whether the positions are still its own.

A position holds for one *layout* of its topic: the topic's id, and the partition of each key. After any change of that
the table is scanned. A follower compares the layouts at its start, every few seconds, and at its end.

The end of a scan reads the topic back: a key whose last record in a partition lies before the scan's beginning is
deleted there. The keys are kept in a temporary file. A topic that was empty when the scan began isn't read.

Source: KIP-98 (transactions); librdkafka's INTRODUCTION.md and CONFIGURATION.md.
"""

from __future__ import annotations

import logging
import re
import sqlite3
import time
import uuid
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from typing import Any, Final
from urllib.parse import unquote

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    IsolationLevel,
    KafkaError,
    KafkaException,
    Message,
    Producer,
    TopicCollection,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, NewTopic, OffsetSpec
from msgspec import DecodeError, Raw, Struct, field, json
from msgspec.structs import replace

from ourodb.base import limits
from ourodb.connectors.following.sink import Away, Batch, Events, FollowProblem, SinkChanged, Table
from ourodb.query.feed.position import rescan_position

POSITIONS: Final = "ouro-follow-positions"

_WAIT_S: Final = limits.FOLLOW_KAFKA_SECONDS_MAX
_DEFAULTS: Final = {
    "client.id": "ouro-follow",
    # Java's producers put a key into the same partition.
    "partitioner": "murmur2_random",
    "compression.type": "lz4",
    "retry.backoff.ms": "20",
    # The broker's limit counts, which applies to the compressed record.
    "message.max.bytes": "99000000",
}
_OWN: Final = ("enable.idempotence", "isolation.level", "enable.auto.commit", "enable.partition.eof")
_SMALL_SEGMENTS: Final = {"segment.bytes": str(16 * limits.MIB), "segment.ms": "3600000"}
"""Compaction leaves the last segment alone, and a follower reads all positions when it starts."""
_FENCED: Final = (KafkaError._FENCED, KafkaError.PRODUCER_FENCED, KafkaError.INVALID_PRODUCER_EPOCH)
_FOR_GOOD: Final = re.compile(
    r"AUTHORIZATION|TOO_LARGE|POLICY|UNSUPPORTED|INVALID_(?!TXN|PRODUCER)|_EXCEPTION"
)
"""Names of the errors that another attempt doesn't mend."""
_SWEPT_KEYS: Final = """
    CREATE TABLE stale (key BLOB, part INT, source BLOB, PRIMARY KEY (key, part)) WITHOUT ROWID;
    CREATE TABLE fresh (key BLOB PRIMARY KEY, part INT, at INT) WITHOUT ROWID"""
"""The last records of keys: those from before a scan, and those since."""
_MOVED: Final = "SELECT 1 FROM stale JOIN fresh USING (key)"


class _Layout(Struct, frozen=True):
    """What decides where a key's records are. Brokers before Kafka 2.8 give all topics the same id."""

    topic_id: str
    partitions: int
    partitioner: str


class _Stored(Struct, frozen=True):
    """A record of ``POSITIONS``, whose key is the table's topic.

    Attributes:
        producer, owner: the transactional id of the follower, and a number that it drew at its start.
        has_records: the topic has got some. If it has never had any, it was made anew, and needs all rows again.
        scan: the version of a scan under way, or 0.
        offsets: of each partition of the topic when that scan began.
        layout: for which the position holds; None from release 3.
        is_void: an earlier position was of a topic that is gone.
    """

    producer: str = ""
    owner: str = ""
    position: str = ""
    mark: str = ""
    has_records: bool = False
    scan: int = 0
    offsets: dict[int, int] = field(default_factory=dict)
    layout: _Layout | None = None
    is_void: bool = False


class _Event(Struct):
    op: str
    key: Raw = Raw()
    source: Raw = Raw()


_read_event: Final = json.Decoder(_Event).decode


class Kafka:
    """Attributes: see ``Sink``."""

    idle_s = limits.FOLLOW_IDLE_SECONDS
    waiting = 0

    def __init__(self, url: str, settings: Sequence[str], name: str) -> None:
        """
        Args:
            url: ``kafka://HOST:PORT,HOST:PORT/PREFIX?NAME=VALUE``.
            settings: of librdkafka, each as ``NAME=VALUE``.
            name: of the follower.
        """
        place, _, query = url.partition("://")[2].partition("?")
        self._brokers, _, prefix = place.partition("/")
        prefix = prefix.strip("/.")
        if not self._brokers or "@" in place or not re.fullmatch(r"[\w.-]*", prefix, re.ASCII):
            raise FollowProblem(
                "write --to as kafka://HOST:PORT or kafka://HOST:PORT/PREFIX, with letters, digits and . _ - in the"
                " prefix; a login goes into --kafka sasl.username=NAME and its like"
            )
        self._prefix = f"{prefix}." if prefix else ""
        given = _settings([*map(unquote, filter(None, query.split("&"))), *settings])
        self._id = given.pop("transactional.id", f"ouro-follow.{self._prefix}{name}")
        # librdkafka would print each failed attempt to standard error.
        quiet = logging.getLogger(__name__)
        quiet.disabled = True
        self._settings: dict[str, Any] = {"bootstrap.servers": self._brokers, **_DEFAULTS, **given}
        self._settings |= {"error_cb": self._note_trouble, "logger": quiet}
        self._owner = uuid.uuid4().hex
        self._admin: Any = None
        self._producer: Any = None
        self._stored: dict[str, _Stored] = {}
        """By topic."""
        self._writers: dict[str, int] = {}
        """The ids that the last load has met among these topics' positions, each with the offset of its last one."""
        self._trouble = ""
        """What the clients last said of their connections."""
        self._refused: tuple[str, KafkaError] | None = None
        self._committed_s = self._compared_s = 0.0
        self.followed: list[str] = []

    def begin(self, tables: Sequence[Table]) -> dict[Table, str]:
        topics = {table: self._topic(table) for table in tables}
        with self._translated():
            try:
                self._admin = AdminClient(self._settings)
            except KafkaException as error:
                raise FollowProblem(
                    f"--kafka: {error.args[0].str()}; it takes librdkafka's settings"
                ) from None
            except (TypeError, ValueError) as error:
                raise FollowProblem(f"--kafka: {error}; it takes librdkafka's settings") from None
            self._create(list(topics.values()))
            self._producer = self._initialized(self._id)
            self._committed_s = time.monotonic()
            self._take_over(list(topics.values()))
        return {table: self._stored[topic].position for table, topic in topics.items()}

    def write(self, batches: Sequence[Batch]) -> None:
        with self._translated():
            if self._producer is None:
                self._come_back()
            if time.monotonic() - self._compared_s >= self.idle_s:
                self._compare_layouts()
            self._committed_s = time.monotonic()
            self._producer.begin_transaction()
            for batch in batches:
                self._carry_out(batch)
            # Only now: a scan commits on its way.
            for batch in batches:
                stored = self._stored[topic := self._topic(batch.table)]
                position, mark = batch.position or stored.position, batch.mark or stored.mark
                self._stored[topic] = replace(stored, position=position, mark=mark)
            self._commit([self._topic(batch.table) for batch in batches])

    def finish(self) -> None:
        with self._translated():
            self._compare_layouts()

    def close(self) -> None:
        if self._producer is not None:
            self._producer.purge(blocking=False)
        self._producer = None

    def _topic(self, table: Table) -> str:
        return f"{self._prefix}{table.keyspace}.{table.name}"

    # Records

    def _carry_out(self, batch: Batch) -> None:
        topic = self._topic(batch.table)
        for step in batch.steps():
            if isinstance(step, Events):
                has_records = self._stored[topic].has_records
                for line in step.lines:
                    event = _read_event(line)
                    if event.op != "t":
                        self._send(topic, bytes(event.key), line)
                        has_records = True
                    if event.op == "d":
                        self._send(topic, bytes(event.key), None)
                self._stored[topic] = replace(self._stored[topic], has_records=has_records)
            elif not step.is_end:
                self._commit_and_begin()
                offsets = self._ends(topic)
                is_empty = offsets == self._offsets(topic, OffsetSpec.earliest())
                scan = 0 if is_empty else step.version
                self._stored[topic] = replace(self._stored[topic], scan=scan, offsets=offsets if scan else {})
            elif step.version == self._stored[topic].scan:
                self._sweep(topic)
                self._stored[topic] = replace(self._stored[topic], scan=0, offsets={})

    def _send(self, topic: str, key: bytes, value: bytes | None, partition: int = -1) -> None:
        while True:
            try:
                self._producer.produce(topic, value, key, partition)
            except BufferError:
                self._producer.poll(0.1)
            else:
                return

    def _commit(self, topics: Sequence[str]) -> None:
        """End the transaction, with the positions of these topics in it."""
        for topic in topics:
            self._send(POSITIONS, topic.encode(), json.encode(self._stored[topic]), 0)
        self._producer.commit_transaction(_WAIT_S)
        self._committed_s = time.monotonic()

    def _commit_and_begin(self) -> None:
        self._commit(())
        self._producer.begin_transaction()

    def _sweep(self, topic: str) -> None:
        """Delete the keys that have had no event since the scan began."""
        self._commit_and_begin()
        scan = self._stored[topic]
        # SQLite keeps a database without a name in a temporary file.
        with closing(sqlite3.connect("")) as keys:
            keys.executescript(_SWEPT_KEYS)
            for record in self._records(topic):
                key, value, partition = record.key() or b"", record.value(), record.partition()
                is_fresh = record.offset() >= scan.offsets.get(partition, 0)
                if is_fresh:
                    keys.execute("REPLACE INTO fresh VALUES (?, ?, ?)", (key, partition, record.offset()))
                if is_fresh or value is None:
                    keys.execute("DELETE FROM stale WHERE key = ? AND part = ?", (key, partition))
                elif key and (source := _source_of(value)):
                    keys.execute("REPLACE INTO stale VALUES (?, ?, ?)", (key, partition, source))
            self._committed_s = time.monotonic()
            stale = keys.execute("SELECT *, key IN (SELECT key FROM fresh) FROM stale")
            while some := stale.fetchmany(limits.FOLLOW_ROWS_AT_ONCE_MAX):
                for key, partition, source, has_moved in some:
                    if not has_moved:
                        self._send(topic, key, _deletion(key, source, scan.scan), partition)
                    self._send(topic, key, None, partition)
                self._commit_and_begin()
            if keys.execute(_MOVED).fetchone():
                self._repeat_moved(topic, keys)

    def _repeat_moved(self, topic: str, keys: sqlite3.Connection) -> None:
        """Send the keys again that have moved to another partition: a consumer may take a tombstone for a deletion."""
        for record in self._records(topic):
            place = record.key(), record.partition(), record.offset()
            if keys.execute(f"{_MOVED} WHERE key = ? AND fresh.part = ? AND at = ?", place).fetchone():
                self._send(topic, record.key(), record.value(), record.partition())
            if time.monotonic() - self._committed_s >= self.idle_s:
                self._commit_and_begin()

    # Ownership

    def _initialized(self, transactional_id: str) -> Any:
        """A new producer, which has fenced all earlier ones of its id."""
        own = {"transactional.id": transactional_id, "delivery.report.only.error": True}
        producer = Producer({**self._settings, **own, "on_delivery": self._note_refusal})
        producer.init_transactions(_WAIT_S)
        return producer

    def _take_over(self, topics: Sequence[str]) -> None:
        """Fence the other followers and claim the positions, until none of them has written meanwhile."""
        found = self._load(topics)
        others = {stored.producer for stored in found.values()} - {self._id, ""}
        while True:
            known = self._writers
            for other in sorted(others):
                self._initialized(other)
            for topic, stored in (self._load(topics) if others else found).items():
                self._stored[topic] = replace(
                    self._checked(topic, stored), producer=self._id, owner=self._owner
                )
            self._producer.begin_transaction()
            self._commit(topics)
            found = self._load(topics)
            others = {one for one, at in self._writers.items() if at != known.get(one)} - {self._id, ""}
            if not others:
                return

    def _checked(self, topic: str, stored: _Stored) -> _Stored:
        """Return what is left of a position under the topic's present layout."""
        is_empty = not any(self._ends(topic).values())
        layout = self._layouts([topic])[topic]
        former = stored.layout or layout
        if former.topic_id != layout.topic_id or (stored.has_records and is_empty):
            return _Stored(layout=layout, is_void=stored.is_void or bool(stored.position))
        position = stored.position if former == layout else rescan_position(stored.position)
        return replace(stored, layout=layout, position=position)

    def _load(self, topics: Sequence[str], isolation: str = "read_committed") -> dict[str, _Stored]:
        last = dict.fromkeys((topic.encode() for topic in topics), _Stored())
        self._writers = {}
        everything: dict[bytes, bytes | None] = {}
        for record in self._records(POSITIONS, isolation):
            everything[record.key() or b""] = record.value()
            if record.key() in last:
                try:
                    stored = last[record.key()] = json.decode(record.value() or b"{}", type=_Stored)
                except DecodeError:
                    raise FollowProblem(
                        f"the topic {POSITIONS} has a record that no follower wrote"
                    ) from None
                self._writers[stored.producer] = record.offset()
        self.followed = list(self._followed_among(everything))
        return {key.decode(): stored for key, stored in last.items()}

    def _followed_among(self, records: Mapping[bytes, bytes | None]) -> Iterator[str]:
        """The tables that have had a position under this prefix, by the last records of ``POSITIONS``."""
        for key, value in records.items():
            with suppress(DecodeError, UnicodeDecodeError):
                stored = json.decode(value or b"{}", type=_Stored)
                names = re.fullmatch(rf"{re.escape(self._prefix)}(\w+)\.(\w+)", key.decode())
                if names and (stored.position or stored.is_void):
                    yield str(Table(*names.groups()))

    def _come_back(self) -> None:
        """Make a new producer after a failure, unless that would fence a follower that has taken over."""
        topics = list(self._stored)
        self._check_owner(self._load(topics, "read_uncommitted"))
        producer = self._initialized(self._id)
        self._stored = self._check_owner(self._load(topics))
        self._producer = producer

    def _check_owner(self, found: dict[str, _Stored]) -> dict[str, _Stored]:
        if any(stored.owner != self._owner for stored in found.values()):
            raise self._taken_over()
        return found

    def _taken_over(self) -> FollowProblem:
        return FollowProblem(
            f"another ouro follow has taken over these topics of {self._brokers}; this one ends"
        )

    # Topics

    def _create(self, topics: Sequence[str]) -> None:
        """Create the topics that are missing, compacted and with the broker's defaults."""
        known = self._admin.list_topics(timeout=_WAIT_S).topics
        compact = {"cleanup.policy": "compact"}
        wanted = [NewTopic(topic, -1, -1, config=compact) for topic in topics if topic not in known]
        if POSITIONS not in known:
            wanted.append(NewTopic(POSITIONS, 1, -1, config=compact | _SMALL_SEGMENTS))
        futures = self._admin.create_topics(wanted, request_timeout=_WAIT_S) if wanted else {}
        for topic, future in futures.items():
            try:
                future.result()
            except KafkaException as error:
                if error.args[0].code() != KafkaError.TOPIC_ALREADY_EXISTS:
                    raise FollowProblem(
                        f"Kafka doesn't create the topic {topic} ({error.args[0].str()}); create it with"
                        " cleanup.policy=compact"
                    ) from None

    def _layouts(self, topics: Sequence[str]) -> dict[str, _Layout]:
        futures = self._admin.describe_topics(TopicCollection(list(topics)), request_timeout=_WAIT_S)
        found = {topic: future.result() for topic, future in futures.items()}
        return {
            topic: _Layout(str(one.topic_id), len(one.partitions), self._settings["partitioner"])
            for topic, one in found.items()
        }

    def _compare_layouts(self) -> None:
        """Raise ``SinkChanged`` if a topic isn't the one that its position holds for."""
        for topic, layout in self._layouts(list(self._stored)).items():
            if layout != self._stored[topic].layout:
                # Starting over mustn't fence a follower that has taken over.
                self._check_owner(self._load(list(self._stored), "read_uncommitted"))
                raise SinkChanged(f"the topic {topic} is new or has more partitions, and gets all rows again")
        self._compared_s = time.monotonic()

    def _offsets(self, topic: str, which: Any) -> dict[int, int]:
        """Ask each partition for its first or its next offset. A new topic takes a moment to get its leaders."""
        until_s = time.monotonic() + _WAIT_S
        while True:
            try:
                found = self._admin.list_topics(topic, timeout=_WAIT_S).topics[topic]
                if found.error or not found.partitions:
                    raise KafkaException(found.error or KafkaError(KafkaError.LEADER_NOT_AVAILABLE))
                futures = self._admin.list_offsets(
                    {TopicPartition(topic, number): which for number in found.partitions},
                    isolation_level=IsolationLevel.READ_UNCOMMITTED,
                    request_timeout=_WAIT_S,
                )
                return {asked.partition: future.result().offset for asked, future in futures.items()}
            except KafkaException as error:
                if time.monotonic() > until_s or _FOR_GOOD.search(error.args[0].name()):
                    raise
                time.sleep(0.1)

    def _ends(self, topic: str) -> dict[int, int]:
        return self._offsets(topic, OffsetSpec.latest())

    def _records(self, topic: str, isolation: str = "read_committed") -> Iterator[Any]:
        """All that a topic has now. Behind a transaction that is open, it waits until that ends or times out."""
        ends = {number: end for number, end in self._ends(topic).items() if end}
        if not ends:
            return
        own = {
            "group.id": self._settings.get("group.id", self._id),
            "isolation.level": isolation,
            "enable.auto.commit": False,
            "enable.partition.eof": True,
            "auto.offset.reset": "earliest",
            "fetch.wait.max.ms": 20,
            "fetch.queue.backoff.ms": 20,
        }
        with closing(Consumer({**self._settings, **own})) as consumer:
            consumer.assign([TopicPartition(topic, number, OFFSET_BEGINNING) for number in ends])
            while ends:
                record: Any = consumer.poll(limits.FOLLOW_KAFKA_READ_SECONDS_MAX)
                if record is None:
                    raise Away(f"Kafka at {self._brokers} doesn't give the records of {topic}")
                error = record.error()
                if error is None:
                    yield record
                elif error.code() != KafkaError._PARTITION_EOF:
                    raise KafkaException(error)
                if record.offset() + (error is None) >= ends.get(record.partition(), 0):
                    ends.pop(record.partition(), None)

    # Errors

    def _note_trouble(self, error: KafkaError) -> None:
        if error.code() != KafkaError._ALL_BROKERS_DOWN:
            # How long an attempt took would make each message a new one.
            self._trouble = re.sub(r" \(after \d+ms.*", "", error.str())

    def _note_refusal(self, error: KafkaError | None, record: Message) -> None:
        if error is not None and _FOR_GOOD.search(error.name()):
            self._refused = (
                f"the record {(record.key() or b'')[:100].decode(errors='replace')} of {record.topic()}",
                error,
            )

    @contextmanager
    def _translated(self) -> Iterator[None]:
        """Turn Kafka's errors into the follower's. After any of them the producer is given up."""
        try:
            yield
        except KafkaException as exception:
            problem = self._problem(exception.args[0])
            self.close()
            raise problem from None
        except Away:
            self.close()
            raise
        except sqlite3.Error as error:
            raise FollowProblem(
                f"can't keep a topic's keys in a temporary file ({error}); set TMPDIR"
            ) from None

    def _problem(self, error: KafkaError) -> FollowProblem:
        if self._admin is not None:
            self._admin.poll(0)
        what, error = self._refused or ("this follower", error)
        if error.code() == KafkaError.MSG_SIZE_TOO_LARGE:
            return FollowProblem(f"{what} is too large for Kafka; raise the topic's max.message.bytes")
        if _FOR_GOOD.search(error.name()):
            return FollowProblem(f"Kafka refuses {what}: {error.str()}")
        if error.code() == KafkaError.UNKNOWN_TOPIC_OR_PART:
            return Away(f"Kafka at {self._brokers} lacks a topic; create it, or start ouro follow again")
        # The broker also fences a producer whose transaction has taken too long.
        timeout_s = int(self._settings.get("transaction.timeout.ms", 60_000)) / 1000
        if error.code() in _FENCED and time.monotonic() - self._committed_s < timeout_s:
            return self._taken_over()
        trouble, self._trouble = self._trouble, ""
        return Away(f"Kafka at {self._brokers} doesn't answer ({trouble or error.str()})")


def _settings(said: Sequence[str]) -> dict[str, str]:
    settings = {}
    for setting in said:
        name, has_value, value = setting.partition("=")
        if not has_value:
            raise FollowProblem("--kafka takes NAME=VALUE, or @FILE with such lines")
        name = name.strip().lower()
        if name in _OWN:
            raise FollowProblem(f"--kafka: the follower needs its own {name}; leave it out")
        settings[name] = value.strip()
    return settings


def _source_of(value: bytes) -> bytes:
    """Of an event; empty for a record of another program, which a scan leaves alone."""
    try:
        source = bytes(_read_event(value).source)
    except DecodeError, UnicodeDecodeError:
        return b""
    return source if b'"connector":"ourodb"' in source else b""


def _deletion(key: bytes, source: bytes, version: int) -> bytes:
    """The event for a key that a scan hasn't found."""
    origin: dict[str, Any] = json.decode(source) | {"snapshot": False}
    now = {"ts_ms": time.time_ns() // 1_000_000}
    if "ts_ms" in origin:
        origin |= now
    row = {"op": "d", "key": Raw(key), "before": Raw(key), "after": None}
    return json.encode({**row, "source": origin, **now, "version": version})
