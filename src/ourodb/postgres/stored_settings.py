"""Gives a new server the settings that ALTER SYSTEM has stored (``extension/hooks/alter_system.c``).

Each passed a trial when it was set, but perhaps on a larger machine, or in the cluster of a backup. Only a running
server can change them, so a server leaves out those with which it can't start.
"""

from __future__ import annotations

import bisect
import os
from collections.abc import Callable, Mapping
from typing import Final

from ourodb.client.key_client import KeyClient
from ourodb.errors import ConfigurationProblem
from ourodb.postgres.run_folder import RunFolder
from ourodb.postgres.settings import PRELOADED, RULES, as_file
from ourodb.postgres.trial import run_trial
from ourodb.storage.records.catalog_rows import SETTINGS_PREFIX

REJECT_ALL: Final = "\n\nhost all all all reject"


def apply_stored(
    store: KeyClient, folder: RunFolder, database: bytes, libraries: str
) -> tuple[dict[str, str], str]:
    """Write ``postgresql.auto.conf``. Return further settings for the command line, and a warning or nothing."""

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
    problem = problem_of(stored) if stored else ""
    usable = usable_settings(stored, problem_of) if problem else stored
    left_out = ", ".join(name for name, value in stored.items() if usable.get(name) != value)
    return write(usable), left_out and f"PostgreSQL started without ALTER SYSTEM's {left_out}: {problem}"


def usable_settings(
    stored: Mapping[str, str], problem_of: Callable[[Mapping[str, str]], str]
) -> dict[str, str]:
    """Return as many of the stored settings as pass the trial together.

    Raises:
        ConfigurationProblem: the trial fails without any.
    """
    if problem := problem_of({}):
        raise ConfigurationProblem(problem)
    usable: dict[str, str] = {}
    count = -1
    # One setting may need another, as few connections need fewer reserved ones.
    while len(usable) > count:
        count = len(usable)
        for name, value in stored.items():
            if name not in usable and not problem_of(usable | {name: value}):
                usable[name] = value
    if RULES in stored and RULES not in usable:
        # The first matching rule counts, so those before a bad one admit no client that all would reject.
        rules = stored[RULES].replace("\r\n", "\n").replace("\\\n", "").split("\n")

        def first(count: int) -> dict[str, str]:
            return usable | {RULES: "\n".join(rules[:count]) + REJECT_ALL}

        return first(bisect.bisect(range(len(rules)), False, key=lambda at: bool(problem_of(first(at + 1)))))
    return usable
