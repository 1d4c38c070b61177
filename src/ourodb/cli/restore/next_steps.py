"""Lists what the cluster lacks of a backup's settings after a restore, with the command that brings each back.

A restore leaves these to the operator, since the cluster may only be a copy for a test.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection, Iterator, Sequence
from typing import TypedDict

from ourodb.backup.load.messages import Settings
from ourodb.backup.plan.options import RestoreOptions
from ourodb.backup.plan.search import RestorePoint, newest_of
from ourodb.cql.schema.cql_text import alter_keyspace, alterable_options
from ourodb.cql.schema.keyspaces import centers_with_replicas
from ourodb.cql.schema.model import Keyspace
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.server.admin.backups import duration_text, schedule_command


class NextStep(TypedDict):
    """A difference from the backup, and the shell command that removes it."""

    text: str
    command: str


def next_steps(found: Sequence[RestorePoint], here: Settings, options: RestoreOptions) -> list[NextStep]:
    """Compare a cluster with the backups from which it has restored whole keyspaces."""
    whole = {one.choice.name: one for one in found if not one.choice.tables}
    steps = [step for one in whole.values() for step in _of_keyspace(one, here, options)]
    saved = newest_of(found).view
    if not whole or saved.cluster_id == here.cluster_id:
        return steps
    if (schedule := saved.backups.schedule) is not None and not here.has_schedule and not options.follow:
        text = (
            "The old cluster had a schedule of backups, and this one has none. If the old one is gone for good, take"
            " over its target; otherwise name a new target"
        )
        steps.append(NextStep(text=text, command=f"{schedule_command(schedule)} --take-over"))
    return steps


def _of_keyspace(one: RestorePoint, here: Settings, options: RestoreOptions) -> Iterator[NextStep]:
    name, saved = one.choice.name, alterable_options(one.keyspace)
    present = here.keyspaces.get(name, {})
    differing = {option: text for option, text in saved.items() if present.get(option, text) != text}
    # With --replication the operator has chosen another placement. PostgreSQL's spans belong to its tables.
    if options.replication is not None:
        differing.pop("replication", None)
        differing.pop("leaders", None)
    if options.replication is not None or name == POSTGRES_KEYSPACE:
        differing.pop("spans", None)
    if name == POSTGRES_KEYSPACE:
        yield from _of_storage(one.keyspace, differing)
        differing.pop("history_seconds", None)
        differing.pop("replication", None)
    if differing:
        has = " and ".join(f"{option} = {present[option]}" for option in differing)
        # Single quotes around the statement would make its own unreadable.
        statement = re.sub(r'["\\$`]', r"\\\g<0>", alter_keyspace(name, differing)).replace("!", "\"'!'\"")
        yield NextStep(
            text=f"Keyspace {name} has {has}, unlike in the backup. If the backup's options fit this cluster",
            command=f'ouro shell -e "{statement}"',
        )


def _of_storage(saved: Keyspace, differing: Collection[str]) -> Iterator[NextStep]:
    """The differences in PostgreSQL's keyspace that ``ouro storage`` removes, so that its operator needs no CQL."""
    options = {}
    if "history_seconds" in differing:
        options["history"] = duration_text(saved.history_seconds)
    if "replication" in differing:
        centers = ",".join(
            f"{center}={count}" for center, count in centers_with_replicas(saved.replication).items()
        )
        options["copies"] = centers or saved.replication.options["replication_factor"]
    if options:
        yield NextStep(
            text=f"The backup has other settings for PostgreSQL's {' and '.join(options)}. If they fit this cluster",
            command=shlex.join(
                ["ouro", "storage", *(f"--{name}={value}" for name, value in options.items())]
            ),
        )
