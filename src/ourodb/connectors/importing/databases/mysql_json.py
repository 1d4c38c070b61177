"""Prints MySQL's binary JSON, which its binlog has, as SELECT prints it. MariaDB stores JSON as text.

A document may hold decimals and times, so their binary forms are read here, for ``mysql_rows`` too. A library's
decoder gives Python's objects, and the comparison needs the server's very text.

Source: ``json_binary.h`` and ``wrapper_to_string`` in ``json_dom.cc`` of MySQL.
"""

from __future__ import annotations

import base64
import json
import struct
from decimal import Decimal
from typing import Final

_LITERAL, _DOUBLE, _STRING = 4, 11, 12
_INTEGERS: Final = {5: "<h", 6: "<H", 7: "<i", 8: "<I", 9: "<q", 10: "<Q"}
_DATE, _TIME, _DATETIMES, _DECIMAL, _VAR_STRING = 10, 11, (7, 12), 246, 253
_BYTES_FOR_DIGITS: Final = (0, 1, 1, 2, 2, 3, 3, 4, 4, 4)


def text(data: bytes) -> bytes:
    return (_value(data[0], data, 1) if data else "null").encode(errors="surrogateescape")


def decimal_size(precision: int, scale: int) -> int:
    return sum(_BYTES_FOR_DIGITS[digits] for digits in _groups(precision, scale))


def decimal_text(data: bytes, precision: int, scale: int) -> str:
    """The first bit is set unless the number is negative; then all bits are inverted."""
    is_negative = data[0] < 0x80
    data = bytes([data[0] ^ 0x80]) + data[1:]
    if is_negative:
        data = bytes(byte ^ 0xFF for byte in data)
    digits, at = "", 0
    for count in _groups(precision, scale):
        digits += f"{int.from_bytes(data[at : at + _BYTES_FOR_DIGITS[count]]):0{count}}"
        at += _BYTES_FOR_DIGITS[count]
    whole, fraction = digits[: precision - scale].lstrip("0") or "0", digits[precision - scale :]
    return ("-" if is_negative else "") + whole + (f".{fraction}" if scale else "")


def day_text(bits: int) -> str:
    year, month = divmod(bits >> 5, 13)
    return f"{year:04}-{month:02}-{bits & 31:02}"


def clock_text(bits: int) -> str:
    return f"{bits >> 12:02}:{bits >> 6 & 63:02}:{bits & 63:02}"


def _groups(precision: int, scale: int) -> list[int]:
    """Digits are stored in groups of nine, counted from the point."""
    whole = precision - scale
    return [count for count in (whole % 9, *[9] * (whole // 9 + scale // 9), scale % 9) if count]


def _value(type_: int, data: bytes, at: int) -> str:
    if type_ < _LITERAL:
        return _container(data, at, is_object=type_ < 2, width=4 if type_ % 2 else 2)
    if type_ == _LITERAL:
        return ("null", "true", "false")[data[at]]
    if type_ in _INTEGERS:
        return str(struct.unpack_from(_INTEGERS[type_], data, at)[0])
    if type_ == _DOUBLE:
        return _double(struct.unpack_from("<d", data, at)[0])
    if type_ == _STRING:
        return _string(_counted(data, at))
    return _opaque(data[at], _counted(data, at + 1))


def _container(data: bytes, start: int, *, is_object: bool, width: int) -> str:
    def number(at: int, size: int = width) -> int:
        return int.from_bytes(data[at : at + size], "little")

    count, keys = number(start), start + 2 * width
    entries = keys + (count * (width + 2) if is_object else 0)
    members = []
    for place in range(count):
        entry = entries + place * (width + 1)
        type_ = data[entry]
        is_inline = type_ in (_LITERAL, 5, 6) or (type_ in (7, 8) and width == 4)
        member = _value(type_, data, entry + 1 if is_inline else start + number(entry + 1))
        if is_object:
            key = keys + place * (width + 2)
            at = start + number(key)
            member = f"{_string(data[at : at + number(key + width, 2)])}: {member}"
        members.append(member)
    return ("{%s}" if is_object else "[%s]") % ", ".join(members)


def _counted(data: bytes, at: int) -> bytes:
    size = shift = 0
    while data[at] & 0x80:
        size |= (data[at] & 0x7F) << shift
        at, shift = at + 1, shift + 7
    size |= data[at] << shift
    return data[at + 1 : at + 1 + size]


def _string(data: bytes) -> str:
    return json.dumps(data.decode(errors="surrogateescape"), ensure_ascii=False)


def _double(number: float) -> str:
    """The shortest digits, with an exponent only if the number is very small, or very large and whole."""
    exact = Decimal(repr(number)).normalize()
    point, digits = exact.adjusted() + 1, len(exact.as_tuple().digits)
    if point >= -14 and (point <= 15 or digits > point):
        plain = format(exact, "f")
        return plain if "." in plain else f"{plain}.0"
    return format(exact, "e").replace("+", "")


def _opaque(type_: int, data: bytes) -> str:
    if type_ == _DECIMAL:
        return decimal_text(data[2:], data[0], data[1])
    if type_ in (_DATE, _TIME, *_DATETIMES):
        packed = int.from_bytes(data, "little", signed=True)
        bits, micros = divmod(abs(packed), 1 << 24)
        if type_ == _TIME:
            return f'"{"-" if packed < 0 else ""}{clock_text(bits)}.{micros:06}"'
        clock = "" if type_ == _DATE else f" {clock_text(bits & 0x1FFFF)}.{micros:06}"
        return f'"{day_text(bits >> 17)}{clock}"'
    if type_ == _VAR_STRING:
        return _string(data)
    return _string(b"base64:type%d:%s" % (type_, base64.encodebytes(data).rstrip()))
