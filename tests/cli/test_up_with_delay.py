"""``ouro up --delay-ms``: data centres of one machine are far from each other."""

from __future__ import annotations

import time
from types import SimpleNamespace

import pytest
from tests.cli import free_ports, ouro, said
from tests.cli.test_up import OPTIONS, ports
from tests.harness.ring import connect_to

from ourodb.server.net.distance import Distance


def test_only_other_data_centres_are_delayed_and_keep_their_order():
    timers, delivered = [], []
    loop = SimpleNamespace(call_later=lambda *timer: timers.append(timer))
    members = {name: SimpleNamespace(data_center=name) for name in ("near", "far")}
    config, view = SimpleNamespace(dc="near", delay_ms=150), SimpleNamespace(member_of_host=members.get)
    distance = Distance(
        loop, SimpleNamespace(config=config, view=view), lambda _, some: delivered.extend(some)
    )
    for number, sender in enumerate(["far", "near", "far", "stranger"]):
        distance.on_messages(SimpleNamespace(peer=SimpleNamespace(host_id=sender)), [number])
    assert (delivered, [seconds for seconds, _ in timers]) == ([1, 3], [0.075, 0.075])
    for _, fire in reversed(timers):
        fire()
    assert delivered == [1, 3, 0, 2]


@pytest.mark.slow
def test_a_row_of_another_data_centre_takes_a_round_trip(tmp_path):
    numbers = free_ports()
    assert "--dcs 2" in ouro("up", "--delay-ms=80", cwd=tmp_path).stderr
    try:
        text = said(
            ouro("up", "--nodes=2", "--dcs=2", "--delay-ms=80", *ports(numbers), *OPTIONS, cwd=tmp_path)
        )
        assert "80 ms between data centres" in text
        assert "runs with --delay-ms 80" in ouro("up", "--delay-ms=0", cwd=tmp_path).stderr
        session = connect_to(SimpleNamespace(host="127.0.0.1"), port=numbers[0])
        with session.cluster:
            copies = {"class": "NetworkTopologyStrategy", "datacenter2": 1}
            session.execute(f"CREATE KEYSPACE far WITH replication = {copies} AND consistency = 'global'")
            session.execute("CREATE TABLE far.t (id int PRIMARY KEY)")
            for number in range(3):
                began = time.monotonic()
                session.execute(f"INSERT INTO far.t (id) VALUES ({number})")
                assert time.monotonic() - began > 0.07
    finally:
        ouro("down", "--kill", cwd=tmp_path)
