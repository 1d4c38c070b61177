"""Knobs: the limits that a seed may make small.

A run has few and small rows. With production's limits each read fits one chunk, each backlog one batch and each task
one time slice, so the code that continues after a limit never runs. A seed therefore sets some limits to two or three.

A knob is declared in ``limits`` as ``int``, because mypyc copies the value of a ``Final`` into compiled code. Code
reads it as ``limits.NAME``. That is a lookup, so a limit that each request of a bundle meets is no knob. A default
argument or a constant that derives from a knob keeps production's value, compiled or not.

Source: FoundationDB's knobs under ``BUGGIFY``.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from contextlib import contextmanager
from typing import Final

from ourodb.base import limits
from ourodb.sim.chance import Chance

Settings = tuple[tuple[str, int], ...]
"""(name, value) of the knobs that a run sets."""

FEW: Final = (2, 3)

OF_SEAT: Final[dict[str, tuple[int, ...]]] = {
    "GATEWAY_GET_KEYS_MAX": FEW,
    "GATEWAY_SCAN_KEYS_MAX": (3, 20),
    "GATEWAY_ANSWER_BYTES_MAX": (32, 256),
    "GATEWAY_SINGLE_GETS": (1,),
    "PAST_STEPS_MAX": (1, 2),
    "CLEARED_SPACES_MAX": FEW,
    "CLEARED_SINGLY_KEYS_MAX": FEW,
    "OPEN_PIECE_KEYS_MAX": (1, 2),
    "DECIDING_PIECES_MAX": (1, 2),
    "ROW_LOCKS_FREED_PER_TICK_MAX": FEW,
    "COMPRESSED_PIECE_BYTES_MIN": (1, 64),
    "APPLIED_PIECES_BYTES_MAX": (1, 256),
    "UNREAD_PIECE_KEYS_MIN": (1, 2),
    "GROUP_KEYS": (1, 2),
    "UNSAVED_INTENTS_MAX": (0, 3),
    "DEAD_SPAN_KEYS": (1, 2),
    "DEAD_SPAN_KEYS_MAX": (4, 16),
    "DEAD_KEYS_PER_ROW": (0, 1),
    "DEAD_DELETIONS_MAX": (1, 3),
    "DEAD_PROBE_KEYS_MAX": (3, 9),
    "DEAD_SPANS_TIDY_MS": (100, 500),
    "DEAD_SPANS_BYTES_MAX": (6_000, 30_000),
    "LOCK_COPY_PART_BYTES": (128, 512),
    "ENTRY_BLOCKS_MAX": (1, 2),
    "SKIPPED_LOCKS_MAX": (1, 2),
    "UNRESOLVED_TRANSACTIONS_MAX": (0,),
    "MERGED_BLOCKS_MAX": (0, 1),
    "REWRITTEN_BLOCK_BYTES_MAX": (1, 256),
    "SEARCHED_BLOCK_BYTES_MAX": (1, 256),
    "INVALIDATION_BYTES_MAX": (16, 64),
    "INVALIDATION_SPANS_MAX": (1, 2),
    "INVALIDATION_BOUND_BYTES": (9, 12),
    "INVALIDATION_BYTES_PER_SECOND_MAX": (200, 4_000),
    "INVALIDATION_LOG_BYTES_MAX": (300, 8_000),
    "CATALOG_ENTRY_SECONDS": (2, 5),
    "NUMBERS_RESERVED_MIN": (1, 2),
    "COUNTERS_MAX": (1,),
    "HEARTBEAT_NODES_MIN": (1, 2),
    "FORGET_RANGES_MIN": (1, 2),
    "TIMESTAMP_PROXY_SERVERS_MIN": (2,),
}
"""The knobs that only open transactions meet."""

KNOBS: Final[dict[str, tuple[int, ...]]] = {
    "CHUNK_ROWS_MAX": FEW,
    "CHUNK_KEYS_PER_PASS": (3, 8),
    "CHUNK_SLICES_MAX": FEW,
    "RANGES_AT_ONCE_MAX": FEW,
    "PAGE_BYTES_MAX": (32, 256),
    "ROWS_PER_STEP": FEW,
    "SLICE_UNITS_MAX": FEW,
    "HINT_BATCH_MUTATIONS_MAX": FEW,
    "HINTS_DROPPED_AT_ONCE_MAX": FEW,
    "BATCH_REPLAYS_AT_ONCE_MAX": FEW,
    "STREAM_CHUNK_ROWS_MAX": FEW,
    "REFILL_PAST_KEYS_MAX": (40, 100),
    "STREAM_STATES_MAX": FEW,
    "COMPARED_ROWS_MAX": FEW,
    "COMPARED_PARTS_MAX": FEW,
    "PURGE_ENTRIES_AT_ONCE": FEW,
    "SCRUB_KEYS_MAX": FEW,
    "METADATA_PULL_ENTRIES_MAX": FEW,
    "FEED_CHUNK_ROWS_MAX": FEW,
    "CHANGES_PER_ANSWER_MAX": FEW,
    "RAFT_WINDOW_BYTES_MAX": (64, 512),
    "CHAIN_RANGES_MAX": (1, 2),
    **OF_SEAT,
}
"""The values that a seed draws from, by the limit's name."""

LOCAL: Final = (
    "ROWS_PER_STEP",
    "SLICE_UNITS_MAX",
    "HINTS_DROPPED_AT_ONCE_MAX",
    "PURGE_ENTRIES_AT_ONCE",
    "SCRUB_KEYS_MAX",
    "CHAIN_RANGES_MAX",
)
"""The knobs that add no round trips to a request. With the others, scans between data centres would time out."""

OUTGROWN: Final[Settings] = tuple(
    (name, getattr(limits, name))
    for name in (
        "CHUNK_ROWS_MAX",
        "CHUNK_KEYS_PER_PASS",
        "PAGE_BYTES_MAX",
        "HINT_BATCH_MUTATIONS_MAX",
        "STREAM_CHUNK_ROWS_MAX",
        "REFILL_PAST_KEYS_MAX",
        "COMPARED_ROWS_MAX",
    )
)
"""Production's values of the knobs with which large tables can't be read or copied in time."""

OPERATIONS_MAX: Final = 2_000
"""A run has outgrown those after this many operations."""


def draw_limits(chance: Chance, among: Collection[str], needed: Collection[str]) -> Settings:
    """Draw about half of some knobs, since one small limit can hide another. One seed in four draws none.

    Args:
        needed: knobs that are set in any case.
    """
    if chance.child("none").one_in(4):
        among = ()
    streams = {name: chance.child(name) for name in KNOBS}
    return tuple(
        (name, stream.choice(KNOBS[name]))
        for name, stream in streams.items()
        if (stream.one_in(2) and name in among) or name in needed
    )


@contextmanager
def applied(settings: Settings) -> Iterator[None]:
    """Set these limits in the whole process, and restore them afterwards."""
    before = {name: getattr(limits, name) for name, _ in settings}
    vars(limits).update(settings)
    try:
        yield
    finally:
        vars(limits).update(before)


def outgrow(settings: Settings) -> None:
    """Give the applied settings that are among ``OUTGROWN`` their values of production."""
    vars(limits).update((name, value) for name, value in OUTGROWN if name in dict(settings))


def format_limits(settings: Settings) -> str:
    """Inverse of ``parse_limits``."""
    return ",".join(f"{name}={value}" for name, value in settings) or "none"


def parse_limits(text: str) -> Settings:
    """Parse "none" or a list such as "CHUNK_ROWS_MAX=2,ROWS_PER_STEP=3".

    Raises:
        ValueError: a name is no knob, or its value is too small or no number.
    """
    settings = []
    for part in [] if text == "none" else text.split(","):
        name, _, value = part.strip().partition("=")
        if name not in KNOBS:
            raise ValueError(f"a run can't set the limit '{name}'; there are {', '.join(KNOBS)} and none")
        least = min(KNOBS[name])
        if not value.isdecimal() or int(value) < least:
            raise ValueError(f"{name} takes a whole number of {least} or more, as in {name}={least}")
        settings.append((name, int(value)))
    return tuple(settings)
