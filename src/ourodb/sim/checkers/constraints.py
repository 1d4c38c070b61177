"""Checks the constraints that applications keep with row locks, in what an audit has read as of one moment."""

from __future__ import annotations

from collections.abc import Mapping

Table = Mapping[tuple[int, ...], tuple[int, ...]]
"""The columns of each row, by those of its key."""


def check_bank(accounts: Table) -> list[str]:
    """All balances begin at zero, and transfers keep their sum."""
    total = sum(balance for (balance,) in accounts.values())
    return [f"money was made or lost: the sum of {accounts} is {total}"] if total else []


def check_unique(users: Table, unique: Table, plain: Table) -> list[str]:
    """No two users have one name, and both indexes of the names equal the table."""
    if len(set(users.values())) < len(users):
        return [f"a unique value is there twice: {users}"]
    by_name = {name: user for user, name in users.items()}
    if unique != by_name or plain.keys() != {name + user for name, user in by_name.items()}:
        return [f"an index differs from its table: {users}, {unique}, {list(plain)}"]
    return []


def check_orphans(parents: Table, children: Table) -> list[str]:
    """A child's key begins with that of a parent."""
    return [
        f"an orphan: {child} has none of {list(parents)}" for child in children if child[:1] not in parents
    ]
