"""``ouro follow`` at a real node, to standard output and to a URL.

Were these to fail, a reader would miss changes between two runs, or get a traceback for a mistyped option.
"""

from __future__ import annotations

import json
import os
import pty
import signal
import ssl
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import pytest
from tests.connectors.following.feeds import cql, events, follow, new_keyspace
from tests.harness.nodes import NodeProcess, free_port
from tests.harness.ring import eventually
from tests.query.feed.test_position import KEPT

from ourodb.base import limits
from ourodb.cli.application import run
from ourodb.cli.follow_nodes import AdminPorts
from ourodb.testing import cluster

pytestmark = pytest.mark.slow

ORDERS = "CREATE TABLE orders (id int PRIMARY KEY, note text) WITH cdc = true"
FIRST = "INSERT INTO orders (id, note) VALUES (1, 'grüß \"dich\"')"


@pytest.fixture(scope="module")
def shop(node: NodeProcess) -> str:
    """A keyspace that no test changes."""
    others = (
        'CREATE TABLE "Lines" (id int PRIMARY KEY) WITH cdc = true',
        "CREATE TABLE log (id int PRIMARY KEY)",
    )
    return new_keyspace(node, ORDERS, FIRST, *others, 'INSERT INTO "Lines" (id) VALUES (5)')


@contextmanager
def receiver(*statuses: int, tls: ssl.SSLContext | None = None) -> Iterator[tuple[int, list[Any]]]:
    """A web server that answers with these statuses, then with 200; gives its port, and the requests it accepted."""
    left, accepted = list(statuses), []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["Content-Length"]))
            status = left.pop(0) if left else 200
            if status == 200:
                accepted.append((self.path, self.headers, body))
            if status:
                self.send_response(status)
                self.end_headers()
                self.wfile.write(f"no {self.path} for {self.headers['Authorization']}".encode())

        def log_message(self, *_: object) -> None:
            pass

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        if tls is not None:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield server.server_port, accepted
        finally:
            server.shutdown()


@pytest.mark.smoke
def test_a_second_run_goes_on_where_the_first_ended(node: NodeProcess, tmp_path: Path, capfd: Any) -> None:
    keyspace = new_keyspace(node, ORDERS, FIRST)
    arguments = (f"{keyspace.upper()}.Orders", "--position", tmp_path / "p")
    assert follow(node, *arguments) == 0
    out, error = capfd.readouterr()
    assert events(out) == [("r", 1, {"id": 1, "note": 'grüß "dich"'})]
    assert "1 event, lag " in error
    cql(node, f"DELETE FROM {keyspace}.orders WHERE id = 1", f"INSERT INTO {keyspace}.orders (id) VALUES (2)")
    changes = [("d", 1, None), ("u", 2, {"id": 2, "note": None})]
    assert follow(node, *arguments, "--since", "NOW") == 0
    assert sorted(events(capfd.readouterr().out)) == changes
    assert follow(node, f"{keyspace}.orders", "--since", json.loads(out.splitlines()[-1])["position"]) == 0
    assert sorted(events(capfd.readouterr().out)) == changes
    assert follow(node, *arguments, "--rescan", "--json") == 0
    out, error = capfd.readouterr()
    assert [event[:2] for event in events(out)] == [("r", 2)]
    assert json.loads(error.splitlines()[-1])["events"] == 1


@pytest.mark.parametrize("meanwhile", ["", "DROP TABLE orders"])
def test_since_now_counts_only_for_the_first_start(
    node: NodeProcess, tmp_path: Path, capfd: Any, meanwhile: str
) -> None:
    keyspace, other = new_keyspace(node, ORDERS, FIRST), new_keyspace(node, ORDERS, FIRST)
    options = ("--since", "now", "--position", tmp_path / "p")
    assert follow(node, keyspace, *options) == follow(node, other, *options) == 0
    assert events(capfd.readouterr().out) == []
    later = ("CREATE TABLE later (id int PRIMARY KEY) WITH cdc = true", "INSERT INTO later (id) VALUES (7)")
    cql(node, f"USE {keyspace}", *later, *filter(None, [meanwhile]))
    assert follow(node, keyspace, *options) == 0
    out, error = capfd.readouterr()
    assert events(out) == [("r", 7, {"id": 7})]
    assert f"all rows are sent: {keyspace}.later" in error


@pytest.mark.parametrize("stored", [KEPT, "damaged"], ids=["another cluster", "damaged"])
def test_a_rescan_does_without_a_useless_position(
    node: NodeProcess, shop: str, tmp_path: Path, capfd: Any, stored: str
) -> None:
    (tmp_path / "p").write_text(json.dumps({f"{shop}.orders": stored}))
    assert follow(node, f"{shop}.orders", "--position", tmp_path / "p", "--rescan") == 0
    assert [event[:2] for event in events(capfd.readouterr().out)] == [("r", 1)]


def test_debezium_json_has_no_update_without_an_old_row(
    node: NodeProcess, tmp_path: Path, capfd: Any
) -> None:
    keyspace = new_keyspace(node, ORDERS, FIRST)
    arguments = (keyspace, "--position", tmp_path / "p", "--format", "debezium-json")
    assert follow(node, *arguments) == 0
    cql(node, f"DELETE FROM {keyspace}.orders WHERE id = 1", f"INSERT INTO {keyspace}.orders (id) VALUES (2)")
    assert follow(node, *arguments) == 0
    out = capfd.readouterr().out
    assert sorted(events(out)) == [
        ("c", 2, {"id": 2, "note": None}),
        ("d", 1, None),
        ("r", 1, {"id": 1, "note": 'grüß "dich"'}),
    ]
    for said in map(json.loads, out.splitlines()):
        assert "op" not in said or (said["source"]["db"], said["source"]["ts_ms"]) == (
            keyspace,
            said["ts_ms"],
        )


def test_a_keyspace_stands_for_its_tables_with_cdc(node: NodeProcess, shop: str, capfd: Any) -> None:
    assert follow(node, shop, f"{shop}.Lines") == 0
    out, error = capfd.readouterr()
    assert sorted(event[:2] for event in events(out)) == [("r", 1), ("r", 5)]
    marked = {said["table"] for said in map(json.loads, out.splitlines()) if "mark" in said}
    assert marked == {f"{shop}.orders", f'{shop}."Lines"'}
    assert f"left out, without cdc = true: {shop}.log" in error


@pytest.mark.parametrize(
    ("words", "says"),
    [
        ("", "name a table"),
        ("KS.log", "ALTER TABLE KS.log WITH cdc = true;"),
        ("KS.nothing", "has no table nothing"),
        ("nowhere.orders", "nowhere"),
        ("a.b.c", "neither KEYSPACE"),
        ("KS.orders --since 2h", "not a time"),
        ("KS.orders --since garbage-1", "position"),
        ("KS --since abc", "belongs to one table"),
        ("KS --to out.json", ">> FILE"),
        ("KS --to http://127.0.0.1:port/", "is no URL"),
        ("KS --to http://127.0.0.1:CLOSED/secret", "doesn't answer"),
        ("KS --to http://127.0.0.1:CLOSED/ --header secret", "Name: value"),
        ("KS --to http://127.0.0.1:CLOSED/ --header @missing", "can't read missing"),
        ("KS --to http://127.0.0.1:CLOSED/ --header content-length:5", "its own content-length"),
        ("KS --to https+tls://127.0.0.1:CLOSED/", "is no URL"),
        ("KS --format avro", "ouro or debezium-json"),
        ("KS --format debezium-json --to postgresql://127.0.0.1:CLOSED/shop", "leave --format out"),
        ("KS --force", "goes with --to postgresql"),
        ("KS --to kafka://127.0.0.1:CLOSED --kafka stats_cb=1", "librdkafka's settings"),
        ("KS --header A:b", "goes with --to http"),
        ("KS --to kafka://127.0.0.1:CLOSED --position p", "leave --position out"),
        ("KS --to kafka://127.0.0.1:CLOSED --kafka no.such=1", "no.such"),
        ("KS --to postgresql://ann:secret@127.0.0.1:CLOSED/shop", "can't reach"),
        ("KS --position missing/p", "can't keep the position"),
        ("--plan missing.toml", "missing.toml"),
    ],
)
def test_a_mistake_is_named(node: NodeProcess, shop: str, capfd: Any, words: str, says: str) -> None:
    assert follow(node, *words.replace("KS", shop).replace("CLOSED", str(free_port())).split()) == 2
    out, error = capfd.readouterr()
    assert says.replace("KS", shop) in error
    assert "secret" not in error
    assert not out


def test_a_table_that_a_keyspace_gets_later_ends_the_follower(
    node: NodeProcess, capfd: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    def create_and_watch(*arguments: Any, **options: Any) -> None:
        cql(node, ORDERS.replace("orders", f"{keyspace}.later"))
        watch(*arguments, **options)

    keyspace, watch = new_keyspace(node, ORDERS), AdminPorts.watch
    monkeypatch.setattr(limits, "FOLLOW_WATCH_SECONDS", 0.01)
    monkeypatch.setattr(AdminPorts, "watch", create_and_watch)
    assert run(["follow", "--admin", f"{node.host}:{node.admin_port}", keyspace]) == 1
    said = f"{keyspace}.later has cdc = true now, but isn't followed; start again with it or its keyspace"
    assert said in " ".join(capfd.readouterr().err.split())


def test_a_closed_output_is_named(
    node: NodeProcess, shop: str, capfd: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as closed:
        closed.setattr(sys, "stdout", None)
        assert follow(node, shop) == 2
    assert "standard output is closed" in capfd.readouterr().err


@pytest.mark.parametrize("status", [302, 404])
def test_a_refusal_that_repeats_a_token_is_shown_without_it(
    node: NodeProcess, shop: str, capfd: Any, status: int
) -> None:
    with receiver(status) as (port, _):
        to = ("--to", f"http://127.0.0.1:{port}/in/secret1?k=secret2", "--header", "Authorization: secret3")
        assert follow(node, f"{shop}.orders", *to) == 2
    error = capfd.readouterr().err
    assert f"answers {status}" in error
    assert "secret" not in error


def test_posts_are_repeated_until_they_are_accepted(
    node: NodeProcess, shop: str, tmp_path: Path, capfd: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "FOLLOW_PAUSE_SECONDS_MIN", 0.001)
    monkeypatch.setattr(limits, "FOLLOW_POST_BYTES", 1)
    (tmp_path / "token").write_text("authorization: Bearer s3cret\r\n")
    with receiver(200, 503, 200, 0, 429) as (port, accepted):
        to = ("--to", f"http://127.0.0.1:{port}/in box?a=b", "--header", f"@{tmp_path / 'token'}")
        assert follow(node, f"{shop}.orders", *to, "--position", tmp_path / "p") == 0
    assert {(path, headers["Authorization"]) for path, headers, _ in accepted} == {
        ("/in%20box?a=b", "Bearer s3cret")
    }
    assert [event[:2] for event in events(b"".join(body for *_, body in accepted))] == [("r", 1)]
    assert "answers 503" in capfd.readouterr().err


def test_rows_that_a_url_refuses_come_again(node: NodeProcess, shop: str, tmp_path: Path, capfd: Any) -> None:
    with receiver(200, 401) as (port, accepted):
        arguments = (f"{shop}.orders", "--to", f"http://127.0.0.1:{port}", "--position", tmp_path / "p")
        assert follow(node, *arguments) == 2
        assert "--header 'Authorization" in capfd.readouterr().err
        assert follow(node, *arguments) == 0
    assert [event[:2] for event in events(b"".join(body for *_, body in accepted))] == [("r", 1)]


def test_https_trusts_the_authorities_of_the_system(
    node: NodeProcess, shop: str, tmp_path: Path, capfd: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert run(["certificates", "127.0.0.1", "--out", str(tmp_path)]) == 0
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "127.0.0.1.pem")
    with receiver(tls=context) as (port, accepted):
        assert follow(node, f"{shop}.orders", "--to", f"https://127.0.0.1:{port}") == 2
        assert "isn't trusted" in capfd.readouterr().err
        monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))
        assert follow(node, f"{shop}.orders", "--to", f"https://127.0.0.1:{port}") == 0
    assert events(b"".join(body for *_, body in accepted))


def test_a_role_with_select_follows_over_tls_while_nodes_die(tmp_path: Path) -> None:
    with cluster(3, tls=True, login=True) as ring:
        session = ring.connect(node=0)
        for statement in (
            "CREATE KEYSPACE shop WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}",
            ORDERS.replace("orders", "shop.orders"),
            "CREATE ROLE ann WITH password = 'known-to-ann' AND login = true",
            "GRANT SELECT ON shop.orders TO ann",
        ):
            session.execute(statement)
        ring.wait_until_all_up()
        out = tmp_path / "out"
        command = [sys.executable, "-m", "ourodb.cli", "follow", "shop", "--position", tmp_path / "p"]
        command += ["--user", "ann", "--password", "known-to-ann", "--tls-ca", ring.folder / "ca.pem"]
        command += [word for one in ring.nodes[1:] for word in ("--admin", one.admin)]
        with out.open("wb") as file, subprocess.Popen(command, stdout=file) as follower:
            try:
                eventually(lambda: '"mark"' in out.read_text(), "a mark")
                for number in (1, 2):
                    ring.make_whole()
                    ring.nodes[number].kill()
                    session.execute(f"INSERT INTO shop.orders (id) VALUES ({number})")
                    eventually(lambda n=number: f'"key":{{"id":{n}}}' in out.read_text(), "the row", 60)
                follower.send_signal(signal.SIGTERM)
                assert follower.wait() == 0
            finally:
                follower.kill()
    last = json.loads(out.read_text().splitlines()[-1])
    assert json.loads((tmp_path / "p").read_text()) == {"shop.orders": last["position"]}


def test_a_terminal_shows_the_lag_in_place_of_positions(node: NodeProcess, shop: str) -> None:
    ours, theirs = pty.openpty()
    command = [sys.executable, "-m", "ourodb.cli", "follow", f"{shop}.orders"]
    command += ["--admin", f"{node.host}:{node.admin_port}"]
    with subprocess.Popen(command, stdout=theirs, stderr=theirs) as follower:
        os.close(theirs)
        try:
            shown = b""
            while b"a second, lag " not in shown:
                shown += os.read(ours, 4096)
            follower.send_signal(signal.SIGINT)
            assert follower.wait() == 0
        finally:
            follower.kill()
            os.close(ours)
    assert b'{"op":"r"' in shown
    assert b"position" not in shown
