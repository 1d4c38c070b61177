"""The options of ``ouro restore``, its error, and its progress."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

TIMEOUT_S = 60.0
"""How long the cluster may accept nothing before a restore gives up."""


class RestoreError(Exception):
    """The restore can't proceed; the message is one line for the operator."""


class Progress(Protocol):
    def __call__(self, stage: str, count: int, total: int | None = None, words: str = "") -> None:
        """A stage has done ``count`` more of its ``total`` bytes; None leaves the total as it is."""


@dataclass(frozen=True, slots=True)
class RestoreOptions:
    """The options of a restore into a cluster.

    Attributes:
        sources: the folders of snapshots, or one target of backups.
        keyspaces: NAME or NAME=NEW; empty: all of them.
        replication: a factor, or the map of CREATE KEYSPACE.
        tables: [KEYSPACE.]NAME[=NEW]; empty: all of them.
        merge: add rows to keyspaces that an earlier restore created.
        as_keyspace: the keyspace, of either kind, that receives one keyspace's rows; it is created if missing.
        resume_at: KEYSPACE.TABLE:TOKEN, where an earlier restore ended.
        retry_timeout_s: how long the cluster may accept nothing.
        backup: the name or the number of a backup.
        at: a moment, as the operator wrote it.
        replace: the restored tables take the place of those that exist.
        identity_files: have the private keys of encrypted backups.
        follow: the cluster becomes a standby, which goes on replaying the change log.
    """

    sources: Sequence[str]
    keyspaces: Sequence[str] = ()
    replication: str | None = None
    consistency: str = "QUORUM"
    merge: bool = False
    as_keyspace: str | None = None
    resume_at: str | None = None
    retry_timeout_s: float = TIMEOUT_S
    tables: Sequence[str] = ()
    backup: str | None = None
    at: str | None = None
    replace: bool = False
    identity_files: Sequence[str] = ()
    follow: bool = False

    @property
    def is_everything(self) -> bool:
        """Whether it names no keyspace and no table."""
        return not (self.keyspaces or self.tables or self.as_keyspace)
