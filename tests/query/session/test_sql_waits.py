"""Statements that wait for a slow SQL engine. If this fails, one client's statements fill the node's memory."""

from __future__ import annotations

import gc

import pytest
from tests.harness.keyspaces import keyspace_cql
from tests.harness.virtual_ring import Ring

from ourodb.base import limits
from ourodb.errors import InvalidRequest
from ourodb.query.session.sql import SqlStatements

pytestmark = pytest.mark.slow

JOIN = "SELECT a.v FROM ks.t a JOIN ks.t b ON a.v = b.id"


class SilentEngine:
    def __init__(self):
        self.waiting = []

    def ask(self, number, question, done):
        self.waiting.append(done)

    def fail_all(self):
        while self.waiting:
            self.waiting.pop()(InvalidRequest("the engine has ended"))


@pytest.fixture
def engine():
    return SilentEngine()


@pytest.fixture
def ring(engine, monkeypatch):
    create = SqlStatements.__init__

    def with_engine(self, *arguments):
        create(self, *arguments)
        self._engine = engine

    monkeypatch.setattr(SqlStatements, "__init__", with_engine)
    made = Ring(1)
    made.done(0, keyspace_cql("ks", 1))
    made.done(0, "CREATE TABLE ks.t (id int PRIMARY KEY, v int)")
    return made


def test_a_client_has_fewer_of_them_in_flight(ring, engine):
    most = limits.REQUESTS_IN_FLIGHT_MAX // limits.SQL_WEIGHT + 1
    for _ in range(most + 50):
        ring.ask(0, JOIN)
    ring.world.run_until(lambda: len(engine.waiting) > most, 1)
    assert len(engine.waiting) == most


def test_they_are_freed_without_the_collector(ring, engine):
    def garbage_of(count):
        gc.collect()
        asked = [ring.ask(0, JOIN) for _ in range(count)]
        assert ring.world.run_until(lambda: len(engine.waiting) == count, 1)
        engine.fail_all()
        assert ring.world.run_until(lambda: all(one.is_kept for one in asked), 1)
        ring.world.run_until(lambda: False, 2)
        return gc.collect()

    gc.disable()
    try:
        garbage_of(1)
        assert garbage_of(100) < 100
    finally:
        gc.enable()
