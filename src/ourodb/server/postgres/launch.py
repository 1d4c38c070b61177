"""The start of one server: a child of the warden becomes the server's user, makes the data folder, and turns into the
postmaster. That user may not reach Python's files, so all imports come first.
"""

from __future__ import annotations

import hashlib
import os
import subprocess
from contextlib import closing
from pathlib import Path
from typing import Final, NoReturn

import msgspec

from ourodb.client.keys import KeyClient
from ourodb.errors import ConfigurationProblem
from ourodb.server.postgres import folder as data_folder
from ourodb.server.postgres.account import Account
from ourodb.server.postgres.run_folder import RunFolder
from ourodb.server.postgres.settings import as_arguments

PASSWORD_KEY: Final = data_folder.SPACE.pack(0, 1) + b"password"
"""Holds a salt and the scrypt hash of the ``--postgres-password`` that was set last."""
SALT_BYTES: Final = 16
NEW_PASSWORD: Final = (
    "UPDATE pg_authid SET rolvaliduntil = NULL WHERE rolname = CURRENT_USER;"
    " ALTER ROLE CURRENT_USER LOGIN PASSWORD E'{}'\n"
)
"""For the first superuser, under any name. Operators have no single-user mode, so this is their way back in."""


class Launch(msgspec.Struct, frozen=True):
    """What a node tells its warden. ``password`` is the superuser's, or empty."""

    version: str
    seat: int
    folder: str
    programs: str
    account: Account
    environment: dict[str, str]
    settings: dict[str, str]
    password: str


def become_postmaster(launch: Launch) -> NoReturn:
    """Raises OuroError or OSError if the folder can't be made."""
    folder, programs = RunFolder(Path(launch.folder)), Path(launch.programs)
    os.chdir(folder.home)
    os.umask(0o077)
    os.environ.clear()
    os.environ.update(launch.environment)
    data_folder.prepare(programs, folder.data, folder.library, folder.socket, launch.seat)
    program = str(programs / "postgres")
    arguments = ["-D", str(folder.data), *as_arguments(launch.settings)]
    if launch.password:
        with closing(KeyClient(folder.socket, launch.seat)) as client:
            _set_password(client, [program, "--single", *arguments], launch.password)
    os.execv(program, [program, *arguments])


def _set_password(client: KeyClient, single_user: list[str], password: str) -> None:
    """Set it only if the option has changed, so that a takeover doesn't undo an ALTER ROLE."""
    stored = client.get(PASSWORD_KEY)
    salt = stored[:SALT_BYTES] if stored else os.urandom(SALT_BYTES)
    hashed = salt + hashlib.scrypt(password.encode(), salt=salt, n=1 << 14, r=8, p=1)
    if hashed == stored:
        return
    settings = {
        "exit_on_error": "on",
        "default_transaction_read_only": "off",
        "search_path": "pg_catalog",
        # The statement stays out of the log.
        "log_min_messages": "fatal",
        "log_min_error_statement": "panic",
    }
    escaped = "".join(f"\\x{byte:02x}" for byte in password.encode())
    # Users may have renamed or dropped any database.
    database = next(iter(data_folder.database_names(client).values()))
    done = subprocess.run(
        [*single_user, *as_arguments(settings), "--", database],
        input=NEW_PASSWORD.format(escaped).encode(),
        stdout=subprocess.DEVNULL,
        check=False,
    )
    if done.returncode:
        raise ConfigurationProblem("--postgres-password can't be given to the role postgres")
    client.commit({PASSWORD_KEY: hashed})
