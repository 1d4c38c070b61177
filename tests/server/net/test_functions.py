"""Functions of users run where they can only compute. If this fails, whoever may create one reads files of the machine,
or stops the node for everybody else.
"""

from __future__ import annotations

import asyncio
import socket
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest
from cassandra import FunctionFailure, InvalidRequest
from cassandra.cluster import Cluster, Session
from tests.harness.keyspaces import keyspace_cql
from tests.harness.nodes import NodeProcess
from tests.harness.ring import eventually
from tests.server.net.ring import until

from ourodb.server.net.functions import FunctionProcesses
from ourodb.server.net.loop import LoopScheduler

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def session(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Session]:
    yield from serve_functions(tmp_path_factory.mktemp("node"), seconds=1)


@pytest.fixture(scope="module")
def patient_session(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Session]:
    """For calls that must succeed although they take a while: on a busy machine they may need over a second."""
    yield from serve_functions(tmp_path_factory.mktemp("node"), seconds=60)


def serve_functions(folder: Path, seconds: int) -> Iterator[Session]:
    options = ("--functions=on", f"--functions-seconds={seconds}", "--functions-mb=256", "--joins=off")
    node = NodeProcess(folder / "data", *options).start()
    client = Cluster([node.host], port=node.port)
    try:
        found = client.connect()
        found.default_timeout = 60
        found.execute(keyspace_cql("f", 1))
        found.set_keyspace("f")
        found.execute("CREATE TABLE t (k int PRIMARY KEY, v int, w text)")
        for k in range(3):
            found.execute("INSERT INTO t (k, v, w) VALUES (%s, %s, 'w')", (k, k))
        create(found, "plus_one", "return v + 1")
        yield found
    finally:
        client.shutdown()
        node.stop()


def create(session: Session, name: str, body: str) -> None:
    session.execute(
        f"CREATE OR REPLACE FUNCTION {name} (v int) RETURNS NULL ON NULL INPUT RETURNS int LANGUAGE python"
        f" AS $${body}$$"
    )


def still_works(session: Session) -> None:
    assert sorted(row[0] for row in session.execute("SELECT plus_one(v) FROM t")) == [1, 2, 3]


@pytest.mark.parametrize(
    ("body", "told"),
    [
        ("while True: pass", "took longer than 1 s"),
        # One step in C, which Python can't interrupt.
        ("return len(str(10 ** (10 ** 8)))", "took longer than 1 s"),
        ("import re\nreturn len(re.sub('(a*)*b', '', 'a' * 40))", "took longer than 1 s"),
        # What swallows the end of its time.
        ("while True:\n  try:\n    while True: pass\n  except BaseException: pass", "took longer than 1 s"),
        ("return len('x' * (1 << 32))", "Memory"),
        ("return 1 // 0", "division"),
        ("return 'text'", "int"),
        ("return 1 << 40", "int"),
        ("return missing", "missing"),
        ("raise SystemExit", "SystemExit"),
    ],
)
def test_a_function_that_fails_is_told_and_harms_no_other(session: Session, body: str, told: str) -> None:
    create(session, "failing", body)
    with pytest.raises(FunctionFailure, match=told) as raised:
        session.execute("SELECT failing(v) FROM t WHERE k = 1")
    assert (raised.value.keyspace, raised.value.function) == ("f", "failing")
    still_works(session)


def test_large_results(patient_session: Session) -> None:
    """The node, and not only the process, would need the memory."""
    patient_session.execute(
        "CREATE OR REPLACE FUNCTION large (v int) RETURNS NULL ON NULL INPUT RETURNS text LANGUAGE python"
        " AS $$return 'x' * (40 << 20)$$"
    )
    assert len(patient_session.execute("SELECT large(v) FROM t WHERE k = 1").one()[0]) == 40 << 20
    with pytest.raises(FunctionFailure, match="more than 64 MiB together"):
        patient_session.execute("SELECT large(v), large(v+1) FROM t WHERE k = 1")
    still_works(patient_session)


def test_messages_that_never_end(session: Session) -> None:
    body = "import os\nfor fd in range(3, 1000):\n  try: os.write(fd, b'\\0\\0')\n  except OSError: pass\nreturn 1"
    create(session, "half", body)
    with pytest.raises((FunctionFailure, InvalidRequest)):
        session.execute("SELECT half(v) FROM t WHERE k = 1", timeout=60)
    still_works(session)


@pytest.mark.smoke
def test_files_and_network_are_out_of_reach(session: Session, tmp_path: Path) -> None:
    secret = tmp_path / "secret"
    secret.write_text("7")
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(0.2)
        port = server.getsockname()[1]
        for body in (
            f"return int(open({str(secret)!r}).read())",
            f"import io\nreturn int(io.open({str(secret)!r}).read())",
            f"import socket\nsocket.create_connection(('127.0.0.1', {port}))\nreturn 1",
            "import os\nreturn os.fork()",
        ):
            create(session, "reaching", body)
            with pytest.raises((FunctionFailure, InvalidRequest)):
                session.execute("SELECT reaching(v) FROM t WHERE k = 1")
        with pytest.raises(TimeoutError):
            server.accept()
    still_works(session)


def test_others_are_answered_while_a_function_takes_its_time(session: Session) -> None:
    create(session, "slow", "while True: pass")

    def is_overtaken() -> bool:
        """A node that waits for the function never lets the second read end first."""
        ended: list[Exception] = []
        waiting = session.execute_async("SELECT slow(v) FROM t WHERE k = 1")
        waiting.add_errback(ended.append)
        for _ in range(2):
            time.sleep(0.1)
            session.execute("SELECT v FROM t WHERE k = 1")
        still_runs = not ended
        with pytest.raises(FunctionFailure, match="took longer than 1 s"):
            waiting.result()
        return still_runs

    eventually(is_overtaken, "reads are answered while the function runs")


def test_more_keyspaces_with_functions_than_processes(patient_session: Session) -> None:
    """Broken, a call fails because another keyspace's has just begun."""
    names = [f"f{number}" for number in range(6)]
    for name in names:
        patient_session.execute(keyspace_cql(name, 1))
        patient_session.execute(
            f"CREATE FUNCTION {name}.nap (v int) RETURNS NULL ON NULL INPUT RETURNS int LANGUAGE python"
            " AS $$import time\ntime.sleep(0.2)\nreturn v$$"
        )
        patient_session.execute(f"CREATE TABLE {name}.t (k int PRIMARY KEY)")
        patient_session.execute(f"INSERT INTO {name}.t (k) VALUES (1)")
    calls = [patient_session.execute_async(f"SELECT {name}.nap(k) FROM {name}.t") for name in names * 2]
    assert [call.result().one()[0] for call in calls] == [1] * len(calls)


def test_another_language_is_refused_by_name(session: Session) -> None:
    with pytest.raises(InvalidRequest, match="python"):
        session.execute(
            "CREATE FUNCTION j (v int) RETURNS NULL ON NULL INPUT RETURNS int LANGUAGE java AS 'return v;'"
        )


async def test_processes_that_make_room_for_others_leave_no_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    """Else a node whose keyspaces call functions in turn gains a thread with each call."""
    monkeypatch.setattr("ourodb.server.net.functions.PROCESSES_MAX", 1)
    before = set(threading.enumerate())
    processes = FunctionProcesses(LoopScheduler(asyncio.get_running_loop()), 1, 256)
    for keyspace in "aba":
        answered: asyncio.Future[object] = asyncio.get_running_loop().create_future()
        processes.call(keyspace, msgspec.msgpack.encode(([], [])), answered.set_result)
        assert isinstance(await answered, bytes)
    await until(lambda: len(set(threading.enumerate()) - before) == 1)
    processes.stop()
