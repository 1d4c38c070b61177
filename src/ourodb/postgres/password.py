"""Gives ``--postgres-password`` to the first superuser, once for each new value.

Operators have no single-user mode, so a new value is their way back in. A value that the cluster has had is no such
request: a takeover must neither undo an ALTER ROLE, nor bring back what a forgotten node still has.
A former value counts again only once all nodes have it.
"""

from __future__ import annotations

import hashlib
import os
import subprocess
from typing import Final

from ourodb.client.key_client import KeyClient
from ourodb.cluster.gossip.state import NO_PASSWORD
from ourodb.errors import ConfigurationProblem
from ourodb.postgres.folder import SPACE
from ourodb.postgres.settings import as_arguments

PASSWORD_KEY: Final = SPACE.pack(0, 1) + b"password"
"""Holds a salt, which never changes, and the hash of the value that was set last."""
REPLACED_PREFIX: Final = PASSWORD_KEY + b"/"
"""The prefix of the keys that record earlier values of ``PASSWORD_KEY``."""
SALT_BYTES: Final = 16
FINGERPRINT_BYTES: Final = 3
NEW_PASSWORD: Final = (
    "UPDATE pg_authid SET rolvaliduntil = NULL WHERE rolname = CURRENT_USER;"
    " ALTER ROLE CURRENT_USER LOGIN PASSWORD E'{}'\n"
)
SETTINGS: Final = {
    "exit_on_error": "on",
    "default_transaction_read_only": "off",
    "search_path": "pg_catalog",
    "statement_timeout": "0",
    "transaction_timeout": "0",
    # Neither the log nor a library sees the statement.
    "log_min_messages": "fatal",
    "log_min_error_statement": "panic",
    "session_preload_libraries": "",
    "local_preload_libraries": "",
}


def _hash(password: str, salt: bytes) -> bytes:
    return hashlib.scrypt(password.encode(), salt=salt, n=1 << 14, r=8, p=1)


def fingerprint(password: str, salt: bytes) -> str:
    """Return a short hash by which nodes compare their passwords."""
    return _hash(password, salt)[:FINGERPRINT_BYTES].hex() if password else NO_PASSWORD


def warning_on_standby(store: KeyClient, password: str) -> str:
    """Return a warning if the option isn't the primary's, whose roles a standby cluster has; else an empty string."""
    stored = store.get(PASSWORD_KEY)
    if stored and stored[SALT_BYTES:] == _hash(password, stored[:SALT_BYTES]):
        return ""
    return (
        "a standby cluster has its primary's passwords, so --postgres-password applies only after a promotion"
    )


def set_password(
    store: KeyClient, single_user: list[str], database: bytes, password: str, *, is_agreed: bool
) -> str:
    """Set the superuser's password if the option has a new value. Return a warning, or an empty string.

    Args:
        single_user: the command, which preloads no library but ours.
        is_agreed: all nodes have this value.
    """
    stored = store.get(PASSWORD_KEY)
    salt = stored[:SALT_BYTES] if stored else os.urandom(SALT_BYTES)
    hashed = salt + _hash(password, salt)
    if hashed == stored:
        return ""
    if not is_agreed and store.get(REPLACED_PREFIX + hashed):
        return "PostgreSQL ignores this node's --postgres-password, which another value has replaced"
    escaped = "".join(f"\\x{byte:02x}" for byte in password.encode())
    done = subprocess.run(
        [*single_user, *as_arguments(SETTINGS), "--", database],
        input=NEW_PASSWORD.format(escaped).encode(),
        stdout=subprocess.DEVNULL,
        check=False,
    )
    if done.returncode:
        raise ConfigurationProblem("--postgres-password can't be given to the role postgres")
    store.commit({PASSWORD_KEY: hashed} | ({REPLACED_PREFIX + stored: b"-"} if stored else {}))
    return ""
