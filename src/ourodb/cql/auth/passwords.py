"""Hashes passwords with bcrypt, in Cassandra's format, so that its hashes can be imported."""

from __future__ import annotations

import re
from base64 import b64encode
from typing import Final

import bcrypt

SALT_BYTES: Final = 16
ROUNDS: Final = 10
"""The bcrypt cost: two to this power iterations."""
ROUNDS_MAX: Final = 14
"""The highest cost of an imported hash. Each step doubles a login's time, and the format allows up to 31."""
LENGTH_MAX: Final = 72
"""bcrypt ignores a password's bytes after these."""
HASH: Final = re.compile(r"\$2[aby]?\$(\d\d)\$[./A-Za-z0-9]{53}")
_LETTERS: Final = bytes.maketrans(
    b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/",
    b"./ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789",
)


def hashed(password: str, salt: bytes) -> str:
    """Return the hash to store; takes tens of milliseconds.

    Args:
        salt: SALT_BYTES random bytes.
    """
    letters = b64encode(salt).rstrip(b"=").translate(_LETTERS)
    return bcrypt.hashpw(_encoded(password), b"$2a$%02d$%b" % (ROUNDS, letters)).decode()


def fits(password: str, kept: str) -> bool:
    """Whether the password matches the hash; takes as long as hashing."""
    try:
        return bcrypt.checkpw(_encoded(password), kept.encode())
    except ValueError:
        return False


def is_hash(text: str) -> bool:
    """Whether the text has the format of our hashes and Cassandra's."""
    return HASH.fullmatch(text) is not None


def rounds_of(kept: str) -> int:
    """Return a hash's cost; 0 if the text is no hash."""
    found = HASH.fullmatch(kept)
    return 0 if found is None else int(found[1])


def _encoded(password: str) -> bytes:
    return password.encode("utf-8", "surrogatepass")[:LENGTH_MAX]
