"""What the tables may hold, given what clients were told. It imports nothing of the database.

An acknowledged write replaces all that a row might have been. A write without an answer adds one more possibility. With
leaders such a write may even land after later ones, so it outlives those that follow within ``late_s``.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

LATE_S = 120
"""How long a request without an answer may still be on its way."""
ROUNDING_S = 2
"""Nodes count TTLs in whole seconds."""

Partition = Mapping[int, int]
"""The checksum of each row's value, by its clustering key."""


@dataclass(slots=True)
class Version:
    """One write of a row. Its checksum is None for a deletion."""

    checksum: int | None
    lands_by_s: float = 0
    lives_until_s: float = math.inf
    gone_by_s: float = math.inf
    awaits_check: bool = False

    def explains(self, found: int | None, began_s: float, ended_s: float) -> bool:
        if found is None:
            return self.checksum is None or ended_s >= self.lives_until_s
        return found == self.checksum and began_s <= self.gone_by_s


class Ledger:
    """The model of one table, which has one writer.

    Attributes:
        acknowledged, unknown: writes of rows, by their outcome.
        checked: acknowledged writes that a read was compared with before they were replaced or expired.
        written_s: when the last write of each partition ended.
    """

    def __init__(self, late_s: float = 0) -> None:
        self.acknowledged = self.unknown = self.checked = 0
        self.written_s: dict[int, float] = {}
        self._late_s = late_s
        self._partitions: dict[int, dict[int, list[Version]]] = {}

    def write(
        self,
        key: int,
        rows: Mapping[int, int | None],
        began_s: float,
        ended_s: float,
        *,
        is_acknowledged: bool,
        ttl_s: int = 0,
    ) -> None:
        partition = self._partitions.setdefault(key, {})
        self.written_s[key] = ended_s
        for row, checksum in rows.items():
            version = Version(checksum, awaits_check=is_acknowledged)
            if ttl_s:
                version.lives_until_s = began_s + ttl_s - ROUNDING_S
                version.gone_by_s = ended_s + ttl_s + (ROUNDING_S if is_acknowledged else LATE_S)
            before = partition.get(row, [Version(None)])
            if is_acknowledged:
                self.acknowledged += 1
                before = [one for one in before if one.lands_by_s > began_s]
            else:
                self.unknown += 1
                version.lands_by_s = began_s + self._late_s
            partition[row] = [*before, version]

    def problems(self, key: int, found: Partition, began_s: float, ended_s: float) -> list[str]:
        """What is wrong with a partition that was read between these times."""
        partition, problems = self._partitions.get(key, {}), []
        for row in sorted({*partition, *found}):
            versions, checksum = partition.get(row, [Version(None)]), found.get(row)
            if not any(one.explains(checksum, began_s, ended_s) for one in versions):
                is_dead = all(one.explains(None, began_s, ended_s) for one in versions)
                what = "a resurrected row" if is_dead else "a lost write"
                problems.append(f"{what}: ({key}, {row}) is {checksum} at {ended_s:.1f}, not of {versions}")
        return problems

    def problems_of_all(self, found: Mapping[int, Partition], began_s: float, ended_s: float) -> list[str]:
        keys = sorted({*self._partitions, *found})
        return [one for key in keys for one in self.problems(key, found.get(key, {}), began_s, ended_s)]

    def count_checks(self, keys: Iterable[int], ended_s: float) -> None:
        for key in keys:
            for versions in self._partitions.get(key, {}).values():
                for one in versions:
                    self.checked += one.awaits_check and ended_s < one.lives_until_s
                    one.awaits_check = False

    def live_rows(self, now_s: float) -> int:
        """Any thread may ask."""
        return sum(
            versions[-1].checksum is not None and now_s < versions[-1].lives_until_s
            for partition in self._partitions.copy().values()
            for versions in partition.copy().values()
        )


class Bank:
    """The model of accounts that began with nothing. Tellers repeat a transfer until it is acknowledged."""

    def __init__(self, accounts: int) -> None:
        self.accounts = accounts
        self.transfers: list[tuple[int, int, int]] = []
        """(payer, payee, cents)."""

    def problems_of_sum(self, found: Mapping[int, int]) -> list[str]:
        is_right = len(found) == self.accounts and sum(found.values()) == 0
        return [] if is_right else [f"a wrong sum: {len(found)} accounts have {sum(found.values())} cents"]

    def problems_at_rest(self, found: Mapping[int, int]) -> list[str]:
        balances = [0] * self.accounts
        for payer, payee, cents in self.transfers:
            balances[payer] -= cents
            balances[payee] += cents
        return [
            f"a wrong balance: account {account} has {found.get(account)} cents, not {cents}"
            for account, cents in enumerate(balances)
            if found.get(account) != cents
        ]
