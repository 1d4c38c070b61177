"""Encrypts backups to public keys, so that nodes can write them and can't read them.

Keys, manifests and schemas have the format of age (c2sp.org/age), by pyrage. Its cipher would add more than half to a
backup's processor time, so objects use envelope encryption: age encrypts a random key for each, and that key encrypts
the file by Cobblestone-128 (c2sp.org/chunked-encryption, AES-GCM), from ``cryptography``. An object has three parts:

    4,096 bytes  its key, as an armored file of age, and then zeros
    the file     a message of Cobblestone; its context is the object's path, so no other object passes for it
    16 bytes     XXH3-128 of the path and the two parts above, for ``verify`` without a key

So its size follows from the file's, and an upload can mend it in place.

Uploads and prunes have no private key, but must know a file or a table again. They compare *pseudonyms*: HMACs under
the cluster's random id, which the target has only in encrypted form. An object's pseudonym covers the public keys, so
a backup to other keys takes over no object.

The public keys come from the operator or the metadata log, never from the target, whose owner could put in others. A
manifest shows only their beginnings: age doesn't sign, so with a whole one that owner could forge a backup.

Nodes import this module, so each function imports the library that it needs.
"""

from __future__ import annotations

import hmac
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import IO, Final
from uuid import UUID

from xxhash import xxh3_128

from ourodb.backup.manifest import File
from ourodb.base.limits.backup import TARGET_CHUNK_BYTES
from ourodb.errors import StoreDamaged

SUFFIX: Final = ".enc"
KEY_BYTES: Final = 4096
CHECKSUM_BYTES: Final = 16
HINT_LENGTH: Final = 16
_HEADER_BYTES: Final = 56
_CHUNK_BYTES: Final = 16 << 10
_TAG_BYTES: Final = 16
"""These three are Cobblestone's."""

NOT_AUTHENTIC: Final = "was changed, or is another file: it doesn't decrypt"


class Altered(StoreDamaged):
    """An encrypted file isn't what was written."""

    def __init__(self, where: str, reason: str) -> None:
        super().__init__(f"{where} is damaged: it {reason}; ouro backup verify shows which backups are whole")
        self.reason = reason


def is_encrypted(path: str) -> bool:
    """Whether the object at this path is encrypted."""
    return path.endswith(SUFFIX)


def stored_size(file: File) -> int:
    """The size of a file's object."""
    return KEY_BYTES + _message_size(file.size) + CHECKSUM_BYTES if is_encrypted(file.object) else file.size


def plain_size(stored: int) -> int:
    """The size of the file whose encrypted object has so many bytes; the inverse of ``stored_size``."""
    chunks_bytes = max(stored - KEY_BYTES - CHECKSUM_BYTES - _message_size(0), 0)
    return chunks_bytes - chunks_bytes // (_CHUNK_BYTES + _TAG_BYTES) * _TAG_BYTES


def _message_size(size: int) -> int:
    return _HEADER_BYTES + size + (size // _CHUNK_BYTES + 1) * _TAG_BYTES


def pseudonym(cluster_id: UUID, kind: str, text: str = "") -> str:
    """32 hexadecimal digits that stand for a text. Without the cluster's id nobody can test a guess of it."""
    return hmac.digest(cluster_id.bytes, f"{kind} {text}".encode(), "sha256")[:16].hex()


def hints_of(recipients: Iterable[str]) -> tuple[str, ...]:
    """Enough of each public key for its owner to recognize it."""
    return tuple(f"{one[:HINT_LENGTH]}..." for one in recipients)


def encrypt(content: bytes, recipients: Sequence[str]) -> bytes:
    """An armored file of age."""
    import pyrage

    return bytes(pyrage.encrypt(content, [*map(pyrage.x25519.Recipient.from_str, recipients)], armored=True))


@dataclass(frozen=True, slots=True)
class Encryptor:
    """Names and encrypts the objects of one cluster, for some public keys."""

    recipients: Sequence[str]
    cluster_id: UUID

    def name_of(self, file: File) -> str:
        return (
            pseudonym(self.cluster_id, "object", " ".join([file.checksum, *sorted(self.recipients)])) + SUFFIX
        )

    def encrypted(self, path: str, chunks: Iterable[bytes]) -> Iterator[bytes | memoryview]:
        """The object at this path. Each part is valid until the next is taken."""
        running = xxh3_128(path.encode())
        for part in self._parts(path, chunks):
            running.update(part)
            yield part
        yield running.digest()

    def _parts(self, path: str, chunks: Iterable[bytes]) -> Iterator[bytes | memoryview]:
        from cryptography.cobblestone import Cobblestone128Encryptor

        key = Cobblestone128Encryptor.generate_key()
        wrapped = encrypt(key, self.recipients)
        assert len(wrapped) <= KEY_BYTES
        yield wrapped.ljust(KEY_BYTES, b"\x00")
        # Fresh memory for each chunk would cost more than the cipher.
        cipher, buffer = Cobblestone128Encryptor(key, path.encode()), memoryview(bytearray())
        for chunk in chunks:
            if len(buffer) < (size := _message_size(len(chunk) + _CHUNK_BYTES)):
                buffer = memoryview(bytearray(size))
            yield buffer[: cipher.update_into(chunk, buffer)]
        yield cipher.finalize()


@dataclass(frozen=True, slots=True)
class Identities:
    """Private keys. They stay in the memory of the operator's command and of its loaders."""

    keys: tuple[str, ...] = field(repr=False)

    @property
    def hints(self) -> tuple[str, ...]:
        """Of their public keys."""
        from pyrage import x25519

        return hints_of(str(x25519.Identity.from_str(key).to_public()) for key in self.keys)

    def decrypt(self, content: bytes, where: str) -> bytes:
        """Decrypt a file of age that should be for one of these keys. Raises Altered."""
        import pyrage

        try:
            return bytes(pyrage.decrypt(content, [*map(pyrage.x25519.Identity.from_str, self.keys)]))
        except pyrage.DecryptError:
            raise Altered(where, NOT_AUTHENTIC) from None

    def decrypted(self, file: File, parts: Iterator[bytes], where: str) -> Iterator[bytes]:
        """A file's content, from ``parts_of`` its object. Raises Altered."""
        from cryptography.cobblestone import Cobblestone128Decryptor
        from cryptography.exceptions import InvalidTag

        key = self.decrypt(next(parts).rstrip(b"\x00"), where)
        try:
            cipher = Cobblestone128Decryptor(key, file.object.encode())
        except ValueError:
            raise Altered(where, NOT_AUTHENTIC) from None
        try:
            yield from map(cipher.update, parts)
            yield cipher.finalize()
        except InvalidTag:
            raise Altered(where, NOT_AUTHENTIC) from None


def parts_of(file: File, stored: IO[bytes], where: str) -> Iterator[bytes]:
    """An object's encrypted key, and then its message in chunks. Raises Altered for a wrong size or checksum."""
    running, size, done = xxh3_128(file.object.encode()), stored_size(file), 0

    def read(count: int) -> bytes:
        nonlocal done
        part = b""
        while len(part) < count and (more := stored.read(count - len(part))):
            part += more
        done += len(part)
        if len(part) < count:
            raise Altered(where, f"has {done} bytes instead of {size}")
        return part

    while left := size - CHECKSUM_BYTES - done:
        part = read(min(left, TARGET_CHUNK_BYTES) if done else KEY_BYTES)
        running.update(part)
        yield part
    if read(CHECKSUM_BYTES) != running.digest():
        raise Altered(where, "doesn't match its checksum")
    if stored.read(1):
        raise Altered(where, f"has more than its {size} bytes")
