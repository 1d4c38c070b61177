"""Captures the logs of simulated nodes, for the story and to detect bugs.

Nodes log through structlog, whose configuration is global. ``captured`` replaces it for one run and restores it
afterwards. A log line with an exception means that a node survived a bug, and it fails the run.
"""

from __future__ import annotations

from collections.abc import Iterator, MutableMapping
from contextlib import contextmanager
from typing import Any

import structlog

from ourodb.sim.world import World

_IGNORED = ("event", "exc_info", "level")


@contextmanager
def captured(world: World) -> Iterator[list[str]]:
    """Capture the logs within the block. Yields the list that collects the logged bugs."""
    bugs: list[str] = []

    def take(logger: object, method: str, event: MutableMapping[str, Any]) -> Any:
        if world.trace.lines is None and not event.get("exc_info"):
            raise structlog.DropEvent
        who = world.running.machine.name if world.running is not None else "world"
        fields = " ".join(f"{name}={value}" for name, value in event.items() if name not in _IGNORED)
        world.tell(who, f"{method}: {event.get('event')} {fields}".rstrip())
        if event.get("exc_info"):
            shown = structlog.processors.format_exc_info(logger, method, event)
            bugs.append(f"{who} has a bug: {event.get('event')} {fields}\n{shown.get('exception', '')}")
        raise structlog.DropEvent

    before = structlog.get_config()
    structlog.configure(
        processors=[take],
        wrapper_class=structlog.make_filtering_bound_logger("info"),
        logger_factory=structlog.ReturnLoggerFactory(),
        cache_logger_on_first_use=False,
    )
    try:
        yield bugs
    finally:
        structlog.configure(**before)
