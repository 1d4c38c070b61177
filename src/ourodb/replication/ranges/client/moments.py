"""Chooses the moment as of which a read of many partitions sees all of them.

A leader gives each change a time of its own, later than all before it in the range. The gateway asks the leaders of all
ranges that are read for their last time, and the latest of these is the moment. A leader answers once the intents in
the partitions to be read are resolved. So the read misses nothing that was acknowledged before it began. Then each
range is read as of the moment, once its leader has made sure that nothing earlier can still take place
(``RangeReplica.reach``). No clock has to be right for that.

Without all of these leaders there is no such moment. One that all of this node's replicas have reached won't do: of a
busy range this node has shown later changes than a quiet one has reached. If all lies in one range, its replica has a
moment to offer at ONE: that of the last entry in its rows.

Such reads are serializable. A transaction that only reads is strictly serializable.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from ourodb.errors import RequestError, Unavailable
from ourodb.replication.peers import RequestClass
from ourodb.replication.ranges.client.follower_reads import may_stand_in
from ourodb.replication.ranges.client.read_requests import OnMoment, ask_last_change
from ourodb.replication.ranges.client.reads import AT_ONE
from ourodb.replication.ranges.client.requests import RangeClient
from ourodb.replication.ranges.read_messages import Span
from ourodb.replication.ranges.routes import RangeRoute


def choose_moment(
    client: RangeClient, routes: Mapping[RangeRoute, Sequence[Span]], level: int, done: OnMoment
) -> None:
    """Tell ``done`` the moment, in microseconds, for a read of these spans of these ranges; or why there is none."""
    alone = next(iter(routes)).range if len(routes) == 1 and level in AT_ONE else None

    def told(result: int | RequestError) -> None:
        if not isinstance(result, int) and alone is not None and may_stand_in(client, alone):
            result = client.range_store.replicas[alone.id].applied_us or result
        if isinstance(result, Unavailable):
            text = (
                "Rows of several partitions are read as of one moment, for which the leaders of all of them are"
                " needed, and one can't be reached. Single partitions can still be read at ONE"
            )
            result = Unavailable(level, result.required, result.alive, text)
        done(result)

    try:
        for route in routes:
            route.check(level, write=False)
    except RequestError as error:
        told(error)
        return
    # An election takes a second or two. A read that this node's replica may answer doesn't wait so long.
    ask_last_change(client, routes, level, RequestClass.READ if alone is None else RequestClass.PAXOS, told)
