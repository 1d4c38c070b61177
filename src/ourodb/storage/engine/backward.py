"""The loop of a reverse scan. It isn't compiled, since the store needs a weak reference to each scan."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from ourodb.base.ports import Pairs


def backward(
    iterator: Any,
    start: bytes,
    end: bytes,
    seek: Callable[[Any, bytes, bool], None],
    ended: Callable[[Any, bytes], None],
) -> Pairs:
    """As ``pairs.forward``, from the last key before ``end`` down to ``start``."""
    key_of, value_of, step = iterator.key, iterator.value, iterator.prev
    seek(iterator, end, True)
    if key_of() == end:
        step()
    while (key := key_of()) is not None and key >= start:
        yield key, value_of()
        step()
    ended(iterator, end)
