"""Divides a scan into ranges of tokens, and reads its parts side by side, each in a thread."""

from __future__ import annotations

from collections.abc import Callable, Generator, Sequence
from contextlib import closing
from itertools import pairwise
from queue import Empty, SimpleQueue
from threading import Semaphore, Thread
from typing import Final

from ourodb.cql.types import TOKEN_MAX, TOKEN_MIN
from ourodb.cql.types.identifiers import quote_identifier
from ourodb.cql.wire.client_messages import Page

Pages = Generator[Page]

_CHECK_S: Final = 0.2


def token_ranges(count: int) -> list[tuple[int, int]]:
    """Cut the ring into equal parts, each as the token before it and its last one."""
    return list(pairwise(TOKEN_MIN + (TOKEN_MAX - TOKEN_MIN) * step // count for step in range(count + 1)))


def within(partition_key: Sequence[str], before: int, last: int) -> str:
    """Return the condition for a range of tokens."""
    token = f"token({', '.join(map(quote_identifier, partition_key))})"
    return f"{token} > {before} AND {token} <= {last}"


def interleaved(parts: Sequence[Pages], ahead_max: int, check: Callable[[], None] = lambda: None) -> Pages:
    """Yield the pages of all parts as they arrive, or raise a part's error.

    Args:
        ahead_max: pages that may wait for their use.
        check: raises to cancel the scan; it is also called while no page arrives.
    """
    arrived: SimpleQueue[Page | Exception | None] = SimpleQueue()
    room, left = Semaphore(ahead_max), len(parts)

    def read(part: Pages) -> None:
        try:
            with closing(part):
                for page in part:
                    room.acquire()
                    if not left:
                        return
                    arrived.put(page)
            arrived.put(None)
        except Exception as error:
            arrived.put(error)

    try:
        for part in parts:
            # Ctrl-C doesn't wait for a silent node.
            Thread(target=read, args=(part,), daemon=True).start()
        while left:
            check()
            try:
                item = arrived.get(timeout=_CHECK_S)
            except Empty:
                continue
            if item is None:
                left -= 1
            elif isinstance(item, Exception):
                raise item
            else:
                room.release()
                yield item
    finally:
        left = 0
        room.release(len(parts))
