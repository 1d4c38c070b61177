"""The history and the copies of PostgreSQL's data. If these fail, an operator believes in copies that don't exist."""

from __future__ import annotations

import pytest
import typer
from tests.harness.seated import Seated, key
from tests.harness.virtual_ring import Ring

from ourodb.cli import storage as command
from ourodb.errors import InvalidRequest
from ourodb.server.admin.bodies import Storage
from ourodb.server.admin.storage import set_storage, storage_report

pytestmark = pytest.mark.slow


def change(ring, **asked):
    answers = []
    ring.soon(0, lambda: set_storage(ring.node(0), Storage(**asked), answers.append))
    ring.until(lambda: answers)
    return answers[0]


def holders(ring, prefix):
    return sum(bool(ring.stored(index, prefix)) for index in range(len(ring.machines)))


def settle(ring):
    ring.until(lambda: not storage_report(ring.node(0))["pending"])


def test_the_copies_are_pending_until_the_rows_are_there():
    ring = Seated(5, splits=[key(5)])
    client = ring.connect()
    client.commit({key(1): b"one", key(9): b"nine"})
    settle(ring)
    report = change(ring, copies=5)
    assert (report["copies"], report["pending"], report["ranges"]) == (5, 2, 2)
    settle(ring)
    assert holders(ring, key(1)) == holders(ring, key(9)) == 5
    center = ring.node(0).view.members[ring.id(0)].data_center
    assert change(ring, copies={center: 1}, history_s=7200)["data_centers"] == {center: 1}
    settle(ring)
    assert [len(ring.range_of(key(n)).nodes) for n in (1, 9)] == [1, 1]
    assert change(ring, copies=3)["data_centers"] == {center: 3}
    assert storage_report(ring.node(4))["history_s"] == 7200
    assert client.get(key(1), key(9)) == [b"one", b"nine"]


def test_a_node_that_is_down_is_named():
    ring = Seated(4)
    ring.kill(next(index for index in range(1, 4) if ring.id(index) not in ring.range_of(key(1)).nodes))
    ring.until(lambda: storage_report(ring.node(0))["down"])
    change(ring, copies=4)
    ring.run_for(20)
    report = storage_report(ring.node(0))
    assert report["moving"] == 0
    assert command._lines(report)[1].endswith(
        f"1 of 1 ranges are still to get them; node {report['down'][0]} is down"
    )


def test_what_would_give_false_safety_is_refused():
    ring = Seated(3)
    for asked, cause in (
        ({}, "is required"),
        ({"copies": 0}, "at least one copy"),
        ({"copies": 5}, "5 copies need 5 machines, and the cluster has 3"),
        ({"copies": {}}, "names no data centre"),
        ({"copies": {"moon": 3}}, "no data centre moon"),
        ({"history_s": 59}, "between 1m and 30d"),
        ({"history_s": 31 * 86_400, "copies": 1}, "between 1m and 30d"),
    ):
        with pytest.raises(InvalidRequest, match=cause):
            set_storage(ring.node(0), Storage(**asked), pytest.fail)
    assert storage_report(ring.node(0))["copies"] == 3
    with pytest.raises(InvalidRequest, match="no PostgreSQL yet"):
        storage_report(Ring(1).node(0))


def test_copies_as_operators_write_them():
    assert command._copies(" 5") == 5
    assert command._copies("eu=3, us east:2") == {"eu": 3, "us east": 2}
    for text in ("", "three", "-1", "eu=3,", "eu=3,eu=2", "3,5"):
        with pytest.raises(typer.BadParameter, match="eu=3,us=2"):
            command._copies(text)
