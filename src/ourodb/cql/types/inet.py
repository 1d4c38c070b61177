"""inet: IPv4 and IPv6 addresses, under unsigned comparison of their 4 or 16 bytes.

Ordered form: the first four bytes, then one that tells whether there are more, then those.
"""

from __future__ import annotations

import ipaddress
import re
from typing import Any, Final

from ourodb.cql.types.base import MARSHAL, SimpleType, not_a_value, quote_string
from ourodb.cql.types.ordered import (
    EMPTY_BYTES,
    VALUE,
    VALUE_BYTES,
    bad_marker,
    cut_short,
    decode_empty,
)
from ourodb.errors import InvalidRequest

_IPV4: Final = re.compile(r"\d{1,10}(?:\.\d{1,10}){0,3}", re.ASCII)

_IPV4_END: Final = 0x01
_IPV6_REST: Final = 0x02


class InetType(SimpleType):
    """Objects: ipaddress.IPv4Address and IPv6Address."""

    def validate(self, value: bytes) -> None:
        if len(value) not in (0, 4, 16):
            raise InvalidRequest(f"Expected 4 or 16 byte inetaddress; got {value.hex()}")

    def encode(self, obj: Any) -> bytes:
        if not isinstance(obj, (ipaddress.IPv4Address, ipaddress.IPv6Address)):
            raise not_a_value(self, obj)
        return obj.packed

    def decode(self, value: bytes) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
        if not value:
            return None
        return ipaddress.IPv4Address(value) if len(value) == 4 else ipaddress.IPv6Address(value)

    def parse(self, text: str) -> bytes:
        """Addresses only; a host's name isn't looked up. An IPv6 address that maps an IPv4 one becomes that."""
        if not text:
            return b""
        short = _IPV4.fullmatch(text)
        if short is not None:
            return _packed_ipv4(text, [int(part) for part in short[0].split(".")])
        inner = text[1:-1] if text[0] == "[" and text[-1] == "]" else text
        try:
            address = ipaddress.IPv6Address(inner)
        except ValueError:
            raise _no_address(text) from None
        if address.ipv4_mapped is not None:
            return address.ipv4_mapped.packed
        return address.packed

    def literal(self, value: bytes) -> str:
        """As Java prints it: all eight groups of an IPv6 address."""
        if not value:
            return "null"
        if len(value) == 4:
            return quote_string(".".join(map(str, value)))
        return quote_string(":".join(f"{value[i] << 8 | value[i + 1]:x}" for i in range(0, 16, 2)))

    def encode_ordered(self, value: bytes) -> bytes:
        if not value:
            return EMPTY_BYTES
        if len(value) == 4:
            return b"\x20%b\x01" % value
        return VALUE_BYTES + value[:4] + b"\x02" + value[4:]

    def decode_ordered(self, buf: bytes, offset: int) -> tuple[bytes, int]:
        if buf[offset] != VALUE:
            return decode_empty(buf, offset)
        start = offset + 1
        kind = buf[offset + 5]
        if kind == _IPV4_END:
            return buf[start : start + 4], offset + 6
        end = offset + 18
        if kind != _IPV6_REST:
            raise bad_marker(buf, offset + 5)
        if end > len(buf):
            raise cut_short(buf, offset)
        return buf[start : start + 4] + buf[start + 5 : end], end


def _packed_ipv4(text: str, parts: list[int]) -> bytes:
    """As Java reads them: ``10.1`` is 10.0.0.1, and zeros in front of a number mean nothing."""
    *heads, last = parts
    if max(heads, default=0) > 255 or last >= 1 << 8 * (4 - len(heads)):
        raise _no_address(text)
    return bytes(heads) + last.to_bytes(4 - len(heads), "big")


def _no_address(text: str) -> InvalidRequest:
    return InvalidRequest(f"Unable to make inet address from '{text}'")


INET: Final = InetType("inet", MARSHAL + "InetAddressType", 0x10)
