"""An operator's request for a repair, and each node's progress with it; both spread by gossip."""

from __future__ import annotations

from dataclasses import dataclass

from ourodb.cql.schema.model import Table


@dataclass(frozen=True, slots=True, order=True)
class Wish:
    """An operator's request for a repair. On all nodes the greater of two requests wins.

    Attributes:
        since_s: compare whatever was last compared before this time; 0: no request.
        keyspace, table: what to compare; empty: all.
    """

    since_s: int = 0
    keyspace: str = ""
    table: str = ""

    def joined(self, other: Wish) -> Wish:
        """Return a request that covers both, with the later time."""
        since_s = max(self.since_s, other.since_s)
        if self.keyspace != other.keyspace:
            return Wish(since_s)
        return Wish(since_s, self.keyspace, self.table if self.table == other.table else "")

    def names(self, table: Table) -> bool:
        """Whether it is about this table."""
        return self.since_s > 0 and self.keyspace in ("", table.keyspace) and self.table in ("", table.name)


@dataclass(frozen=True, slots=True)
class Progress:
    """One node's progress with a request.

    Attributes:
        ranges: the ranges whose comparison it leads.
        done: those that are done.
        waiting: those that are blocked, because a replica is down or keeps failing.
        mended: rows that were missing or different on some replica.
        is_counted: these numbers have been computed for this request.
    """

    wish: Wish = Wish()
    ranges: int = 0
    done: int = 0
    waiting: int = 0
    mended: int = 0
    is_counted: bool = False

    def is_done(self, wish: Wish) -> bool:
        """Whether this node has compared all that a wish is about."""
        return self.wish == wish and self.is_counted and self.done == self.ranges

    def text(self) -> str:
        """Encode the progress for gossip; empty if there is no request."""
        wish = self.wish
        if not wish.since_s:
            return ""
        numbers = f"{self.ranges} {self.done} {self.waiting} {self.mended} {int(self.is_counted)}"
        return f"{numbers} {wish.since_s} {wish.keyspace} {wish.table}"

    @classmethod
    def of_text(cls, text: str) -> Progress:
        """Decode ``text``; malformed text gives an empty progress."""
        parts = text.split(" ")
        if len(parts) != 8 or not all(part.isdigit() for part in parts[:6]):
            return cls()
        ranges, done, waiting, mended, is_counted, since_s = map(int, parts[:6])
        return cls(Wish(since_s, *parts[6:]), ranges, done, waiting, mended, is_counted=bool(is_counted))
