"""The routes by which a runner takes a backup, on real nodes. If this fails, no runner gets a node's files."""

from __future__ import annotations

import http.client
import json
import time
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any
from urllib.parse import quote

import msgspec
import pytest
from tests.harness.keyspaces import keyspace_cql
from tests.harness.nodes import NodeProcess
from tests.harness.ring import SECRET, Ring, connect_to, eventually

from ourodb.backup.manifest import Cut
from ourodb.backup.taking.checkpoints import COPIES
from ourodb.base.secret import proof
from ourodb.cluster.metadata.snapshot import decode_view

pytestmark = pytest.mark.slow


def ask(address: str, path: str, body: Mapping[str, Any] | None = None, **headers: str) -> tuple[int, bytes]:
    host, _, port = address.rpartition(":")
    headers.setdefault("Authorization", f"Bearer {proof(SECRET.encode(), int(port), time.time())}")
    connection = http.client.HTTPConnection(host, int(port), timeout=60)
    try:
        connection.request("POST" if body else "GET", path, body and msgspec.json.encode(body), headers)
        reply = connection.getresponse()
        return reply.status, reply.read()
    finally:
        connection.close()


def post(node: NodeProcess, route: str, status: int = 200, /, **body: Any) -> Any:
    found, text = ask(f"{node.host}:{node.admin_port}", f"/backup/{route}", body)
    assert found == status, text
    return json.loads(text)


def copies_in(node: NodeProcess) -> list[Path]:
    return list((node.data / COPIES).glob("[0-9]*"))


def cut_of(node: NodeProcess) -> tuple[int, Cut]:
    run = post(node, "begin", target="/backups")["run"]
    return run, msgspec.convert(post(node, "cut", run=run), Cut)


@pytest.fixture(scope="module")
def filled(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Ring]:
    with Ring(tmp_path_factory.mktemp("routes")) as ring:
        session = connect_to(ring.start().nodes[0])
        for name, kind in (("ring", "eventual"), ("led", "global")):
            session.execute(keyspace_cql(name, 3, f"consistency = '{kind}'"))
            session.execute(f"CREATE TABLE {name}.t (k int PRIMARY KEY)")
            session.execute(f"INSERT INTO {name}.t (k) VALUES (1)")
        session.cluster.shutdown()
        yield ring


def test_a_runner_gets_the_files_of_another_node(filled: Ring) -> None:
    first = filled.nodes[0]
    run, cut = cut_of(first)
    assert [{span.keyspace for span in copy.spans} for copy in cut.copies] == [{"led", "ring"}, {"ring"}]
    assert "led" in decode_view(cut.view).schema.keyspaces
    copy = cut.copies[1]
    assert post(first, "job", run=run, node=copy.node)["state"] == "none"
    # More than the body of another route may have.
    job = {"view": cut.view, "spans": copy.spans, "padding": "x" * 200_000}
    assert post(first, "job", run=run, node=copy.node, job=job)["state"] == "running"
    eventually(lambda: post(first, "job", run=run, node=copy.node)["state"] != "running", "the job ends")
    report = post(first, "job", run=run, node=copy.node)
    assert (report["state"], report["error"]) == ("done", "")
    file = next(file for file in report["progress"]["files"] if file.get("family"))
    path = f"/backup/file?run={run}&name="
    status, content = ask(copy.admin, path + file["name"])
    assert (status, len(content)) == (200, file["size"])
    assert ask(copy.admin, path + file["name"], Range="bytes=7-") == (206, content[7:])
    assert ask(copy.admin, path + file["name"], Authorization="")[0] == 401
    for name in ("", "..", "../checksums.json", "nothing.sst", "a\0"):
        assert ask(copy.admin, path + quote(name))[0] == 400

    post(first, "job", run=run, node=copy.node, job={"view": 1})
    eventually(lambda: post(first, "job", run=run, node=copy.node)["state"] == "failed", "the job fails")
    assert "view" in post(first, "job", run=run, node=copy.node)["error"]

    assert post(first, "current", run=run)["is_current"]
    for _ in range(2):
        post(first, "end", run=run, name="000001-00000000", moment_us=cut.moment_us, bytes=1)
    assert not post(first, "current", run=run)["is_current"]
    eventually(lambda: not any(map(copies_in, filled.nodes)), "the copies are given back")


def test_a_newer_run_ends_an_older_one(filled: Ring) -> None:
    first, _, third = filled.nodes
    run, cut = cut_of(first)
    post(third, "begin", target="/backups")
    assert not post(first, "current", run=run)["is_current"]
    assert "newer" in post(first, "cut", 400, run=run)["error"]
    assert "newer" in post(first, "end", 400, run=run, name="x", moment_us=1)["error"]
    assert "the run is over" in post(first, "job", 400, run=run, node=cut.copies[1].node)["error"]
    eventually(lambda: not any(map(copies_in, filled.nodes)), "the copies are given back")


def test_bad_requests_name_their_fault(filled: Ring) -> None:
    first = filled.nodes[0]
    assert "password" in post(first, "begin", 400, target="s3://me:secret@bucket/x")["error"]
    assert "run" in post(first, "cut", 400, run="first")["error"]
    assert "no node 9" in post(first, "job", 400, run=1, node=9)["error"]
    assert "its name" in post(first, "end", 400, run=1)["error"]


def test_a_killed_node_deletes_its_copy_when_it_starts(filled: Ring) -> None:
    first = filled.nodes[0]
    run, cut = cut_of(first)
    copy = cut.copies[1]
    node = next(node for node in filled.nodes if copy.admin == f"{node.host}:{node.admin_port}")
    node.kill()
    assert copies_in(node)
    kept = node.data / COPIES / "an operator's"
    kept.mkdir()
    node.start()
    assert not copies_in(node)
    assert kept.exists()
    assert "has restarted" in post(node, "job", 400, run=run, node=copy.node)["error"]
