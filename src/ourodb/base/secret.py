"""Reads and creates the cluster's secret file, and proves to an admin port that a caller knows the secret.

An operator who runs nodes on a machine can read their secret, and so may administer them. A proof is valid for one port
and a few minutes, which limits what an impostor listening on that port gains from it.
"""

from __future__ import annotations

import hashlib
import hmac
import os
import secrets
import tempfile
from pathlib import Path
from typing import Final

from ourodb.config import expanded
from ourodb.errors import ConfigurationProblem

SECRET_BYTES: Final = 32
PROOF_SECONDS: Final = 300


def read_secret(path: Path) -> bytes:
    """Read the secret from a file.

    Raises:
        ConfigurationProblem: the file is unreadable or empty; an empty secret would let any node join.
    """
    try:
        secret = path.read_bytes().strip()
    except OSError as error:
        raise ConfigurationProblem(f"can't read the secret {path}: {error.strerror}") from error
    if not secret:
        raise ConfigurationProblem(f"the secret {path} is empty")
    return secret


def secret_of(said: str) -> bytes:
    """Resolve the value of ``--secret``: the secret itself, or @FILE. Raises as ``read_secret``."""
    return read_secret(expanded(said[1:])) if said.startswith("@") else said.encode()


def new_secret() -> bytes:
    return secrets.token_hex(SECRET_BYTES).encode()


def make_secret(path: Path, made: bytes | None = None) -> bytes:
    """Write ``made``, or a new secret, atomically to a file that only its owner can read, and return it.

    The caller must hold the folder, so that no other process creates a secret there meanwhile.

    Raises:
        FileExistsError: the file exists.
        OSError: it can't be written.
    """
    if path.exists():
        raise FileExistsError(path)
    made = made or new_secret()
    replace_file(path, made + b"\n")
    return made


def replace_file(path: Path, content: bytes, mode: int = 0o600) -> None:
    """Write a file atomically, since a node may be reading it; by default only its owner can. Raises OSError."""
    # Others may write to the folder: a name that they can guess could be a file that they have open.
    handle, name = tempfile.mkstemp(dir=path.parent, prefix=".")
    new = Path(name)
    try:
        with os.fdopen(handle, "wb") as file:
            os.fchmod(handle, mode)
            file.write(content)
            file.flush()
            os.fsync(handle)
        new.replace(path)
    except BaseException:
        new.unlink()
        raise


def sync_folder(folder: Path) -> None:
    """Make the names in a folder durable. Raises OSError."""
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def proof(secret: bytes, port: int, now_s: float) -> str:
    """Return a token that proves to this admin port that the caller knows the secret."""
    return f"{int(now_s)}.{_signed(secret, port, int(now_s))}"


def is_proof(text: str, secret: bytes, port: int, now_s: float) -> bool:
    """Whether ``text`` is a recent ``proof`` for this secret and port."""
    seconds, _, signed = text.partition(".")
    if not seconds.isdecimal() or len(seconds) > 12 or abs(now_s - int(seconds)) > PROOF_SECONDS:
        return False
    return hmac.compare_digest(signed.encode(), _signed(secret, port, int(seconds)).encode())


def _signed(secret: bytes, port: int, seconds: int) -> str:
    return hmac.new(secret, b"admin %d %d" % (port, seconds), hashlib.sha256).hexdigest()
