"""From a stream of bytes to envelopes, for both ends of a connection and for all versions.

``EnvelopeDecoder`` walks over what arrived with one offset, and copies nothing but the bodies. An envelope that is what
its owner expects (version, opcode, no flags, size) becomes a tuple at once (``usual``). Everything else is put to the
owner, who knows the state of the connection: first the header, as soon as it is there, then the whole envelope.

In v3 and v4 the bytes are envelopes. In v5 they become segments after the handshake (``begin_segments``, which may
happen in the middle of a chunk): a self-contained segment is walked over like a chunk that must end with an envelope;
the pieces of a large envelope are gathered first.

Whatever the order in which bytes arrive, memory is bounded: by one body of ``body_bytes_max``, or one segment.
"""

from __future__ import annotations

from typing import Protocol

from ourodb.base.limits import LARGE_MESSAGE_BYTES, SEGMENT_PAYLOAD_BYTES_MAX
from ourodb.cql.wire.frames import HEADER_BYTES, Envelope, unpack_header
from ourodb.cql.wire.segments import SegmentDecoder
from ourodb.cql.wire.usual import take_expected
from ourodb.errors import ProtocolError

VERSION_OPEN = -1
"""As ``EnvelopeDecoder.version_byte``: every header is put to the owner."""

_LEGACY_VERSIONS = (1, 2)
_LEGACY_HEADER_BYTES = 8


class Owner(Protocol):
    """The connection that decides on what the decoder doesn't expect. Any method may call ``stop``, or change that."""

    def on_header(self, version: int, flags: int, stream: int, opcode: int, length: int) -> bool:
        """Decide whether to accept an envelope whose header has an unexpected version, length or stream.

        If not, the decoder skips its body and then calls ``on_skipped``, unless it was stopped.
        """
        ...

    def on_skipped(self) -> None:
        """Called when the body of an envelope that ``on_header`` refused has been skipped."""
        ...

    def on_envelope(self, version: int, flags: int, stream: int, opcode: int, body: bytes) -> Envelope | None:
        """Return what to deliver for an envelope with flags or an unexpected opcode, or None."""
        ...

    def on_broken(self, error: ProtocolError) -> None:
        """Called when the stream can't be decoded any further; the decoder has stopped."""
        ...


class EnvelopeDecoder:
    """Bytes in, envelopes out.

    Attributes:
        version_byte: the first byte of an expected header, or ``VERSION_OPEN``.
        opcodes: those that are delivered without asking the owner.
        body_bytes_max: bound of an expected body.
        stream_min: the lowest stream that may occur; those below 0 are put to the owner as whole envelopes.
        stopped: nothing more is decoded.
    """

    __slots__ = (
        "_large", "_large_bytes", "_large_seen", "_needed", "_owner", "_partial", "_segments", "_skip",
        "body_bytes_max", "opcodes", "stopped", "stream_min", "version_byte",
    )  # fmt: skip

    def __init__(self, owner: Owner, body_bytes_max: int, stream_min: int) -> None:
        self.version_byte = VERSION_OPEN
        self.opcodes: frozenset[int] = frozenset()
        self.body_bytes_max = body_bytes_max
        self.stream_min = stream_min
        self.stopped = False
        self._owner: Owner | None = owner
        self._segments: SegmentDecoder | None = None
        self._partial = bytearray()
        self._needed = 0
        self._skip = 0
        self._large = bytearray()
        self._large_bytes = 0
        self._large_seen = 0

    @property
    def buffered_bytes(self) -> int:
        """Bytes received that don't yet make an envelope."""
        segments = 0 if self._segments is None else self._segments.buffered_bytes
        return len(self._partial) + len(self._large) + segments

    def begin_segments(self, compressed: bool) -> None:
        """From the next byte on, the stream is segments."""
        self._segments = SegmentDecoder(compressed)

    def stop(self) -> None:
        """Decode nothing more, forget what is buffered and the owner."""
        self.stopped = True
        self._owner = None
        self._partial = bytearray()
        self._large = bytearray()

    def decode(self, data: bytes) -> list[Envelope]:
        """The envelopes that ``data`` completes."""
        envelopes: list[Envelope] = []
        if self._owner is None:
            return envelopes
        segments = self._segments
        if segments is None:
            partial = self._partial
            if partial:
                partial += data
                if len(partial) < self._needed:
                    return envelopes
                taken = self._take_large(partial, self._needed, envelopes)
                data = bytes(memoryview(partial)[taken:])
                self._partial = bytearray()
            elif self._skip:
                skipped = min(self._skip, len(data))
                self._skip -= skipped
                if self._skip:
                    return envelopes
                data = data[skipped:]
                assert self._owner is not None
                self._owner.on_skipped()
            offset = self._walk(data, envelopes)
            if self.stopped:
                return envelopes
            segments = self._segments
            if segments is None:
                if offset < len(data):
                    self._partial += data[offset:] if offset else data
                return envelopes
            data = data[offset:]
        for payload, self_contained in segments.decode(data):
            if not self_contained:
                self._gather(payload, envelopes)
            elif self._large_seen:
                self._break("A self-contained segment interrupts a message that spans segments")
            elif self._walk(payload, envelopes) != len(payload) or self._skip:
                if not self.stopped:
                    self._break("A self-contained segment ends in the middle of a message")
            if self.stopped:
                return envelopes
        if segments.error is not None:
            self._fail(segments.error)
        return envelopes

    def _walk(self, data: bytes, envelopes: list[Envelope]) -> int:
        """Deliver the envelopes in ``data``; returns where the first incomplete one starts."""
        version_byte, opcodes, body_bytes_max = self.version_byte, self.opcodes, self.body_bytes_max
        segments = self._segments
        offset = 0
        size = len(data)
        length: int
        while True:
            offset = take_expected(data, offset, version_byte, opcodes, body_bytes_max, envelopes)
            start = offset + HEADER_BYTES
            if start > size:
                self._needed = HEADER_BYTES
                if version_byte == VERSION_OPEN and size - offset == _LEGACY_HEADER_BYTES:
                    self._judge_legacy(data, offset)
                return offset
            version, flags, stream, opcode, length = unpack_header(data, offset)
            end: int = start + length
            owner = self._owner
            assert owner is not None
            if version != version_byte or length > body_bytes_max or stream < self.stream_min:
                if not owner.on_header(version, flags, stream, opcode, length):
                    if self.stopped:
                        return offset
                    if end > size:
                        self._skip = end - size
                        return size
                    owner.on_skipped()
                    offset = end
                    continue
            if end > size:
                self._needed = HEADER_BYTES + length
                return offset
            envelope = owner.on_envelope(version, flags, stream, opcode, data[start:end])
            if envelope is not None:
                envelopes.append(envelope)
            if self.stopped or self._segments is not segments:
                return end
            version_byte, opcodes, body_bytes_max = self.version_byte, self.opcodes, self.body_bytes_max
            offset = end

    def _take_large(self, data: bytearray, end: int, envelopes: list[Envelope]) -> int:
        """Deliver the envelope with which ``data`` begins, if it is large and an expected one: its body is copied once.

        Returns:
            Where it ends, or 0.
        """
        if end <= LARGE_MESSAGE_BYTES:
            return 0
        version, flags, stream, opcode, length = unpack_header(data)
        if (
            version != self.version_byte
            or opcode not in self.opcodes
            or flags
            or stream < 0
            or length > self.body_bytes_max
        ):
            return 0
        with memoryview(data) as view:
            envelopes.append((stream, opcode, 0, bytes(view[HEADER_BYTES:end]), None))
        return end

    def _judge_legacy(self, data: bytes, offset: int) -> None:
        """v1 and v2 had headers of 8 bytes; a message without a body would be waited for in vain."""
        version, flags, stream, opcode, length = unpack_header(data[offset:] + b"\0")
        if version in _LEGACY_VERSIONS and self._owner is not None:
            self._owner.on_header(version, flags, stream, opcode, length)

    def _gather(self, payload: bytes, envelopes: list[Envelope]) -> None:
        """Take in one piece of an envelope that spans segments."""
        self._large_seen += len(payload)
        if self._large_bytes == 0:
            self._large += payload
            if self._large_seen < HEADER_BYTES:
                return
            version, flags, stream, opcode, length = unpack_header(self._large)
            if version != self.version_byte or length > self.body_bytes_max or stream < self.stream_min:
                owner = self._owner
                assert owner is not None
                if not owner.on_header(version, flags, stream, opcode, length):
                    if self.stopped:
                        return
                    self._large.clear()
            self._large_bytes = HEADER_BYTES + length
        elif self._large:
            self._large += payload
        if self._large_seen < self._large_bytes:
            return
        if self._large_seen > self._large_bytes:
            self._break("A message that spans segments is followed by another in its last segment")
            return
        whole, self._large = self._large, bytearray()
        self._large_bytes = self._large_seen = 0
        if whole:
            if not self._take_large(whole, len(whole), envelopes):
                self._walk(bytes(whole), envelopes)
        else:
            assert self._owner is not None
            self._owner.on_skipped()

    def _break(self, message: str) -> None:
        self._fail(ProtocolError(message, fatal=True))

    def _fail(self, error: ProtocolError) -> None:
        owner = self._owner
        self.stop()
        if owner is not None:
            owner.on_broken(error)


assert HEADER_BYTES < SEGMENT_PAYLOAD_BYTES_MAX
