"""Who may ask what of the admin port: every route, with everybody who might try.

If this fails, somebody who only watches or operates the ring reads its rows, or gives himself all rights.
"""

from __future__ import annotations

import asyncio
import http.client
import json
import time
from collections.abc import Iterator, Mapping
from pathlib import Path

import pytest
from tests.cql.auth.conftest import SUPERUSER
from tests.cql.auth.logins import asked, basic, logged_in
from tests.harness.nodes import NodeProcess

from ourodb.base.secret import proof, read_secret
from ourodb.config import Config
from ourodb.server.daemon import Daemon

pytestmark = pytest.mark.slow

LOOKS = ["prometheus", "reader", "superuser", "secret"]
READS = ["reader", "superuser", "secret"]
OPERATES = ["operator", "restorer", "superuser", "secret"]
RESTORES = ["restorer", "superuser", "secret"]
RULES = ["superuser", "secret"]
ALL = ["nobody", "guest", "prometheus", "reader", "operator", "restorer", "superuser", "secret"]

ROUTES: Mapping[str, list[str]] = {
    "GET /ready": ALL,
    "GET /": LOOKS,
    "GET /page.css": LOOKS,
    "GET /page.js": LOOKS,
    "GET /metrics": LOOKS,
    "GET /status": LOOKS,
    "POST /status": LOOKS,
    "GET /ring": LOOKS,
    "POST /ring": LOOKS,
    "GET /ranges": LOOKS,
    "POST /ranges": LOOKS,
    "GET /tables": LOOKS,
    "POST /tables": LOOKS,
    "GET /old-tables": LOOKS,
    "GET /uncompiled": LOOKS,
    "GET /overview": LOOKS,
    "POST /overview": LOOKS,
    "GET /gossip": LOOKS,
    "GET /metadata": LOOKS,
    "GET /moves": LOOKS,
    "GET /clock": LOOKS,
    "GET /upgrade": LOOKS,
    "GET /stopping": LOOKS,
    "GET /heal": LOOKS,
    "GET /servers": LOOKS,
    "GET /promote": LOOKS,
    "GET /storage": LOOKS,
    "GET /operations": LOOKS,
    "GET /repair": LOOKS,
    "GET /snapshots": LOOKS,
    "GET /slow": READS,
    "GET /sessions": READS,
    "GET /changes": ALL[1:],
    "POST /handover": OPERATES,
    "POST /servers": OPERATES,
    "POST /lead": OPERATES,
    "POST /move": OPERATES,
    "POST /split": OPERATES,
    "POST /merge": OPERATES,
    "POST /metadata/recover": OPERATES,
    "POST /decommission": OPERATES,
    "POST /remove": OPERATES,
    "POST /cancel": OPERATES,
    "POST /clock": OPERATES,
    "POST /upgrade": OPERATES,
    "POST /heal": OPERATES,
    "POST /rebalance": OPERATES,
    "POST /views/verify": OPERATES,
    "POST /repair": OPERATES,
    "POST /snapshot": OPERATES,
    "POST /snapshots/delete": OPERATES,
    "POST /faults": OPERATES,
    "POST /restore/keyspace": RESTORES,
    "POST /restore/rows": RESTORES,
    "POST /user": RULES,
    "POST /storage": RULES,
    "GET /hot-rows": RULES,
    "GET /range-keys": RULES,
    "POST /backup/begin": RULES,
    "POST /backup/cut": RULES,
    "POST /backup/job": RULES,
    "POST /backup/current": RULES,
    "POST /backup/end": RULES,
    "POST /backup/schedule": RULES,
    "POST /backup/alive": RULES,
    "POST /backup/probe": RULES,
    "POST /backup/lineage": RULES,
    "GET /backup/file": RULES,
    "POST /promote": RULES,
    "POST /restore/begin": RULES,
    "POST /restore/state": RULES,
    "POST /restore/work": RULES,
    "POST /restore/piece": RULES,
    "POST /restore/file": RULES,
    "POST /restore/cancel": RULES,
    "POST /restore/seen": RULES,
    "POST /restore/access": RULES,
}
"""The callers that each route of ``server.admin.routes`` admits."""

GRANTS = {
    "guest": [],
    "prometheus": ["SELECT ON ALL MBEANS"],
    "reader": ["SELECT ON ALL MBEANS", "SELECT ON ALL KEYSPACES"],
    "operator": ["EXECUTE ON ALL MBEANS"],
    "restorer": ["EXECUTE ON ALL MBEANS", "CREATE ON ALL KEYSPACES", "MODIFY ON ALL KEYSPACES"],
}


@pytest.fixture(scope="module")
def callers(asking: NodeProcess) -> Iterator[dict[str, str]]:
    """What each says of himself."""
    with logged_in(asking, *SUPERUSER) as session:
        for name, rights in GRANTS.items():
            session.execute(f"CREATE ROLE {name} WITH PASSWORD = 'pw' AND LOGIN = true")
            for right in rights:
                session.execute(f"GRANT {right} TO {name}")
        secret = read_secret(asking.data / "secret")
        yield {
            "nobody": "",
            **{name: basic(name, "pw") for name in GRANTS},
            "superuser": basic(*SUPERUSER),
            "secret": f"Bearer {proof(secret, asking.admin_port, time.time())}",
        }


def test_every_route_is_in_the_table(tmp_path: Path) -> None:
    async def routes() -> set[str]:
        config = Config(data=str(tmp_path), cql_port=0, admin_port=0, peer_port=0, faults="on")
        daemon = Daemon(config, asyncio.get_running_loop())
        try:
            await daemon.start()
        finally:
            await daemon.stop()
        return {f"{method} {route.path}" for route in daemon.routes for method in route.methods.split()}

    assert asyncio.run(routes()) == set(ROUTES)


@pytest.mark.parametrize("source", ["127.0.0.1", "127.0.0.77"])
def test_who_may_do_what(asking: NodeProcess, callers: Mapping[str, str], source: str) -> None:
    """What is sent along is no body of any route, so that nothing is done."""
    found = {}
    for route in ROUTES:
        method, path = route.split()
        answers = {name: status(asking, source, method, path, said) for name, said in callers.items()}
        found[route] = [name for name, answer in answers.items() if answer not in (401, 403)]
        assert answers["nobody"] in (200, 401)
    assert found == ROUTES


def status(node: NodeProcess, source: str, method: str, path: str, said: str) -> int:
    """What a request from this address is answered."""
    connection = http.client.HTTPConnection(
        node.host, node.admin_port, timeout=60, source_address=(source, 0)
    )
    try:
        headers = {"Authorization": said} if said else {}
        connection.request(method, path, "[]" if method == "POST" else None, headers)
        reply = connection.getresponse()
        reply.read()
        return reply.status
    finally:
        connection.close()


def test_operating_is_not_ruling(asking: NodeProcess, callers: Mapping[str, str]) -> None:
    """Who may only operate the ring gives himself no superuser, and the audit says who tried, and whose password."""
    body = {"name": "cassandra", "password": "stolen"}
    code, answer = asked(asking, "/user", body, Authorization=callers["operator"])
    assert (code, "is no superuser" in str(answer)) == (403, True)
    with logged_in(asking, *SUPERUSER) as session:
        made = {"name": "ann", "password": "stolen"}
        assert asked(asking, "/user", made, Authorization=callers["superuser"])[0] == 200
        assert session.execute("SELECT is_superuser FROM system_auth.roles WHERE role = 'ann'").one()[0]
    text = (asking.data / "audit.log").read_text()
    assert "stolen" not in text
    deeds = [entry for line in text.splitlines() if (entry := json.loads(line)).get("what") == "POST /user"]
    assert any(each["user"] == "operator" and "no superuser" in each.get("error", "") for each in deeds)
    assert deeds[-1]["user"] == "cassandra"
    assert deeds[-1]["asked"] == {"name": "ann", "password": "***"}


@pytest.mark.parametrize("auth", ["off", "optional"])
def test_nobody_is_made_superuser_before_logins_are_asked_for(tmp_path: Path, auth: str) -> None:
    """He would be there, with a password of his choice, on the day when the ring begins to ask."""
    node = NodeProcess(tmp_path / "data", f"--auth={auth}").start()
    try:
        body = {"name": "eve", "password": "x"}
        assert asked(node, "/user", body)[0] == 401
        assert asked(node, "/rebalance", {})[0] == 200
        said = f"Bearer {proof(read_secret(node.data / 'secret'), node.admin_port, time.time())}"
        assert asked(node, "/user", body, Authorization=said)[0] == 200
    finally:
        node.stop()
