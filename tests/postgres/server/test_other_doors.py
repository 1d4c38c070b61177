"""PostgreSQL has a password, and CQL has none. If this fails, a stranger gets around that password."""

import os
import urllib.error
import urllib.request

import pytest
from cassandra import Unauthorized
from tests.postgres.rings import postgres_ring

from ourodb.errors import ConfigurationProblem
from ourodb.postgres.account import find_account, options_of_trial
from ourodb.testing.process import until
from ourodb.testing.ring import Ring

pytestmark = [pytest.mark.slow, pytest.mark.gate]
URL_OF = Ring.postgres_url


def status_of(node, path, body=None):
    request = urllib.request.Request(f"http://{node.admin}{path}", body, {"Content-Type": "application/json"})
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
            return response.status
    except urllib.error.HTTPError as error:
        error.close()
        return error.code


def test_a_stranger_gets_only_metrics_and_the_tables_of_cql(postgres_programs, monkeypatch):
    monkeypatch.setattr(Ring, "postgres_url", lambda *ring, **how: f"{URL_OF(*ring, **how)}&password=sesame")
    with postgres_ring("--postgres-password=sesame", *options_of_trial()) as ring:
        node = ring.nodes[0]
        assert {status_of(node, path) for path in ("/", "/status", "/tables", "/sessions", "/slow")} == {401}
        assert {status_of(node, path, b"{}") for path in ("/heal", "/remove", "/snapshot")} == {401}
        assert {status_of(node, path) for path in ("/metrics", "/ready")} == {200}

        before = node.status("/storage")["history_s"]
        with pytest.raises(Unauthorized, match="use ouro storage"):
            ring.session.execute('ALTER KEYSPACE "system-postgres" WITH history_seconds = 61')
        assert node.status("/storage")["history_s"] == before != 61

        ring.session.execute(
            "CREATE KEYSPACE own WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}"
        )
        assert status_of(node, "/changes?keyspace=own") == 200
        assert node.data.stat().st_mode & 0o777 == 0o700


def test_rules_that_demand_a_password_close_the_admin_port_too(postgres_programs, connect):
    with postgres_ring() as ring:
        session = connect(ring.postgres_url()).cursor()
        for rules, status in (
            ("host all all all trust # as before", 200),
            ("host all all all scram-sha-256", 401),
        ):
            assert status_of(ring.nodes[0], "/sessions") == 200
            session.execute(f"ALTER SYSTEM SET ourodb.hba = '{rules}'")
            session.execute("SELECT pg_reload_conf()")
            until(lambda status=status: status_of(ring.nodes[0], "/sessions") == status)


def test_root_names_the_user_of_a_server_with_passwords(monkeypatch):
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr("ourodb.postgres.account._is_mapped", lambda uid: True)
    with pytest.raises(ConfigurationProblem, match=r"useradd.*--postgres-user"):
        find_account("", has_password=True)
    assert find_account("nobody", has_password=True) == find_account("")
