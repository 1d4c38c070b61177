"""The start of one server: a child of the watchdog becomes the server's user, makes the data folder, and turns into the
postmaster. That user may not reach Python's files, so all imports come first.
"""

from __future__ import annotations

import os
from contextlib import closing
from pathlib import Path
from typing import NoReturn

import msgspec

from ourodb.client.key_client import KeyClient
from ourodb.postgres import folder as data_folder
from ourodb.postgres.account import Account
from ourodb.postgres.password import set_password, warning_on_standby
from ourodb.postgres.run_folder import RunFolder
from ourodb.postgres.settings import PRELOADED, as_arguments
from ourodb.postgres.starts import Start
from ourodb.postgres.stored_settings import apply_stored


class Launch(msgspec.Struct, frozen=True):
    """What a node tells its watchdog. ``password`` is the superuser's, or empty."""

    version: str
    seat: int
    folder: str
    programs: str
    account: Account
    environment: dict[str, str]
    settings: dict[str, str]
    password: str
    is_password_agreed: bool = False
    start: Start = Start()
    chosen: tuple[str, ...] = ()
    """The names in ``--postgres-settings``."""


def become_postmaster(launch: Launch) -> NoReturn:
    """Make the data folder and execute the postmaster. Raises OuroError or OSError if the folder can't be made."""
    folder, programs = RunFolder(Path(launch.folder)), Path(launch.programs)
    os.chdir(folder.home)
    os.umask(0o077)
    os.environ.clear()
    os.environ.update(launch.environment)
    own = data_folder.prepare(programs, folder.data, folder.library, folder.socket, launch.seat, launch.start)
    program = str(programs / "postgres")
    arguments = ["-D", str(folder.data), *as_arguments(launch.settings | own)]
    warning = ""
    with closing(KeyClient(folder.socket, launch.seat)) as store:
        # Users may have renamed or dropped any database.
        database = next(iter(data_folder.database_names(store).values()))
        if launch.password and launch.start.standby:
            warning = warning_on_standby(store, launch.password)
        elif launch.password:
            # pg_stat_statements would keep the statement for the server, and so for pg_monitor.
            alone = [program, "--single", *arguments, f'--{PRELOADED}="{folder.library}"']
            warning = set_password(
                store, alone, database, launch.password, is_agreed=launch.is_password_agreed
            )
        # They come last, so that none can disturb the runs above.
        more = apply_stored(store, folder, database, launch.settings[PRELOADED], launch.chosen)
    folder.warning.write_bytes(os.fsencode(warning))
    os.execv(program, [program, *arguments, *as_arguments(more)])
