"""ALTER SYSTEM, the rules for logins, and the node's own settings and password.

If this fails, a new server loses a setting or lets strangers in, or one bad value keeps every server from starting.
"""

from __future__ import annotations

import os
import shutil
import signal
import socket
import struct
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

import psycopg2
import pytest
from tests.backup.commands import answer, home, ouro_here
from tests.harness.nodes import free_port
from tests.postgres.catalog.servers import open_store
from tests.postgres.rings import postgres_ring

from ourodb.client.local.authority import NODE
from ourodb.config import Config
from ourodb.errors import ConfigurationProblem
from ourodb.postgres.account import options_of_trial
from ourodb.postgres.installation import Installation
from ourodb.postgres.password import set_password
from ourodb.postgres.stored_settings import SETTINGS_PREFIX
from ourodb.testing.process import RingError, until
from ourodb.testing.ring import Ring

pytestmark = pytest.mark.usefixtures("postgres_programs")

OWNER = "host all postgres all scram-sha-256"
ODD = "it's \\n $(né) #"


@pytest.fixture(scope="module")
def secured(postgres_programs):
    options = ["--postgres-settings=shared_preload_libraries=pg_stat_statements archive_mode=on"]
    with postgres_ring(*options, login=True, tls=True) as ring:
        ring.psql("CREATE USER ann PASSWORD 'ouro' IN ROLE pg_monitor", "CREATE USER bob PASSWORD 'ouro'")
        yield ring


def alter(ring: Ring, *changes: str) -> None:
    ring.psql(*(f"ALTER SYSTEM {change}" for change in changes), "SELECT pg_reload_conf()")


def login(ring: Ring, user: str = "postgres", ask: str = "SELECT system_user", **options: object) -> str:
    """The answer, or the error."""
    try:
        with closing(psycopg2.connect(ring.postgres_url(), user=user, **options)) as connection:
            cursor = connection.cursor()
            cursor.execute(ask)
            return cursor.fetchone()[0]
    except psycopg2.OperationalError as error:
        return str(error)


def next_server(ring: Ring) -> None:
    node = ring.nodes[0]
    old = node.postgres_pid
    os.kill(old, signal.SIGQUIT)
    until(lambda: node.postgres_pid not in (None, old), node.last_words, pause_s=0.2)


def restart(node, *options: str) -> None:
    assert node.stop() == 0
    node.extra_options = options
    node.start()
    until(lambda: node.postgres_pid, node.last_words, pause_s=0.2)


def attention(node) -> str:
    return str(node.status()["attention"])


def code_of(connection, statement: str) -> str:
    with pytest.raises(psycopg2.Error) as caught:
        connection.cursor().execute(statement)
    return caught.value.pgcode


@pytest.mark.gate("url")
def test_alter_system_answers_as_postgresql(either_url, connect):
    def shown():
        cursor.execute("SHOW work_mem")
        return cursor.fetchone()[0]

    one = connect(either_url)
    cursor = one.cursor()
    before = shown()
    cursor.execute("ALTER SYSTEM SET \"Work_Mem\" = '5MB'")
    assert shown() == before
    cursor.execute("SELECT pg_reload_conf()")
    until(lambda: shown() == "5MB")
    cursor.execute("ALTER SYSTEM SET work_mem TO DEFAULT")
    cursor.execute("SELECT pg_reload_conf()")
    until(lambda: shown() == before)
    codes = {
        "SET work_mem = much": "22023",
        "SET nonsense = 1": "42704",
        "RESET nonsense": "42704",
        "SET block_size = 1": "55P02",
        "SET allow_alter_system = off": "55P02",
        "SET app.text = E'a\\nb'": "22023",
        "RESET ALL; SELECT": "25001",
    }
    assert {change: code_of(one, f"ALTER SYSTEM {change}") for change in codes} == codes
    cursor.execute("SET ROLE pg_monitor")
    for change in ("RESET ALL", "RESET work_mem", "SET ourodb.hba = ''"):
        assert code_of(one, f"ALTER SYSTEM {change}") == "42501"


def test_the_password_leaves_no_trace(secured):
    secured.psql("CREATE EXTENSION pg_stat_statements")
    assert login(secured, "ann", "SELECT count(*) FROM pg_stat_statements WHERE query ~ 'ALTER ROLE'") == 0
    assert login(secured, "ann", "SHOW ourodb.hba") == "<insufficient privilege>"


def test_a_former_password_is_set_only_if_the_nodes_agree(secured):
    with open_store(secured) as store:
        for password in ("second", "third"):
            assert not set_password(store, ["true"], b"postgres", password, is_agreed=False)
        # The command would fail if it ran.
        assert "replaced" in set_password(store, ["false"], b"postgres", "ouro", is_agreed=False)
        assert not set_password(store, ["true"], b"postgres", "ouro", is_agreed=True)
        assert not set_password(store, ["false"], b"postgres", "ouro", is_agreed=False)


def test_options_that_promise_too_much_get_warnings(secured):
    (node,) = secured.nodes
    assert secured.psql("SHOW archive_mode") == "off"
    assert "it ignores archive_mode" in attention(node)
    assert "--durability periodic" in node.log
    assert "--durability periodic" in node.status()["postgres"]["text"]


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ("max_connections = 2", "must be less than"),
        ("session_preload_libraries = missing", "could not access file"),
        ("ssl_ciphers = 'none'", "could not set"),
        ("default_transaction_isolation = strict", "invalid value"),
        ("port = 1", "The node sets it"),
        ('"OuroDB".demands_tls = off', "The node sets it"),
        ("pre_auth_delay = 60", "--postgres-settings"),
        ("dynamic_library_path = '/opt'", "--postgres-settings"),
        ("shared_preload_libraries = auto_explain, pg_prewarm", "other libraries"),
        ("ourodb.hba = '# none'", "has no rule"),
        (f"ourodb.hba = '{OWNER}\nhost all all all guess'", "line 2 of ourodb.hba: invalid authentication"),
        ("ourodb.hba = 'host all all all trust'", "--postgres-password"),
        ("ourodb.hba = 'host all ann,@PG_VERSION all md5'", "include a file"),
        ("ourodb.ident = 'half a'", "line 1 of ourodb.ident"),
    ],
)
def test_a_bad_value_changes_nothing(secured, change, message):
    files = "SELECT pg_read_file('postgresql.auto.conf'), pg_read_file('pg_hba.conf')"
    before = secured.psql(files)
    with pytest.raises(RingError, match=message):
        alter(secured, f"SET {change}")
    assert secured.psql(files) == before


def test_the_longest_value(secured):
    alter(secured, f"SET app.long = '{'x' * 65536}'", "RESET app.long")
    with pytest.raises(RingError, match="64 KiB"):
        alter(secured, f"SET app.long = '{'x' * 65537}'")


def test_of_two_changes_that_clash_one_fails(secured):
    with ThreadPoolExecutor() as threads:
        changes = ("SET max_connections = 30", "SET reserved_connections = 40")
        done = [threads.submit(alter, secured, change) for change in changes]
    assert [one.exception() for one in done].count(None) == 1
    alter(secured, "RESET ALL")


def test_rules_by_network_and_certificate(secured, tmp_path):
    pem = Path(shutil.copy(secured.folder / NODE, tmp_path))
    certificate = {"sslcert": pem, "sslkey": pem}
    rules = f"""{OWNER}
        host replication all all scram-sha-256
        host all bob 10.0.0.0/8 scram-sha-256  # Bob's office
        hostssl all ann all cert map=staff"""
    alter(secured, f"SET ourodb.hba = $${rules}$$")
    until(lambda: "no pg_hba.conf entry" in login(secured, "bob"))
    assert "certificate authentication failed" in login(secured, "ann", **certificate)
    alter(secured, "SET ourodb.ident = 'staff /. ann'", "RESET ALL")
    until(lambda: login(secured, "ann", **certificate).startswith("cert:"))

    next_server(secured)
    assert login(secured, "ann", **certificate).startswith("cert:")
    assert "requires a valid client certificate" in login(secured, "ann")
    assert "no pg_hba.conf entry" in login(secured, "bob")
    assert "requires TLS" in login(secured, sslmode="disable")
    assert "replication connections" in login(secured, replication="true")
    alter(secured, "RESET ourodb.hba", "RESET ourodb.ident")
    until(lambda: login(secured, "bob") == "scram-sha-256:bob")


def test_system_user_names_the_exchange_unless_the_operator_chose_md5(secured):
    secured.psql("SET password_encryption = md5", "CREATE USER hashed PASSWORD 'hush'")
    assert login(secured, "hashed", password="hush") == "md5:hashed"
    assert login(secured, "bob") == "scram-sha-256:bob"
    alter(secured, "SET ourodb.hba = 'host all all all md5'")
    until(lambda: login(secured, "bob") == "md5:bob")
    alter(secured, "RESET ourodb.hba")
    until(lambda: login(secured, "bob") == "scram-sha-256:bob")


@pytest.mark.parametrize(
    ("name", "failing", "override"),
    [
        ("shared_preload_libraries", "missing", "shared_preload_libraries=pg_stat_statements"),
        ("ourodb.hba", "host all bob all guess\nhost all all all md5", "ourodb.hba='host all all all md5'"),
    ],
)
def test_a_server_does_not_start_without_a_stored_setting(postgres_programs, name, failing, override):
    with postgres_ring(login=True) as secured:
        check_start_needs_override(secured, name, failing, override)


def check_start_needs_override(secured, name, failing, override):
    node = secured.nodes[0]
    with open_store(secured) as store:
        store.commit({SETTINGS_PREFIX + name.encode(): f"={failing}".encode()})
    os.kill(node.postgres_pid, signal.SIGQUIT)
    until(
        lambda: "override it here with --postgres-settings" in str(node.status()),
        node.last_words,
        pause_s=0.2,
    )
    assert node.postgres_pid is None
    restart(node, f"--postgres-settings={override}")
    alter(secured, f"RESET {name}")
    with open_store(secured) as store:
        assert not list(store.scan(SETTINGS_PREFIX, SETTINGS_PREFIX + b"\xff"))


def test_settings_return_with_a_backup_and_the_option_ends_a_lockout(tmp_path, connect):
    with postgres_ring() as ring:
        (node,) = ring.nodes
        values = {"max_connections": "44", "app.odd": ODD, "log_line_prefix": ""}
        alter(ring, *(f"SET {name} = $${value}$$" for name, value in values.items()))
        alter(
            ring,
            "SET shared_preload_libraries = pg_stat_statements, auto_explain, passwordcheck",
            "SET sort_mem = 99",
            "RESET work_mem",
        )
        answer(ouro_here("backup", str(tmp_path), *home(ring), "--json"))
        alter(ring, "RESET ALL", "SET ourodb.hba = 'host all all all reject'")
        until(lambda: "rejects connection" in login(ring))

        restart(node, "--postgres-settings=ourodb.hba='host all postgres all trust'")
        assert ring.psql("SHOW max_connections") == "100"
        one = connect(ring.postgres_url())
        assert code_of(one, "ALTER SYSTEM SET ourodb.hba = 'it''s wrong'") == "22023"
        one.cursor().execute("ALTER SYSTEM SET ourodb.hba = 'host all all all trust # it''s right'")
        assert "--postgres-settings override ourodb.hba" in one.notices[0]

        answer(ouro_here("restore", str(tmp_path), *home(ring), "--replace", "--json"))
        ring.wait_for_postgres()
        values |= {"work_mem": "4MB", "pg_stat_statements.max": "5000"}
        assert {name: login(ring, ask=f"SHOW {name}") for name in values} == values
        assert_preloaded_libraries_work(connect(ring.postgres_url()))


def assert_preloaded_libraries_work(session):
    assert code_of(session, "CREATE ROLE ann PASSWORD 'short'") == "22023"
    session.cursor().execute(
        """SET auto_explain.log_min_duration = 0; SET auto_explain.log_analyze = on;
        SET auto_explain.log_level = notice;
        CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2); DELETE FROM t WHERE id = 2"""
    )
    assert "Index Scan using t_pkey" in session.notices[-1]
    assert "rows=1.00 loops=1" in session.notices[-1]
    assert code_of(session, "INSERT INTO t VALUES (1)") == "23505"


def test_a_node_tries_its_settings_at_its_start(tmp_path):
    settings = "max_connections=2"
    with pytest.raises(ConfigurationProblem, match=r"--postgres-settings: .*must be less than"):
        Installation(Config(postgres=free_port(), data=str(tmp_path), postgres_settings=settings), None)


def test_a_node_without_a_place_for_the_server_knows_it_at_its_start(tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path / "missing"))
    assert "TMPDIR" in Installation(Config(postgres=free_port(), data=str(tmp_path)), None).problem


@pytest.mark.soak
def test_a_replaced_password_returns_only_when_all_nodes_have_it():
    def serve_on(node, password: str = "") -> None:
        if password:
            assert node.stop() == 0
            node.extra_options = (f"--postgres-password={password}", *options_of_trial())
            node.start()
        else:
            answer(ouro_here("handover", str(node.number + 1), *home(ring), "--json"))
        ring.wait_for_postgres()

    with postgres_ring(nodes=2, login=True) as ring:
        first, second = ring.nodes
        assert "--postgres-password" not in attention(first)
        serve_on(second, "newer")
        assert "--postgres-password differs between the nodes: node 1 against node 2" in attention(first)
        serve_on(first)
        assert "authentication failed" in login(ring)
        assert login(ring, password="newer") == "scram-sha-256:postgres"
        assert "another value has replaced" in attention(first)
        serve_on(second, "ouro")
        assert login(ring) == "scram-sha-256:postgres"


def test_a_driver_may_send_the_parameters_of_the_url_as_settings(postgres_node):
    url = urlsplit(postgres_node.postgres_url())
    pairs = [("user", "postgres"), *parse_qsl(url.query), ("work_mem", "77kB")]
    start = "".join(f"{name}\0{value}\0" for name, value in pairs).encode() + b"\0"
    query = b"SELECT current_setting('work_mem') || '/' || current_setting('tcp_user_timeout')\0"
    with socket.create_connection((url.hostname, url.port)) as line, line.makefile("rb") as answers:
        line.sendall(struct.pack(">IHH", len(start) + 8, 3, 0) + start)
        line.sendall(b"Q" + struct.pack(">I", len(query) + 4) + query + b"X\0\0\0\4")
        assert b"77kB/0" in answers.read()
