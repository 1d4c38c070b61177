"""The commands and fixtures that start PostgreSQL, with passwords and TLS.

If this fails, a newcomer gets no URL that psql takes, or a secured server lets strangers in.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
from contextlib import closing
from pathlib import Path

import pytest
from tests.harness.nodes import free_port
from tests.postgres.rings import postgres_ring, shared_programs

from ourodb.base.children import child_command
from ourodb.base.trust import Trust
from ourodb.client.credentials import CA
from ourodb.client.local.authority import NODE, make_authority
from ourodb.config import Config
from ourodb.postgres.account import find_account
from ourodb.postgres.installation import Installation
from ourodb.testing.places import free_network, free_postgres_port
from ourodb.testing.process import RingError, start_node, until
from ourodb.testing.psql import run_psql
from ourodb.testing.ring import Ring

pytestmark = pytest.mark.usefixtures("postgres_programs")

URL = re.compile(r"postgresql://[^\s']+")


def ouro(*arguments: object, code: int = 0) -> str:
    done = subprocess.run(child_command(arguments), capture_output=True, text=True, check=False)
    assert done.returncode == code, done.stderr
    return done.stderr if code else done.stdout


def free_ports(*options: str) -> list[str]:
    return [f"--{option}={free_port()}" for option in ("cql-port", "peer-port", "admin-port", *options)]


def test_install_postgres_keeps_the_programs_and_has_the_extension(postgres_programs: Path) -> None:
    installed = json.loads(ouro("install-postgres", "--json"))
    assert installed["programs"] == str(postgres_programs)
    assert b"_PG_init" in Path(installed["extension"]).read_bytes()


def test_install_postgres_builds_for_the_programs_that_a_node_is_given(tmp_path: Path) -> None:
    own = f"--postgres-bin={shared_programs()}"
    assert json.loads(ouro("install-postgres", own, "--json"))["programs"] == str(shared_programs())
    assert "no program 'postgres'" in ouro("install-postgres", f"--postgres-bin={tmp_path}", code=1)
    assert "without --postgres-bin" in ouro("install-postgres", own, "--with=postgis", code=2)


def test_up_prints_a_url_that_psql_takes(tmp_path: Path, postgres_programs: Path) -> None:
    data = f"--data={tmp_path}"
    try:
        settings = "--postgres-settings=max_connections=33"
        (url,) = URL.findall(ouro("up", "--postgres", data, *free_ports("postgres-port"), "--", settings))
        assert url.count("127.0.0.") == 3
        assert run_psql(postgres_programs, url, ["SHOW max_connections"]) == "33"
        assert URL.findall(ouro("status", data)) == [url]
        assert json.loads(ouro("up", data, "--json"))["postgres_url"] == url
        assert "stop it first" in ouro("up", data, f"--postgres-port={free_port()}", code=2)
    finally:
        ouro("down", data)


def test_the_cores_of_a_machine_have_one_server(tmp_path: Path, postgres_programs: Path) -> None:
    address, (cql, peer, admin) = free_network(1)
    port, log = free_postgres_port([address]), tmp_path / "log"
    places = [
        "--founder=on",
        f"--listen={address}",
        f"--cql-port={cql}",
        f"--peer-port={peer}",
        f"--admin-port={admin}",
    ]
    environment = os.environ | {"OURO_POSTGRES": str(port)}
    process = start_node(["serve", "--cores=2", f"--data={tmp_path}/data", *places], log, environment)
    try:
        until(lambda: process.poll() is not None or URL.search(log.read_text()), log.read_text)
        url = f"postgresql://postgres@{address}:{port}/postgres?connect_timeout=3"
        assert url in log.read_text().partition(" ready: 2 cores")[2], log.read_text()
        assert run_psql(postgres_programs, url, ["SELECT 1"]) == "1"
        assert not (tmp_path / "data").stat().st_mode & 0o007
    finally:
        process.terminate()
        assert process.wait() == 0


def test_postgresql_judges_the_settings_before_the_node_starts(tmp_path: Path) -> None:
    data = tmp_path / "data"
    said = ouro(
        "serve", f"--data={data}", *free_ports("postgres"), "--postgres-settings=work_mem=much", code=2
    )
    assert said.startswith('ouro serve: --postgres-settings: invalid value for parameter "work_mem"')
    assert not data.exists()


def test_a_node_that_shares_its_user_warns(tmp_path: Path) -> None:
    def shared(**options: str) -> Installation:
        installation = Installation(Config(postgres=free_port(), data=str(tmp_path), **options), None)
        installation.account = installation.account._replace(uid=os.geteuid())
        return installation

    assert "every user of this machine can run programs" in shared().warning()
    assert not shared(postgres_password="p", postgres_user=find_account("").name).warning()


@pytest.mark.gate
def test_passwords_and_tls() -> None:
    with postgres_ring(login=True, tls=True) as ring:
        (node,), url = ring.nodes, ring.postgres_url()

        def login(who: str) -> str:
            return ring.psql("SELECT system_user", url=url.replace("postgres:ouro", who))

        def restart(*options: str) -> None:
            assert node.stop() == 0
            node.extra_options = options
            node.start()
            until(lambda: node.postgres_pid, node.last_words)

        assert login("postgres:ouro") == "scram-sha-256:postgres"
        with pytest.raises(RingError, match="no password supplied"):
            login("postgres")
        with pytest.raises(RingError, match="no encryption"):
            ring.psql("SELECT 1", url=url.replace("verify-full", "disable"))
        assert node.status()["postgres"]["url"].endswith("&sslmode=require")

        # The URL trusts only the new authority.
        for name in (CA, NODE):
            (ring.folder / name).unlink()
        make_authority(ring.folder, ring.contact_points)
        until(lambda: "reloading configuration" in node.log)
        ring.psql("CREATE USER ann PASSWORD 'hers'", "ALTER ROLE postgres PASSWORD 'altered'")

        restart()
        assert login("ann:hers") == "scram-sha-256:ann"
        assert login("postgres:altered")
        with pytest.raises(RingError, match="password authentication failed"):
            login("postgres:ouro")

        restart("--postgres-password=it's né\\w")
        assert login("postgres:it's%20n%C3%A9%5Cw")
        assert "PASSWORD" not in node.log


def test_clients_need_a_certificate_where_the_node_asks_for_one() -> None:
    with closing(Ring(1, postgres=True, tls=True, options=["--tls-clients=certificate"])) as ring:
        ring.operator.named = Trust(cert=str(ring.folder / NODE))
        ring.start()
        assert ring.psql("SELECT client_dn IS NOT NULL FROM pg_stat_ssl WHERE pid = pg_backend_pid()") == "t"
        with pytest.raises(RingError, match="requires a valid client certificate"):
            ring.psql("SELECT 1", url=f"{ring.postgres_url()}&sslcertmode=disable")


@pytest.mark.parametrize("turn", [1, 2])
def test_each_test_gets_a_fresh_database(ouro_postgres, ouro_postgres_url: str, connect, turn: int) -> None:
    cursor = connect(ouro_postgres_url).cursor()
    cursor.execute("CREATE TABLE t AS SELECT %s AS turn; TABLE t", [turn])
    assert cursor.fetchall() == [(turn,)]
    assert ouro_postgres.psql("SELECT count(*) FROM pg_database WHERE datname LIKE 'test%'") == "1"
