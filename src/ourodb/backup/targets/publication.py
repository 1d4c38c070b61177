"""A run's first and last steps in the target: it takes a name, and in the end writes its manifest or gives up.

The metadata log lets one run count at a time, but a run can be suspended between any question and its next step. It may
wake after newer runs have ended, and a prune has deleted its objects. So it asks before it writes its manifest, and
again afterwards. If it still counts then, no newer run had begun, and every later prune sees the manifest. Only then
does it delete its note in ``runs``. As long as that note is there, readers check the manifest's objects by themselves,
and neither a prune nor an upload relies on it.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Sequence
from uuid import UUID

from msgspec.structs import replace
from xxhash import xxh3_128_hexdigest

from ourodb.backup.log import segments
from ourodb.backup.log.bases import timeline_after
from ourodb.backup.manifest import (
    ENCRYPTED_FORMAT,
    Backup,
    Copy,
    Cut,
    Encryption,
    File,
    encode_backup,
    enveloped,
)
from ourodb.backup.targets import claims
from ourodb.backup.targets.encryption import encrypt, hints_of, is_encrypted
from ourodb.backup.targets.retention import hidden_contents
from ourodb.backup.targets.target import (
    DAMAGED,
    ENCRYPTED,
    OBJECTS,
    OWNER,
    RUNS,
    Target,
    TargetError,
    in_order,
    lacking,
    manifest_path,
    mark_of,
    number_of,
    run_path,
    schema_path,
)
from ourodb.errors import OuroError


class Displaced(OuroError):
    """The run no longer counts."""

    def __init__(self) -> None:
        super().__init__("a newer backup has taken the place of this one, or it has run for more than a day")


class Incomplete(OuroError):
    """The target lacks objects that the run has uploaded or taken over."""


def check_writable(target: Target, random: str) -> None:
    """Raises TargetError unless this process can write and delete there."""
    target.put(path := f"{RUNS}/{random}", b"")
    target.delete(path)


def begin(target: Target, random: str) -> str:
    """Note a new run in the target, and return its name: a number higher than any there, and ``random``.

    The run must have begun in the metadata log. Else another could overtake it with a higher number, and a prune would
    take it for an old one.
    """
    taken = _names_in(target)
    name = f"{number_of(taken[-1]) + 1 if taken else 1:06}-{random}"
    target.put(run_path(name), name.encode())
    return name


def _names_in(target: Target) -> list[str]:
    # In the order in which a run's traces come and go.
    return in_order([*target.folders(RUNS), *target.folders(OBJECTS), *target.names()])


def check_sees_run(target: Target, name: str) -> None:
    """Raises TargetError unless this machine finds at the target's address what the runner wrote there."""
    if name not in target.folders(RUNS):
        raise TargetError(
            f"it doesn't find at {target.address} what this command wrote there. All nodes must reach the same place by"
            " that address; or name a plain folder, and this command fetches the files"
        )


def check_owner(target: Target, cluster_id: UUID) -> None:
    """Raises TargetError if the target has the backups of another cluster: one's prune would delete the other's."""
    # A former primary may complete a backup after the promotion, so the newest one doesn't tell.
    if owner := claims.owner_by(claims.claims_in(target)):
        if owner != claims.pseudonym_of(cluster_id):
            raise TargetError(
                f"another cluster has taken {target.address} over; give this one a folder or a prefix of its own. If"
                " it replaces that one for good, restore from the target, and then add --take-over"
            )
        return
    newest = target.newest()
    if newest is None:
        return
    notes = _takeovers(target, newest)
    is_owner = notes == [_takeover_path(newest, cluster_id)] if notes else _is_of(newest, cluster_id)
    if not is_owner:
        which = "" if newest.is_outline or notes else f" ({newest.cut.cluster_id})"
        raise TargetError(
            f"{target.address} has the backups of another cluster{which}; give each cluster a folder or a prefix of"
            " its own. If this cluster replaces that one for good, restore from the target, and then add --take-over"
        )


def check_may_take_over(target: Target, cluster_id: UUID, restored: Collection[str]) -> None:
    """Raises TargetError unless the cluster's data come from the target, or the target has a backup of it.

    Otherwise the newest backup there would become that of an unrelated or empty cluster, and prunes would follow.

    Args:
        restored: the names of the backups that the cluster's last restore has read, and of the timeline from which it
            was promoted. A standby's backup may have been pruned long ago.
    """
    names = target.names()
    if (
        names
        and {*names, *segments.timelines_in(target)}.isdisjoint(restored)
        and not any(_is_of(backup, cluster_id) for backup in target.each_backup(reversed(names)))
    ):
        check_owner(target, cluster_id)


def take_over(target: Target, cluster_id: UUID) -> None:
    """Let only this cluster write the target's next backup. From then on, that backup shows whose the target is."""
    found, own = claims.claims_in(target), claims.pseudonym_of(cluster_id)
    if owner := claims.owner_by(found):
        if owner != own and not claims.put_claim(target, claims.Claim(claims.next_number(found), own)):
            raise TargetError(f"another cluster has taken {target.address} over just now")
    elif (newest := target.newest()) is not None:
        target.delete(*_takeovers(target, newest))
        if not _is_of(newest, cluster_id):
            target.put(_takeover_path(newest, cluster_id), b"")


def _takeovers(target: Target, newest: Backup) -> list[str]:
    return [path for path in target.list(OWNER) if re.fullmatch(rf"{OWNER}/after-{newest.name}-\w+", path)]


def _takeover_path(newest: Backup, cluster_id: UUID) -> str:
    return f"{OWNER}/after-{newest.name}-{_hidden(cluster_id).hex}"


def _is_of(backup: Backup, cluster_id: UUID) -> bool:
    return backup.cut.cluster_id in (cluster_id, _hidden(cluster_id))


def _hidden(cluster_id: UUID) -> UUID:
    return UUID(claims.pseudonym_of(cluster_id))


def check_kind(target: Target, *, encrypts: bool) -> None:
    """Raises TargetError if the target would get both plain and encrypted backups."""
    has_encrypted = target.is_for_encrypted()
    if not has_encrypted and (newest := target.newest()) is not None:
        has_encrypted = newest.encryption is not None
    if has_encrypted and not encrypts:
        raise TargetError(
            f"{target.address} is for encrypted backups; add --encrypt-to with the public key, or name another target"
        )
    if encrypts and not has_encrypted and _names_in(target):
        raise TargetError(
            f"{target.address} has unencrypted backups, or parts of one; give the encrypted ones a new folder or"
            " prefix, and delete this one once you can do without it"
        )


def note_encrypted(target: Target) -> None:
    """Keep plain backups out of a target that has passed ``check_kind``."""
    target.put(ENCRYPTED, enveloped(b'"this target has only encrypted backups"', ENCRYPTED_FORMAT))


def publish(
    target: Target,
    backup: Backup,
    schema: str,
    is_current: Callable[[], bool],
    recipients: Sequence[str] = (),
) -> Backup:
    """Make a run a backup, and return it. If this raises, the caller has to ``abandon`` the run.

    Args:
        schema: as statements.
        is_current: asks the metadata log whether the run still counts.
        recipients: the public keys of its objects, if they are encrypted.
    Raises:
        Displaced, Incomplete, TargetError.
    """
    check_owner(target, backup.cut.cluster_id)
    _check(target, backup, is_current)
    statements = schema.encode()
    if recipients:
        assert all(map(is_encrypted, backup.objects))
        statements = encrypt(statements, recipients)
        encryption = Encryption(
            hints_of(recipients), hidden_contents(backup), timeline=timeline_after(backup)
        )
        backup = replace(backup, encryption=encryption)
    target.put(schema_path(backup.name), statements)
    backup = replace(backup, schema_checksum=xxh3_128_hexdigest(statements))
    target.put(
        manifest_path(backup.name), encode_backup(_outline(backup, recipients) if recipients else backup)
    )
    _check(target, backup, is_current)
    target.delete(run_path(backup.name))
    return backup


def _outline(backup: Backup, recipients: Sequence[str]) -> Backup:
    """All that the target's owner may see. It names each field, so that a new one stays hidden."""
    assert backup.encryption is not None
    copies = tuple(
        Copy(
            copy.node,
            (),
            files=tuple(File("", one.size, object=one.object) for one in copy.files if one.object),
        )
        for copy in backup.cut.copies
    )
    return Backup(
        backup.name,
        backup.version,
        backup.ended_us,
        Cut(_hidden(backup.cut.cluster_id), backup.cut.moment_us, b"", copies),
        backup.uploaded_bytes,
        backup.schema_checksum,
        replace(backup.encryption, manifest=encrypt(encode_backup(backup), recipients).decode()),
    )


def _check(target: Target, backup: Backup, is_current: Callable[[], bool]) -> None:
    marks = target.list(DAMAGED)
    lacked = lacking(backup, target.list(OBJECTS)) or [
        path for path in backup.objects if mark_of(path) in marks
    ]
    if not is_current():
        raise Displaced
    if lacked:
        raise Incomplete(f"{target.address}/{lacked[0]} was deleted or damaged while the backup ran")


def abandon(target: Target, name: str) -> None:
    """Take back all that a run wrote, except for its objects: the next run takes those over."""
    target.delete(manifest_path(name), schema_path(name), run_path(name))
