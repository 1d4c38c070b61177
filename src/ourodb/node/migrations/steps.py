"""The steps that bring the store of any earlier release up to date.

A node runs all of ``STEPS`` at each start, in their order. Each finds out from the store whether it has anything to do,
and may be repeated from any point. So a node that is killed during a step is simply started again.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from enum import Enum, auto
from typing import Final, NamedTuple

from ourodb import __version__
from ourodb.base.ports import Store, value_of
from ourodb.cluster.identity import keeps_marks
from ourodb.cql.schema.model import Table
from ourodb.errors import ConfigurationProblem
from ourodb.node.migrations.old_keys import respell_all
from ourodb.storage.engine.families import CHANGE_INDEX, FORMAT_KEY, METADATA, OLDEST_FORMAT, TABLE_USE
from ourodb.storage.write.apply import TableUse


class Stage(Enum):
    """When in a node's start a step runs."""

    OPENED = auto()
    """Before the node writes anything else."""
    REGISTERED = auto()
    """Once the tables of its metadata log are registered, before anything reads their rows."""


class Stored(NamedTuple):
    """What the steps work on.

    Attributes:
        tables: from ``Stage.REGISTERED`` on.
    """

    store: Store
    tables: Iterable[tuple[Table, TableUse]] = ()


def _raise_format(stored: Stored) -> None:
    """Keep earlier releases out. A power failure must not undo that and keep a later write, so it is synced."""
    found = value_of(stored.store, METADATA, FORMAT_KEY)
    if found is None or int(found) < OLDEST_FORMAT:
        stored.store.apply(((METADATA, FORMAT_KEY, b"%d" % OLDEST_FORMAT),))
        stored.store.sync_now()


def _void_marks(stored: Stored) -> None:
    """Void the tables' marks and the indexes of changes, if the last run was of a release that doesn't keep them up.

    ``load_identity`` then records that they are valid again, and syncs both.
    """
    store = stored.store
    if not keeps_marks(store):
        marks = list(store.scan(METADATA, TABLE_USE, TABLE_USE + b"\xff" * 5))
        notes = list(store.scan(METADATA, CHANGE_INDEX, CHANGE_INDEX + b"\xff" * 5))
        store.apply([(METADATA, key, value[:1]) for key, value in marks])
        store.apply([(METADATA, key, b"") for key, _ in notes])


def _respell_keys(stored: Stored) -> None:
    """Rewrite the keys that 0.1.0 wrote before a type gained fields."""
    respell_all(stored.store, stored.tables)


STEPS: Final[tuple[tuple[Stage, Callable[[Stored], None]], ...]] = (
    (Stage.OPENED, _raise_format),
    (Stage.OPENED, _void_marks),
    (Stage.REGISTERED, _respell_keys),
)


def migrate(stage: Stage, stored: Stored) -> None:
    """Run the steps of a stage.

    Raises:
        StoreError: the store can't be read or written.
    """
    for when, step in STEPS:
        if when is stage:
            step(stored)


def check_hold(found: bytes | None) -> None:
    """Refuse to migrate under ``--upgrade hold``, which promises that the earlier release can still open the store.

    Args:
        found: the value of ``FORMAT_KEY``; None in a new store.
    Raises:
        ConfigurationProblem: the store would be migrated.
    """
    if found is not None and found.isdigit() and int(found) < OLDEST_FORMAT:
        raise ConfigurationProblem(
            f"--upgrade hold: the data directory is of an earlier release, and OuroDB {__version__} can't be rolled"
            " back to that. The way back is a copy of the stopped nodes' directories: stop all nodes, copy their data"
            " directories, and then start them without the hold (for a local ring: ouro up --forget upgrade). Nothing"
            " was changed"
        )
