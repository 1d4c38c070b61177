"""Reports the cluster's time, and follows a step of the clocks on an operator's word (``ranges.clock_watch``)."""

from __future__ import annotations

from typing import Any, Final

from ourodb.base.ports import MICROS
from ourodb.base.timeline import moment_text
from ourodb.errors import InvalidRequest
from ourodb.node.member import Member
from ourodb.server.admin import bodies
from ourodb.server.admin.answers import OnAnswer, carry_out
from ourodb.server.admin.backups import rounded_duration

STEP_REMEDY: Final = (
    "If the clocks are wrong, set them right. If they are right now, run `ouro clock --accept`."
)

LEAD_REMEDY: Final = (
    "If the clocks are behind, set them right. Otherwise this needs nothing; see `ouro clock`."
)


def clock_report(node: Member) -> dict[str, Any]:
    """Return the cluster's time, how far the clocks and the timestamps are from it, and the times that are refused."""
    now_us, watch = node.ports.clock.wall_us(), node.clock_watch
    steps = watch.timeline().steps
    lines = [f"the cluster's time is {moment_text(now_us)}", *warnings_of_step(node), *warnings_of_lead(node)]
    return {
        "time_us": now_us,
        "step_s": node.foundation.time.step_us / MICROS,
        "timestamps_ahead_s": watch.lead_us / MICROS,
        "refused": [
            {"since_us": max(one.since_us, 0), "until_us": one.until_us if one.is_resolved else None}
            for one in steps
        ],
        "text": "\n".join([*lines, *(f"recovery refuses {one.times}" for one in steps)]),
    }


def warnings_of_step(node: Member) -> list[str]:
    time, wait_us = node.foundation.time, node.clock_watch.wait_us
    if not time.step_us:
        return []
    text = (
        f"the clocks have stepped {'forward' if time.step_us > 0 else 'back'} by {_length(abs(time.step_us))}"
    )
    if wait_us is None:
        return [f"{text}; the cluster keeps its own time"]
    return [
        f"{text}; the cluster keeps its own time, and follows in {_length(max(wait_us - time.held_us, 0))}"
    ]


def warnings_of_lead(node: Member) -> list[str]:
    lead_us = node.clock_watch.lead_us
    if not lead_us:
        return []
    text = f"the commit timestamps are {_length(lead_us)} ahead of the clocks"
    if not node.clock_watch.has_unrecorded_lead:
        return [f"{text}, and run at half speed for {_length(2 * lead_us)}"]
    return [f"{text}, so recovery to a time is refused"]


def accept_step(node: Member, asked: bodies.Clock, done: OnAnswer) -> None:
    """Make the cluster's time follow the clocks now."""
    if not asked.accept:
        raise InvalidRequest('"accept" must be true')
    if node.foundation.time.step_us:
        carry_out(node, node.clock_watch.following(), done, lambda _: done(clock_report(node)))
    else:
        done(clock_report(node))


def _length(span_us: int) -> str:
    return rounded_duration((span_us + MICROS // 2) // MICROS)
