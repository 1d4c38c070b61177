"""Leaves out of a wish the locks that its recipient knows, so a round costs the same whatever its origin holds."""

from __future__ import annotations

from msgspec.structs import replace

from ourodb.replication.kv.messages.letters import Wish


class Abridger:
    """The wishes of one origin for one recipient, which may miss any of them."""

    def __init__(self) -> None:
        self._whole = self._abridged = Wish(0, 0, 0, ())

    def abridge(self, wish: Wish, heard: int) -> Wish:
        """Leave out the first locks that all wishes have had since the one with the number ``heard``."""
        before = self._whole
        if wish.number != before.number:
            kept = min(len(before.locks) if heard == before.number else self._abridged.kept, len(wish.locks))
            if wish.locks[:kept] != before.locks[:kept]:
                kept = next(at for at in range(kept) if wish.locks[at] != before.locks[at])
            self._whole, self._abridged = wish, replace(wish, locks=wish.locks[kept:], kept=kept)
        return self._abridged


def completed(wishes: list[Wish], earlier: list[Wish]) -> list[Wish]:
    """The whole wishes of a posting, given those of the last one that has arrived."""
    known = {wish.origin: wish.locks for wish in earlier}
    return [
        replace(wish, locks=known[wish.origin][: wish.kept] + wish.locks, kept=0) if wish.kept else wish
        for wish in wishes
    ]
