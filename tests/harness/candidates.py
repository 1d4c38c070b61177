"""A ring on virtual time whose nodes stand for the seat."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from tests.harness.virtual_ring import Doorkeeper, Ring


class Candidates(Ring):
    """``events`` has ("seated" or "unseated", machine) in their order."""

    def __init__(self, nodes: int, standing: Iterable[int] | None = None) -> None:
        super().__init__(nodes)
        self.events: list[tuple[str, int]] = []
        for index in range(nodes) if standing is None else standing:
            self.stand(index)

    def soon(self, index: int, act: Callable[[], None]) -> None:
        self.node(index).ports.scheduler.soon(act)

    def stand(self, index: int) -> None:
        self.node(index).seat.stand(
            lambda gateway: self.events.append(("seated", index)),
            lambda: self.events.append(("unseated", index)),
        )

    def holders(self) -> list[int]:
        return [one.index for one in self.machines if one.is_ready and self.node(one.index).seat.gateway]

    def holder(self, seconds: float = 20, besides: int | None = None) -> int:
        """Wait for a machine with an open gateway."""
        assert self.world.run_until(lambda: bool({*self.holders()} - {besides}), seconds)
        (found,) = {*self.holders()} - {besides}
        return found

    def grow(self, count: int) -> None:
        self.world.start(
            self.world.add_machines(count, lambda machine, ports: Doorkeeper(self, machine, ports))
        )
