"""A scan waits for its permit while its range moves. If this fails, it silently ends with a part of the rows."""

from __future__ import annotations

from tests.harness.read_path import Net
from tests.query.plan.selecting import NOW_S, Bench, int_bytes, options, read_of
from tests.storage.tables import PLAIN

from ourodb.base.ports import NodeId
from ourodb.cluster.topology.placement import Ring
from ourodb.cql.wire.codes import Consistency
from ourodb.replication.read_permits import Permit
from ourodb.replication.routes import KeyspaceRoutes
from ourodb.storage.records.mutation import MutationBuilder
from ourodb.storage.write.range_deletion import RangeDeletion

ROWS = 400


def test_it_goes_on_where_the_rows_are_now():
    bench, net = Bench(PLAIN), Net(PLAIN, 2, factor=2)
    here, there = net.nodes[NodeId(1)], net.nodes[NodeId(2)]
    for key in range(ROWS):
        builder = MutationBuilder(bench.rows.keys, bench.rows.keys.position([int_bytes(key)]), 1, NOW_S)
        builder.row([int_bytes(1)]).cell(PLAIN.columns["v"], int_bytes(1), 0)
        here.hold(builder.build())
        there.hold(builder.build())
    taken = [here.fetches.places.take()]
    while taken[-1].is_done:
        taken.append(here.fetches.places.take())
    plan = bench.plan("SELECT v FROM t")
    read = read_of(plan, [], options(5_000), lambda _: here.replicated(Consistency.ONE, 5))
    while read.step() is not None and not isinstance(read.waiting, Permit):
        net.settle()
    assert 0 < read.count < ROWS

    placement = Ring([there.member]).placement(net.keyspace.replication)
    routes = KeyspaceRoutes(net.keyspace, placement, here.peers, "dc0", lambda node: 0.0, epoch=1)
    here.routes = lambda: routes
    clearing = RangeDeletion(here.store)
    here.all_rows.clear(clearing, PLAIN, b"", None)
    clearing.carry_out()
    for permit in reversed(taken):
        here.fetches.places.give_back(permit)

    while read.step() is not None:
        net.settle()
        net.deliver_all()
    assert (read.count, read.paging_state) == (ROWS, None)
