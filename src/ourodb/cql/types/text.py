"""Types that are ordered by unsigned comparison of their bytes: text, ascii, blob, and unknown custom types."""

from __future__ import annotations

from typing import Any, Final

from ourodb.cql.types.base import MARSHAL, SimpleType, not_a_value, quote_string
from ourodb.cql.types.ordered import (
    COMPLEMENT,
    EMPTY_BYTES,
    EMPTY_DESC,
    VALUE,
    VALUE_DESC,
    decode_empty,
)
from ourodb.errors import InvalidRequest


class BytesOrderedType(SimpleType):
    """The order of text, ascii, blob and custom types: bytes of variable length under unsigned comparison."""

    def encode_ordered(self, value: bytes) -> bytes:
        if not value:
            return EMPTY_BYTES
        if 0 in value:
            value = value.replace(b"\x00", b"\x00\xff")
        return b"\x20%b\x00\x01" % value

    def decode_ordered(self, buf: bytes, offset: int) -> tuple[bytes, int]:
        if buf[offset] != VALUE:
            return decode_empty(buf, offset)
        # Every 0x00 of the value is followed by 0xFF, so the first 0x00 0x01 is the end.
        end = buf.index(b"\x00\x01", offset + 1)
        value = buf[offset + 1 : end]
        if 0 in value:
            value = value.replace(b"\x00\xff", b"\x00")
        return value, end + 2

    def decode_ordered_desc(self, buf: bytes, offset: int) -> tuple[bytes, int]:
        if buf[offset] != VALUE_DESC:
            return decode_empty(buf, offset, EMPTY_DESC)
        end = buf.index(b"\xff\xfe", offset + 1)
        value = buf[offset + 1 : end].translate(COMPLEMENT)
        if 0 in value:
            value = value.replace(b"\x00\xff", b"\x00")
        return value, end + 2

    def compare(self, left: bytes, right: bytes) -> int:
        return -1 if left < right else (1 if left > right else 0)


class TextType(BytesOrderedType):
    """text, which CQL also calls varchar. Objects: str. '' is the empty value."""

    def validate(self, value: bytes) -> None:
        if not value.isascii():
            try:
                value.decode()
            except UnicodeDecodeError:
                raise InvalidRequest("String didn't validate.") from None

    def encode(self, obj: Any) -> bytes:
        try:
            return str.encode(obj)
        except TypeError, UnicodeEncodeError:
            raise not_a_value(self, obj) from None

    def decode(self, value: bytes) -> str:
        return value.decode()

    def parse(self, text: str) -> bytes:
        return self.encode(text)

    def literal(self, value: bytes) -> str:
        return quote_string(value.decode())


class AsciiType(BytesOrderedType):
    """Objects: str. '' is the empty value."""

    def validate(self, value: bytes) -> None:
        if not value.isascii():
            byte = next(byte for byte in value if byte > 0x7F)
            # Java prints the byte signed.
            raise InvalidRequest(f"Invalid byte for ascii: {byte - 0x100}")

    def encode(self, obj: Any) -> bytes:
        try:
            return str.encode(obj, "ascii")
        except TypeError, UnicodeEncodeError:
            raise not_a_value(self, obj) from None

    def decode(self, value: bytes) -> str:
        return value.decode("ascii")

    def parse(self, text: str) -> bytes:
        try:
            return text.encode("ascii")
        except UnicodeEncodeError as error:
            units = 2 if ord(text[error.start]) > 0xFFFF else 1
            raise InvalidRequest(
                "Invalid ASCII character in string literal: "
                f"java.nio.charset.UnmappableCharacterException: Input length = {units}"
            ) from None

    def literal(self, value: bytes) -> str:
        return quote_string(value.decode("ascii"))


class BlobType(BytesOrderedType):
    """Objects: bytes. 0x is the empty value. ``parse`` takes the hex digits without the 0x."""

    def validate(self, value: bytes) -> None:
        pass

    def encode(self, obj: Any) -> bytes:
        if not isinstance(obj, (bytes, bytearray, memoryview)):
            raise not_a_value(self, obj)
        return bytes(obj)

    def decode(self, value: bytes) -> bytes:
        return value

    def literal(self, value: bytes) -> str:
        return "0x" + value.hex()


class CustomType(BlobType):
    """A type known only by its Java class: bytes to us, in byte order."""

    def __init__(self, class_name: str) -> None:
        super().__init__(f"'{class_name}'", class_name, None, any_bytes=True)


TEXT: Final = TextType("text", MARSHAL + "UTF8Type", 0x0D)
ASCII: Final = AsciiType("ascii", MARSHAL + "AsciiType", 0x01)
BLOB: Final = BlobType("blob", MARSHAL + "BytesType", 0x03, any_bytes=True)
