"""``--postgres-servers``, and restarts of the servers.

If this fails, a node of a new cluster lacks its server, or a setting can't take effect.
"""

from __future__ import annotations

import pytest
from tests.backup.commands import answer, ouro_here
from tests.postgres.rings import shared_programs
from tests.postgres.tables.sessions import run
from tests.postgres.test_commands import free_ports

from ourodb.cli.ring_options import merged
from ourodb.config import load
from ourodb.errors import ConfigurationProblem


def test_the_option_implies_postgres_unless_a_port_is_given():
    variables = {"OURO_POSTGRES_SERVERS": "all"}
    assert load({}, variables).postgres == 5432
    assert load({"postgres": 6000}, variables).postgres == 6000
    assert load({"postgres": 0}, variables).chosen() == {}
    assert merged(["--postgres=6000", "--postgres-servers=all"], [], ["postgres"]) == ()
    with pytest.raises(ConfigurationProblem, match="all"):
        load({"postgres_servers": "3"}, {})


def test_a_request_for_one_server_gets_advice(tmp_path):
    (tmp_path / "ouro.toml").write_text('postgres-servers = "one"')
    with pytest.raises(ConfigurationProblem, match="first in"):
        load({}, {}, str(tmp_path / "ouro.toml"))
    for words in (["servers", "one"], ["up", "--postgres-servers=one"]):
        done = ouro_here(*words, f"--data={tmp_path / 'data'}")
        assert (done.returncode, "first in" in done.stderr) == (2, True), done.stderr


def test_all_serve_from_the_start_and_restart_in_turn(tmp_path, postgres_programs, connect):
    def ouro(command, *words):
        return ouro_here(command, f"--data={tmp_path}", "--json", *words)

    def numbers(*words):
        return {one["node"]: one["server"] for one in answer(ouro("servers", *words))["servers"]}

    def session(node):
        return connect(f"postgresql://postgres@127.0.0.{node}:{ports[-1].partition('=')[2]}")

    ports = free_ports("postgres-port")
    try:
        done = ouro(
            "up", "--nodes=2", "--postgres-servers=all", *ports, "--", f"--postgres-bin={shared_programs()}"
        )
        assert "load_balance_hosts=random" in answer(done)["postgres_url"]
        assert sorted(numbers().values()) == [1, 2], "no server has ended"
        first = session(1)
        run(first, "ALTER SYSTEM SET max_connections = 44")
        assert answer(ouro("handover", "2"))["node"] == 2
        assert run(session(2), "SHOW max_connections") == [("44",)] != run(first, "SHOW max_connections")
        before = numbers()
        assert min(numbers("--restart").values()) > max(before.values())
        assert run(session(1), "SHOW max_connections") == [("44",)]
        assert ouro("servers", "all", "--restart").returncode == 2
        assert sorted(numbers("all")) == [1, 2]
    finally:
        ouro("down")
