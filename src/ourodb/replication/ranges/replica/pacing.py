"""Spreads work over time that would otherwise wake all of a node's idle ranges at once.

An awake range exchanges heartbeats for a second or two before it rests again. When a node stops or returns, those of
thousands of ranges would fill each loop pass, delay each other, and so cause elections that keep them awake.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from itertools import islice

from ourodb.base import limits
from ourodb.base.alarm import Alarm
from ourodb.base.ports import Scheduler
from ourodb.replication.ranges.replica.replica import RangeReplica


class PacedReplicas:
    """A queue of replicas that wait for the same action.

    Attributes:
        waiting: their ranges, in order.
    """

    def __init__(
        self,
        replicas: Mapping[int, RangeReplica],
        scheduler: Scheduler,
        action: Callable[[RangeReplica], None],
    ) -> None:
        self.waiting: dict[int, None] = {}
        self._replicas = replicas
        self._action = action
        self._alarm = Alarm(scheduler, limits.PACED_REPLICAS_MS, self._take_turn)

    def defer(self, replica: RangeReplica) -> bool:
        """Queue an idle leader, if the node has many replicas. False: the caller should act at once."""
        if len(self._replicas) <= limits.UNPACED_REPLICAS_MAX:
            return False
        if not replica.leads or replica.rests_at is None or replica.has_lock_holders:
            return False
        self.waiting[replica.range.id] = None
        self._alarm.arm()
        return True

    def _take_turn(self) -> None:
        for number in list(islice(self.waiting, limits.PACED_REPLICAS_AT_ONCE)):
            del self.waiting[number]
            if number in self._replicas:
                self._action(self._replicas[number])
        if self.waiting:
            self._alarm.arm()
