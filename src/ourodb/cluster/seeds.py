"""The seeds of ``--join``, and the addresses that they have now.

A seed may be a host name, with no address yet, with several, or with this node's own. Nodes dial only the addresses, so
a peer has one link, by whatever names it is known.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from ourodb.base.ports import Address, Resolve


class Seeds:
    """A node's seeds.

    Attributes:
        named: as the operator gave them.
    """

    def __init__(self, named: Sequence[Address], here: Address, resolve: Resolve) -> None:
        self.named = list(dict.fromkeys(named))
        self._here = here
        self._resolve = resolve

    def addresses(self) -> list[Address]:
        """Return their known addresses, without this node's."""
        found = (address for seed in self.named for address in self._resolve(seed))
        return [address for address in dict.fromkeys(found) if address != self._here]

    def unresolved(self) -> list[str]:
        """Return the names that have no known address."""
        return [seed[0] for seed in self.named if not self._resolve(seed)]

    def let_found(self, new: Collection[Address]) -> bool:
        """Whether this node is the first seed, and each other seed is another node, at an address in ``new``."""
        others = self.addresses()
        return (
            self._resolve(self.named[0]) == [self._here]
            and not self.unresolved()
            and len(others) >= max(len(self.named) - 1, 1)
            and all(address in new for address in others)
        )
