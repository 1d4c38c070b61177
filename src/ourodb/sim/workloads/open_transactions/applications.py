"""Small applications that lock, read and write as PostgreSQL would for them. Few rows make their clients meet."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final, Protocol

from ourodb.replication.kv.messages.protocol import (
    DROPPED,
    IF_ABSENT,
    IF_PRESENT,
    KEY_SHARE,
    MADE,
    NO_KEY_UPDATE,
    NO_WAIT,
    SHARE,
    UPDATE,
)
from ourodb.sim.checkers.constraints import Table, check_bank, check_orphans, check_unique
from ourodb.sim.checkers.serializability import KIND, check_transactions, check_whole
from ourodb.sim.checkers.servers import Numbers, check_numbers
from ourodb.sim.history import History, Operation
from ourodb.sim.tasks import Script
from ourodb.sim.workloads.open_transactions.backend import LOADED, Backend, Columns, Failed, key_of

ACCOUNTS, LISTS, USERS, NAMES, ENTRIES, PARENTS, CHILDREN, CATALOG, SEQUENCES, JOBS, ORDERS = range(1, 12)
"""The spaces."""
ROWS: Final = range(4)
SOME_PARENTS: Final = ((0,), (1,), (0, 1))
MODES: Final = (KEY_SHARE, SHARE, NO_KEY_UPDATE, UPDATE)

Transaction = Callable[[Backend, Operation], Script[None]]
"""Its name is the operation's kind. It leaves in the operation what its application's check needs."""


class Application(Protocol):
    """Some transactions, and the check of their results.

    Attributes:
        borders: the keys at which its ranges may split.
        transactions: clients draw from them. The last one reads everything.
    """

    borders: list[bytes]
    transactions: list[Transaction]

    def problems(self, history: History) -> list[str]: ...


def _keys(*spaces: int) -> list[bytes]:
    return [key_of(space, row) for space in spaces for row in ROWS]


def _audit(backend: Backend, *spaces: int) -> Script[list[Table]]:
    tables = []
    for space in spaces:
        tables.append((yield from backend.scan(space)))
        yield backend.think()
    return tables


def _checked(history: History, audit: Transaction, check: Callable[..., list[str]]) -> list[str]:
    audits = [one for one in history if one.kind == audit.__name__ and one.result is not None]
    return [f"{problem}; {one}" for one in audits for problem in check(*one.result)]


def _lock_and_undo(backend: Backend, keys: Sequence[bytes]) -> Script[None]:
    """Try a lock under a savepoint, swallow its error, and roll back to the savepoint."""
    random, savepoint = backend.random, backend.savepoint()
    flags = random.choice((0, 0, NO_WAIT))
    with suppress(Failed):
        yield from backend.lock(random.choice(MODES), random.choice(keys), flags=flags, may_deadlock=True)
    backend.roll_back(savepoint)


class Bank:
    """Transfers between accounts, with savepoints and cancelled waits."""

    def __init__(self) -> None:
        self.borders = self._accounts = _keys(ACCOUNTS)
        self.transactions: list[Transaction] = [self.transfer, self.transfer, self.transfer, self.glance]
        self.transactions += [self.hand_over, self.audit_bank]

    def transfer(self, backend: Backend, operation: Operation) -> Script[None]:
        random = backend.random
        keys, amount = sorted(random.sample(self._accounts, 2)), random.between(1, 99)
        if random.one_in(4):
            rows = yield from backend.lock(NO_KEY_UPDATE, *keys, may_deadlock=True)
        else:
            rows = []
            for key in keys:
                if random.one_in(3):
                    yield from _lock_and_undo(backend, self._accounts)
                rows += yield from backend.lock(NO_KEY_UPDATE, key)
                yield backend.think()
        for key, row, change in zip(keys, rows, (amount, -amount), strict=True):
            backend.write(key, sum(row or ()) + change)
        yield from backend.commit()

    def glance(self, backend: Backend, operation: Operation) -> Script[None]:
        for key in backend.random.shuffled(self._accounts):
            yield from backend.get_newest(key)

    def hand_over(self, backend: Backend, operation: Operation) -> Script[None]:
        """A second connection gets the lock that this transaction has undone, while this one stays open."""
        number = backend.transcript.number
        key = key_of(ACCOUNTS, backend.random.choice(ROWS), number)
        if backend.random.one_in(2):
            yield from backend.lock(KEY_SHARE, key)
        yield from _lock_and_undo(backend, [key])
        yield backend.think()
        other = backend.another()
        with suppress(Failed):
            yield from other.lock(NO_KEY_UPDATE, key)
        other.connection.close()

    def audit_bank(self, backend: Backend, operation: Operation) -> Script[None]:
        operation.result = yield from _audit(backend, ACCOUNTS)

    def problems(self, history: History) -> list[str]:
        return _checked(history, self.audit_bank, check_bank)


class Lists:
    """Transactions lock some lists and append to some of these, or read all as of a moment: that is serializable."""

    def __init__(self) -> None:
        self.borders = self._lists = _keys(LISTS)
        self.transactions: list[Transaction] = [self.append, self.append, self.audit_lists]

    def append(self, backend: Backend, operation: Operation) -> Script[None]:
        random, element = backend.random, backend.transcript.number
        operation.argument, operation.result = {}, {}
        for row in sorted(random.sample(ROWS, random.between(1, 3))):
            mode = random.choice((SHARE, NO_KEY_UPDATE, UPDATE))
            (found,) = yield from backend.lock(mode, self._lists[row])
            operation.result[row] = found or ()
            if mode != SHARE:
                operation.argument[row] = element
                backend.write(self._lists[row], *operation.result[row], element)
            yield backend.think()
        yield from backend.commit()

    def audit_lists(self, backend: Backend, operation: Operation) -> Script[None]:
        rows, cut = backend.random.shuffled(ROWS), backend.random.between(1, len(ROWS) - 1)
        operation.argument, operation.result = {}, {}
        for part in rows[:cut], rows[cut:]:
            found = yield from backend.get(*[self._lists[row] for row in part])
            operation.result |= {row: elements or () for row, elements in zip(part, found, strict=True)}
            yield backend.think()

    def problems(self, history: History) -> list[str]:
        begun = [one for one in history if one.argument is not None]
        own = [replace(one, kind=KIND) for one in begun if one.kind in ("append", "audit_lists")]
        return check_transactions(own) + check_whole(own, own[-1].result)


class Names:
    """Users with a unique index of their names, whose entries they claim, and a plain one, which they don't lock."""

    def __init__(self) -> None:
        self.borders = _keys(USERS, NAMES, ENTRIES)
        self.transactions: list[Transaction] = [self.rename, self.rename, self.rename, self.audit_names]

    def rename(self, backend: Backend, operation: Operation) -> Script[None]:
        """A user whose new name is taken is deleted."""
        user, name = backend.random.choice(ROWS), backend.random.choice(ROWS)
        (old,) = yield from backend.lock(UPDATE, key_of(USERS, user))
        if old is not None:
            yield from backend.lock(UPDATE, key_of(NAMES, *old))
            for key in key_of(USERS, user), key_of(NAMES, *old), key_of(ENTRIES, *old, user):
                backend.delete(key)
        entry = key_of(NAMES, name)
        (owner,) = yield from backend.lock(UPDATE, entry, flags=IF_ABSENT, may_deadlock=old is not None)
        if owner is None:
            backend.write(key_of(USERS, user), name)
            backend.write(entry, user)
            backend.write(key_of(ENTRIES, name, user))
        yield backend.think()
        yield from backend.commit()

    def audit_names(self, backend: Backend, operation: Operation) -> Script[None]:
        operation.result = yield from _audit(backend, USERS, NAMES, ENTRIES)

    def problems(self, history: History) -> list[str]:
        return _checked(history, self.audit_names, check_unique)


class Families:
    """A foreign key with ON DELETE CASCADE."""

    def __init__(self) -> None:
        self.borders = [key_of(PARENTS, 1), key_of(CHILDREN), key_of(CHILDREN, 1)]
        self.transactions: list[Transaction] = [self.upsert_parent, self.add_child, self.add_child]
        self.transactions += [self.delete_parent, self.audit_families]

    def upsert_parent(self, backend: Backend, operation: Operation) -> Script[None]:
        for parent in backend.random.choice(SOME_PARENTS):
            key = key_of(PARENTS, parent)
            is_new = (yield from backend.lock(UPDATE, key, flags=IF_ABSENT)) == [None]
            if is_new or (yield from backend.lock(NO_KEY_UPDATE, key, flags=IF_PRESENT)) != [None]:
                backend.write(key)
        yield from backend.commit()

    def add_child(self, backend: Backend, operation: Operation) -> Script[None]:
        for parent in backend.random.choice(SOME_PARENTS):
            if (yield from backend.lock(KEY_SHARE, key_of(PARENTS, parent), flags=IF_PRESENT)) != [None]:
                child = key_of(CHILDREN, parent, backend.transcript.number)
                if backend.transcript.number % 3:
                    # With this claim as its anchor, the commit needs no entry at the parent.
                    yield from backend.lock(UPDATE, child, flags=IF_ABSENT)
                backend.write(child)
        yield backend.think()
        yield from backend.commit()

    def delete_parent(self, backend: Backend, operation: Operation) -> Script[None]:
        parent = backend.random.below(2)
        if (yield from backend.lock(UPDATE, key_of(PARENTS, parent), flags=IF_PRESENT)) != [None]:
            children = [key_of(CHILDREN, *child) for child in (yield from backend.scan(CHILDREN, parent))]
            if children:
                yield from backend.lock(UPDATE, *children)
            for key in key_of(PARENTS, parent), *children:
                backend.delete(key)
        yield from backend.commit()

    def audit_families(self, backend: Backend, operation: Operation) -> Script[None]:
        operation.result = yield from _audit(backend, PARENTS, CHILDREN)

    def problems(self, history: History) -> list[str]:
        return _checked(history, self.audit_families, check_orphans)


class Rebuilds:
    """A table that transactions load anew into a space of their own. A row of the catalog names the space."""

    def __init__(self) -> None:
        self.borders = [key_of(CATALOG), key_of(LOADED), key_of(LOADED + 3, 2), key_of(LOADED + 12, 2)]
        self.transactions: list[Transaction] = [self.rebuild, self.read_rebuilt, self.audit_rebuilt]
        self._loaded: dict[int, dict[Columns, Columns]] = {}
        self._committing: set[int] = set()
        """PostgreSQL's catalog names a space only once its maker has the commit's answer."""
        self._problems: list[str] = []

    def rebuild(self, backend: Backend, operation: Operation) -> Script[None]:
        random, space = backend.random, LOADED + len(self._loaded)
        rows = self._loaded[space] = {}
        for piece in range(random.below(4)):
            changes = {row: None if random.one_in(4) else (piece,) for row in random.sample(ROWS, 3)}
            yield from backend.load({key_of(space, row): columns for row, columns in changes.items()})
            for row, columns in changes.items():
                rows.pop((row,), None)
                rows |= {} if columns is None else {(row,): columns}
            if random.one_in(3):
                self._compare(backend, space, (yield from backend.scan(space)))
            yield backend.think()
        if random.one_in(4):
            if random.one_in(2):
                yield from backend.commit()
            return
        if random.one_in(3):
            rows[len(ROWS),] = ()
            backend.write(key_of(space, len(ROWS)))
        (old,) = yield from backend.lock(UPDATE, key_of(CATALOG, 0))
        if not self._committing.isdisjoint(old or ()):
            raise Failed("cancelled")
        backend.write(key_of(CATALOG, 0), space)
        self._committing.add(space)
        try:
            yield from backend.commit(*[(key_of(each), DROPPED) for each in old or ()], (key_of(space), MADE))
        finally:
            self._committing.remove(space)

    def read_rebuilt(self, backend: Backend, operation: Operation) -> Script[None]:
        """With an old moment and the newest catalog, as at REPEATABLE READ. The lock stands for the table's."""
        yield from backend.take_moment()
        yield backend.think()
        for space in (yield from backend.lock(SHARE, key_of(CATALOG, 0)))[0] or ():
            if space in self._committing:
                return
            found = yield from backend.scan(space)
            yield from backend.commit()
            self._compare(backend, space, found)

    def audit_rebuilt(self, backend: Backend, operation: Operation) -> Script[None]:
        (named,) = yield from backend.get(key_of(CATALOG, 0))
        yield backend.think()
        for space in named or ():
            self._compare(backend, space, (yield from backend.scan(space)))

    def _compare(self, backend: Backend, space: int, found: Table) -> None:
        if found != self._loaded[space]:
            self._problems.append(
                f"a space differs from what was loaded: {space} has {found} instead of {self._loaded[space]}"
                f" for transaction {backend.transcript.number}"
            )

    def problems(self, history: History) -> list[str]:
        return self._problems


class Sequences:
    """Sequences. A client may give the rest of its numbers back."""

    def __init__(self) -> None:
        self.borders = [key_of(SEQUENCES), key_of(SEQUENCES, 2)]
        self.transactions: list[Transaction] = [self.take_numbers]
        self._counts: dict[bytes, list[Numbers]] = {key_of(SEQUENCES, 1): [], key_of(SEQUENCES, 3): []}
        self.stored_under = {key_of(SEQUENCES, row): key_of(ORDERS, row) for row in (1, 3)}
        """For each sequence, the prefix of the rows that store its numbers."""

    def create_sequences(self, backend: Backend, operation: Operation) -> Script[None]:
        for key in self._counts:
            yield from backend.create_sequence(key)

    def take_numbers(self, backend: Backend, operation: Operation) -> Script[None]:
        random, loop = backend.random, backend.connection.world.loop
        key, asked_ns = random.choice(list(self._counts)), loop.now_ns
        first, count, ticket = yield from backend.count(key, random.choice((1, 1, 4, 40)))
        last = first + random.below(count)
        self._counts[key].append(Numbers(first, last, asked_ns, loop.now_ns))
        yield backend.think()
        if random.one_in(2):
            yield from backend.count(key, 0, ticket, last)

    def store_numbers(self, backend: Backend, operation: Operation) -> Script[None]:
        """As behind a pool, the server that inserts a number may not be the one that has drawn it."""
        for key, counts in self._counts.items():
            if counts:
                backend.write(self.stored_under[key] + counts[-1].last.to_bytes(4, "big"))
        yield from backend.commit()

    def problems(self, history: History) -> list[str]:
        return [problem for counts in self._counts.values() for problem in check_numbers(counts)]


class Queue:
    """Workers take the first free jobs, as ``SKIP LOCKED`` with a ``LIMIT`` does.

    Each set of jobs goes to one worker, whose second connection is its only rival. So the right answer is known.
    """

    def __init__(self) -> None:
        self.borders = _keys(JOBS)
        self.transactions: list[Transaction] = [self.add_jobs, self.take_jobs, self.take_jobs, self.read_jobs]
        self._sets: list[list[bytes]] = []
        self._problems: list[str] = []

    def add_jobs(self, backend: Backend, operation: Operation) -> Script[None]:
        keys = [key_of(JOBS, row, backend.transcript.number) for row in ROWS]
        yield from backend.lock(UPDATE, *keys)
        for key in keys:
            backend.write(key)
        yield from backend.commit()
        self._sets.append(keys)

    def take_jobs(self, backend: Backend, operation: Operation) -> Script[None]:
        if not self._sets:
            return
        random, number, keys = backend.random, backend.transcript.number, self._sets.pop()
        held, count = random.choice(keys), random.between(1, len(keys))
        rival = backend.another()
        try:
            yield from rival.lock(UPDATE, held)
            if random.one_in(2):
                rival.roll_back()
            taken = yield from backend.lock_first_free(UPDATE, keys, count)
            # The rival may have lost its lock, or its rollback may not have arrived yet.
            if taken not in (keys[:count], [key for key in keys if key != held][:count]):
                self._problems.append(f"transaction {number} has taken other jobs than the first free ones")
            # This waits for ever if the worker holds a job that it hasn't got.
            for key in keys:
                if key not in taken:
                    yield from rival.lock(UPDATE, key)
        except Failed:
            rival.connection.close()
            raise
        rival.connection.close()
        for key in taken:
            backend.delete(key)
        yield from backend.commit()

    def read_jobs(self, backend: Backend, operation: Operation) -> Script[None]:
        yield from backend.scan(JOBS)

    def problems(self, history: History) -> list[str]:
        return self._problems


APPLICATIONS: Final[dict[str, Callable[[], Application]]] = {
    "bank": Bank,
    "append": Lists,
    "unique": Names,
    "orphan": Families,
    "spaces": Rebuilds,
}
