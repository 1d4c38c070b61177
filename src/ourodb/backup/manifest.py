"""The manifest of a backup of the cluster: its moment, its schema, and which rows to read from which files.

A manifest is JSON: ``{"format": 1, "checksum": ..., "backup": {...}}``. The checksum covers the bytes of ``backup``,
and has the format as its seed: a flipped bit in that number is damage, not a newer format. All formats keep this.
Fields may be added with defaults; anything else is a new format.

The manifest of an encrypted backup is an *outline*: only what uploads and prunes need, without names, keys of rows or
checksums of files. Its ``encryption.manifest`` has the whole manifest, encrypted.
"""

from __future__ import annotations

from typing import Annotated, Final
from uuid import UUID

import msgspec
from xxhash import xxh3_128_hexdigest

from ourodb.errors import StoreDamaged, StoreError

FORMAT: Final = 1
PIECES_FORMAT: Final = 2
"""Of a backup with ``Cut.has_pieces``, which older releases would restore wrongly."""
ENCRYPTED_FORMAT: Final = 3

FORCED: Final = (
    "a range of keyspace {} went on without its majority before backup {}, which may lack some of its writes"
)
"""The warning for a keyspace of ``Cut.forced``, and its backup."""


class Span(msgspec.Struct, frozen=True, omit_defaults=True):
    """The positions [start, end) of all tables of a keyspace.

    Attributes:
        end: None: to the last.
        since_us: with leaders, the earliest moment as of which a copy has these rows.
    """

    keyspace: str
    start: bytes = b""
    end: bytes | None = None
    since_us: int = 0


class File(msgspec.Struct, frozen=True, omit_defaults=True):
    """One file of a node's store.

    Attributes:
        name: in the store's folder. A reader makes a file of this name, so it is never a path.
        checksum: XXH3-128, in hexadecimal.
        object: its path in the target; empty if the backup doesn't need the file.
        family: of a data file (``storage.engine.families``); empty for the small files that open the store.
        level: of a data file in the engine's tree.
        first, last: a data file's least and greatest key.
    """

    name: Annotated[str, msgspec.Meta(pattern="^[^/]*$")]
    size: int
    checksum: str = ""
    object: str = ""
    family: str = ""
    level: int = 0
    first: bytes = b""
    last: bytes = b""


class CatalogEntry(msgspec.Struct, frozen=True, array_like=True):
    """A database, a schema or a table of PostgreSQL (``contents.postgres_tables``).

    Attributes:
        catalog: the OID of pg_database, pg_namespace or pg_class.
        database, schema: the OIDs of those that contain it, or 0.
        dropped_us: when it was dropped; 0 if it exists at the backup's moment.
    """

    catalog: int
    database: int
    oid: int
    name: str
    schema: int
    dropped_us: int


class Copy(msgspec.Struct, frozen=True, omit_defaults=True):
    """One node's store at the time of a backup.

    Attributes:
        spans: what is read from it. On the ring several copies have each position, and their rows are merged.
        admin: HOST:PORT of the node's admin port.
        catalog: the entries in its spans; nodes before 0.5.0 list none.
    """

    node: int
    spans: tuple[Span, ...]
    admin: str = ""
    files: tuple[File, ...] = ()
    catalog: tuple[CatalogEntry, ...] = ()


class Cut(msgspec.Struct, frozen=True, omit_defaults=True):
    """Copies of stores that together have all rows of a cluster.

    Attributes:
        moment_us: keyspaces with leaders are as of then; those of the ring have what was acknowledged before.
        view: schema, its history, roles and members (``cluster.metadata.snapshot``).
        without: the keyspaces that the operator left out.
        has_pieces: PostgreSQL's keys may lack an old value from before their first record (``storage.write.pieces``).
        forced: keyspaces with a range that went on without its majority since the last backup; they may lack writes.
        admins: HOST:PORT of the admin ports of all nodes that answered.
    """

    cluster_id: UUID
    moment_us: int
    view: bytes
    copies: tuple[Copy, ...]
    without: tuple[str, ...] = ()
    forced: tuple[str, ...] = ()
    admins: tuple[str, ...] = ()
    has_pieces: bool = False


class Encryption(msgspec.Struct, frozen=True, omit_defaults=True):
    """What an encrypted backup adds (``targets.encryption``).

    Attributes:
        hints: the beginnings of its public keys.
        contents: ``retention.coverage``, in pseudonyms.
        manifest: in an outline, the whole manifest as a file of age.
        timeline: ``log.bases.timeline_after``. The segments' paths show it anyway.
    """

    hints: tuple[str, ...]
    contents: dict[str, str]
    manifest: str = ""
    timeline: str = ""


class Backup(msgspec.Struct, frozen=True, omit_defaults=True):
    """A complete backup.

    Attributes:
        name: its number in the target and a random part, such as ``000017-5f3a9c01``.
        version: of the OuroDB that wrote it.
        uploaded_bytes: what this backup added to the target.
        schema_checksum: of the schema's statements, which lie beside the manifest; empty: unknown.
    """

    name: str
    version: str
    ended_us: int
    cut: Cut
    uploaded_bytes: int = 0
    schema_checksum: str = ""
    encryption: Encryption | None = None

    @property
    def is_outline(self) -> bool:
        """Whether it is encrypted, and was read without its key."""
        return self.encryption is not None and bool(self.encryption.manifest)

    @property
    def objects(self) -> dict[str, File]:
        """The files that it needs, by their path in the target."""
        return {file.object: file for copy in self.cut.copies for file in copy.files if file.object}

    @property
    def size(self) -> int:
        """Bytes of its objects."""
        return sum(file.size for file in self.objects.values())


class _Envelope(msgspec.Struct, frozen=True):
    format: int
    checksum: str = ""
    backup: msgspec.Raw = msgspec.Raw(b"null")


def encode_backup(backup: Backup) -> bytes:
    """The content of a backup's manifest."""
    plain = PIECES_FORMAT if backup.cut.has_pieces else FORMAT
    return enveloped(msgspec.json.encode(backup), ENCRYPTED_FORMAT if backup.encryption else plain)


def enveloped(body: bytes, format_: int) -> bytes:
    """JSON with its format and its checksum."""
    return msgspec.json.encode(_Envelope(format_, xxh3_128_hexdigest(body, format_), msgspec.Raw(body)))


def decode_backup(content: bytes, where: str) -> Backup:
    """Inverse of ``encode_backup``.

    Args:
        where: names the manifest in errors.
    Raises:
        StoreError: it has a newer format.
        StoreDamaged: it isn't what was written.
    """
    try:
        envelope = msgspec.json.decode(content, type=_Envelope)
        if xxh3_128_hexdigest(bytes(envelope.backup), envelope.format % 2**64) != envelope.checksum:
            raise StoreDamaged(f"{where} is damaged: it doesn't match its checksum")
        if envelope.format > ENCRYPTED_FORMAT:
            raise StoreError(
                f"{where} has format {envelope.format}; this version of OuroDB reads up to {ENCRYPTED_FORMAT}"
            )
        return msgspec.json.decode(envelope.backup, type=Backup)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise StoreDamaged(f"{where} is damaged: {error}") from error
