"""A real broker of Apache Kafka on loopback, which is its own controller.

``python -m tests.harness.kafka`` has Maven fetch the jars into the user's cache. Tests that need the broker are skipped
without these, or without Java 17.
"""

from __future__ import annotations

import os
import re
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import pytest
from tests.harness.guard import GUARD
from tests.harness.nodes import free_port

VERSION = "4.4.0"
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "ourodb"
JARS = CACHE / f"kafka-{VERSION}"
JAVA_MIN = 17
WAIT_SECONDS_MAX = 120
CLUSTER_ID = "b3Vyb2RiLXRlc3RzLTAwMQ"
FRUGAL = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xverify:none")
"""Options of a JVM that lives for seconds."""

PROJECT = f"""\
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>ourodb</groupId><artifactId>tests</artifactId><version>0</version>
  <dependencies>
    <dependency>
      <groupId>org.apache.kafka</groupId><artifactId>kafka_2.13</artifactId><version>{VERSION}</version>
    </dependency>
    <dependency>
      <groupId>org.slf4j</groupId><artifactId>slf4j-simple</artifactId><version>1.7.36</version>
    </dependency>
  </dependencies>
</project>
"""
SETTINGS = """\
process.roles=broker,controller
node.id=1
controller.quorum.voters=1@127.0.0.1:{controller}
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}
log.dirs={folder}/data
num.partitions=3
auto.create.topics.enable=false
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=1
transaction.abort.timed.out.transaction.cleanup.interval.ms=500
broker.session.timeout.ms=4000
broker.heartbeat.interval.ms=500
log.cleaner.dedupe.buffer.size=4194304
"""


def lacking() -> str:
    """What this machine lacks to run the broker; "" if nothing."""
    told = (
        shutil.which("java") and subprocess.run(["java", "-version"], capture_output=True, text=True).stderr
    )
    version = re.search(r'version "(\d+)', told or "")
    if version is None or int(version[1]) < JAVA_MIN:
        return f"Kafka needs Java {JAVA_MIN}; Debian's package is openjdk-17-jre-headless"
    return "" if JARS.exists() else "Kafka's jars are missing; python -m tests.harness.kafka fetches them"


def fetch() -> None:
    """Fetch the jars, unless they are there. Raises OSError without Maven, CalledProcessError."""
    if JARS.exists():
        return
    JARS.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=JARS.parent) as temporary:
        folder = Path(temporary)
        (folder / "pom.xml").write_text(PROJECT)
        command = ["mvn", "--batch-mode", "--quiet", "dependency:copy-dependencies", "-DincludeScope=runtime"]
        subprocess.run(command, cwd=folder, check=True)
        (folder / "target" / "dependency").rename(JARS)


class Kafka:
    """As a context manager it runs, and is removed at the end."""

    def __init__(self, machine: tuple[str, ...] = FRUGAL) -> None:
        self.port = free_port()
        self.address = f"127.0.0.1:{self.port}"
        self.url = f"kafka://{self.address}"
        self.folder = Path(tempfile.mkdtemp(prefix="ouro-kafka-"))
        self.process: subprocess.Popen[bytes] | None = None
        self._machine = machine
        self._settings = self.folder / "server.properties"
        self._settings.write_text(SETTINGS.format(port=self.port, controller=free_port(), folder=self.folder))

    def __enter__(self) -> Kafka:
        try:
            made = self._java("kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c", self._settings)
            assert made.wait() == 0, self.output
            self.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()
        shutil.rmtree(self.folder)

    @property
    def output(self) -> str:
        return (self.folder / "log").read_text(errors="replace")

    def start(self) -> None:
        """Start it, and wait until it answers."""
        from confluent_kafka.admin import AdminClient

        self.process = self._java("kafka.Kafka", self._settings)
        GUARD.process(self.process.pid)
        deadline = time.monotonic() + WAIT_SECONDS_MAX
        while True:
            assert self.process.poll() is None, self.output
            assert time.monotonic() < deadline, self.output
            with suppress(OSError), socket.create_connection(("127.0.0.1", self.port)):
                break
            time.sleep(0.1)
        AdminClient({"bootstrap.servers": self.address}).list_topics(timeout=WAIT_SECONDS_MAX)

    def kill(self) -> None:
        if self.process is not None:
            self.process.kill()
            self.process.wait()

    def consumer(self, topic: str, **settings: Any) -> Any:
        """Reads what is committed, from the beginning of all partitions."""
        from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition

        own = {"group.id": "tests", "enable.auto.commit": False, "fetch.wait.max.ms": 20}
        consumer = Consumer({"bootstrap.servers": self.address, **own, **settings})
        partitions = consumer.list_topics(topic, WAIT_SECONDS_MAX).topics[topic].partitions
        consumer.assign([TopicPartition(topic, number, OFFSET_BEGINNING) for number in partitions])
        return consumer

    def records(self, topic: str) -> list[tuple[bytes, bytes | None]]:
        """All keys and values, once no transaction is open; those of one partition are in order."""
        from confluent_kafka import KafkaError

        found = []
        with closing(self.consumer(topic, **{"enable.partition.eof": True})) as consumer:
            left = {one.partition for one in consumer.assignment()}
            while left:
                record = consumer.poll(WAIT_SECONDS_MAX)
                if record.error() is None:
                    found.append((record.key(), record.value()))
                else:
                    assert record.error().code() == KafkaError._PARTITION_EOF, record.error()
                    left.discard(record.partition())
        return found

    def _java(self, *arguments: object) -> subprocess.Popen[bytes]:
        quiet = "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"
        command = ["java", "-Xmx512m", "-XX:-UsePerfData", *self._machine, quiet, "-cp", f"{JARS}/*"]
        with (self.folder / "log").open("ab") as log:
            return subprocess.Popen(
                [*command, f"-Djava.io.tmpdir={self.folder}", *map(str, arguments)],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )


@pytest.fixture(scope="module")
def kafka() -> Iterator[Kafka]:
    """The broker of a module's tests: each uses topics of its own, and leaves the broker running."""
    if reason := lacking():
        pytest.skip(reason)
    with Kafka() as broker:
        yield broker


if __name__ == "__main__":
    fetch()
