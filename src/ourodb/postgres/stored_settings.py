"""Gives a new server the settings that ALTER SYSTEM has stored (``extension/hooks/alter_system.c``).

Each passed a trial when it was set, but perhaps on a larger machine, or in the cluster of a backup. A server without
one of them could admit weak passwords, or skip an audit. So as in PostgreSQL it doesn't start, unless the operator
overrides that setting.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Mapping

from ourodb.client.key_client import KeyClient
from ourodb.errors import ConfigurationProblem
from ourodb.postgres.run_folder import RunFolder
from ourodb.postgres.settings import PRELOADED, as_file
from ourodb.postgres.trial import run_trial
from ourodb.storage.records.catalog_rows import SETTINGS_PREFIX


def apply_stored(
    store: KeyClient, folder: RunFolder, database: bytes, libraries: str, overridden: Collection[str]
) -> dict[str, str]:
    """Write ``postgresql.auto.conf``, and return further settings for the command line.

    Args:
        overridden: the names in ``--postgres-settings``.
    Raises:
        ConfigurationProblem: the server can't start with the stored settings.
    """

    def write(settings: Mapping[str, str]) -> dict[str, str]:
        rest = dict(settings)
        more = {PRELOADED: f"{libraries},{rest.pop(PRELOADED)}"} if PRELOADED in rest else {}
        (folder.data / "postgresql.auto.conf").write_bytes(os.fsencode(as_file(rest)))
        return more

    def problem_of(settings: Mapping[str, str]) -> str:
        # The node gives up a start that asks nothing of the store for long.
        store.get(SETTINGS_PREFIX)
        place = {"DATA": str(folder.data), "DATABASE": os.fsdecode(database)}
        return run_trial(folder, write(settings), os.environ | place)

    stored = {
        os.fsdecode(key.removeprefix(SETTINGS_PREFIX)): os.fsdecode(value[1:])
        for key, value in store.scan(SETTINGS_PREFIX, SETTINGS_PREFIX + b"\xff")
    }
    if stored and problem_of(stored):
        # PostgreSQL checks a file's value even if the command line has another.
        stored = {name: value for name, value in stored.items() if name not in overridden}
        if problem := problem_of(stored):
            raise ConfigurationProblem(
                problem_of({})
                or f"a setting of ALTER SYSTEM fails on this machine: {problem}. Correct it on another server, or"
                " override it here with --postgres-settings"
            )
    return write(stored)
