"""Formats and parses values as PostgreSQL does, for the types where DuckDB differs."""

from __future__ import annotations

import ipaddress
import math
import re
from collections.abc import Callable
from decimal import Decimal
from fractions import Fraction
from typing import Final

from ourodb.cql.types.inet import INET
from ourodb.errors import InvalidRequest
from ourodb.sql.translate.numeric import Function

Interval = tuple[int, int, int]
"""Months, days and microseconds."""

_MONTHS: Final = {"year": 12, "decade": 120, "century": 1200, "millennium": 12000, "month": 1}
_DAYS: Final = {"week": 7, "day": 1}
_MICROSECONDS: Final = {
    "hour": 3_600_000_000,
    "minute": 60_000_000,
    "second": 1_000_000,
    "millisecond": 1_000,
    "microsecond": 1,
}
_UNITS: Final = {
    "y": "year",
    "yr": "year",
    "dec": "decade",
    "c": "century",
    "cent": "century",
    "centuries": "century",
    "mil": "millennium",
    "millennia": "millennium",
    "mon": "month",
    "w": "week",
    "d": "day",
    "h": "hour",
    "hr": "hour",
    "m": "minute",
    "min": "minute",
    "s": "second",
    "sec": "second",
    "ms": "millisecond",
    "msec": "millisecond",
    "us": "microsecond",
    "usec": "microsecond",
}
"""Other names; an s at the end may always stand."""
_ISO: Final = {"Y": "year", "W": "week", "D": "day", "H": "hour", "S": "second"}
_DAY: Final = 86_400_000_000

_PARTS: Final = re.compile(
    r"(?P<ago>ago)\b"
    r"|(?P<sign>[-+]?)(?P<hours>\d+):(?P<minutes>\d+)(:(?P<seconds>\d+(\.\d*)?))?"
    r"|(?P<year>[-+]?\d+)-(?P<month>\d+)(?=\s|$)"
    r"|(?P<number>[-+]?(\d+(\.\d*)?|\.\d+))\s*(?P<unit>[a-z]+)?",
    re.IGNORECASE,
)


def read_interval(text: str, unit: str = "second") -> Interval:
    """Parse an interval; a bare number is in ``unit``.

    Raises:
        InvalidRequest: it can't be parsed.
    """
    wrong = InvalidRequest(f'invalid input syntax for type interval: "{text}"')
    months, days, microseconds = Fraction(0), Fraction(0), Fraction(0)

    def add(number: str, unit: str) -> None:
        nonlocal months, days, microseconds
        amount = Fraction(number)
        if unit in _MONTHS:
            whole = int(amount * _MONTHS[unit])
            months += whole
            if unit == "month":
                # What is left of a year is rounded to months, what is left of a month is days.
                days += (amount - whole) * 30
        elif unit in _DAYS:
            days += amount * _DAYS[unit]
        elif unit in _MICROSECONDS:
            microseconds += amount * _MICROSECONDS[unit]
        else:
            raise wrong

    rest = text.strip().lower().removeprefix("@").strip()
    if not rest:
        raise wrong
    if rest[0] == "p" and rest[1:2] in "0123456789-+t.":
        date, _, time = rest[1:].partition("t")
        for part, names in ((date, {**_ISO, "M": "month"}), (time, {**_ISO, "M": "minute"})):
            if re.fullmatch(r"([-+]?[\d.]+[a-z])*", part) is None:
                raise wrong
            for number, name in re.findall(r"([-+]?[\d.]+)([a-z])", part):
                add(number, names.get(name.upper(), ""))
        rest = ""
    is_ago = False
    while rest:
        match = _PARTS.match(rest)
        if match is None or is_ago:
            raise wrong
        found = match.groupdict()
        if found["ago"]:
            is_ago = True
        elif found["hours"]:
            sign = found["sign"]
            if found["seconds"] is None and unit == "minute to second":
                add(f"{sign}{found['hours']}", "minute")
                add(f"{sign}{found['minutes']}", "second")
            else:
                add(f"{sign}{found['hours']}", "hour")
                add(f"{sign}{found['minutes']}", "minute")
                add(f"{sign}{found['seconds'] or 0}", "second")
        elif found["month"]:
            add(found["year"], "year")
            add(f"{'-' if found['year'][0] == '-' else ''}{found['month']}", "month")
        else:
            name = found["unit"] or unit.rpartition(" to ")[2]
            name = _UNITS.get(name) or _UNITS.get(name.rstrip("s")) or name.rstrip("s")
            add(found["number"], name)
        rest = rest[match.end() :].lstrip(" ,\t\n")
    whole_days = int(days)
    microseconds += (days - whole_days) * _DAY
    made = int(months), whole_days, round(microseconds)
    return (-made[0], -made[1], -made[2]) if is_ago else made


def write_interval(months: int, days: int, microseconds: int) -> str:
    """As ``intervalstyle = postgres`` has it."""
    parts: list[str] = []
    is_before = False
    years, months = divmod(abs(months), 12) if months >= 0 else [-part for part in divmod(-months, 12)]
    for amount, name in ((years, "year"), (months, "mon"), (days, "day")):
        if amount:
            plus = "+" if is_before and amount > 0 else ""
            parts.append(f"{plus}{amount} {name}{'' if amount == 1 else 's'}")
            is_before = amount < 0
    if microseconds or not parts:
        sign = "-" if microseconds < 0 else "+" if is_before else ""
        seconds, fraction = divmod(abs(microseconds), 1_000_000)
        clock = f"{seconds // 3600:02}:{seconds // 60 % 60:02}:{seconds % 60:02}"
        parts.append(sign + clock + (f".{fraction:06}".rstrip("0") if fraction else ""))
    return " ".join(parts)


def _scaled(months: int, days: int, microseconds: int, by: float, *, divides: bool = False) -> list[int]:
    """An interval times a number; what is left of months goes to days, of days to the time."""
    if divides and not by:
        raise InvalidRequest("division by zero")
    # As doubles, since PostgreSQL rounds there, too.
    exact_months, exact_days, exact_time = [
        part / by if divides else part * by for part in (months, days, microseconds)
    ]
    whole_months, whole_days = int(exact_months), int(exact_days)
    rest = round((exact_months - whole_months) * 30, 6)
    seconds = round((exact_days - whole_days + rest - int(rest)) * 86_400, 6)
    if abs(seconds) >= 86_400:
        whole_days += int(seconds / 86_400)
        seconds -= int(seconds / 86_400) * 86_400
    return [whole_months, whole_days + int(rest), round(exact_time + seconds * 1_000_000)]


def _float(digits: int) -> Callable[[str], str]:
    """Return a function that reformats DuckDB's shortest digits of a float as PostgreSQL prints them."""

    def written(text: str) -> str:
        value = Decimal(text)
        if value.is_nan():
            return "NaN"
        if value.is_infinite():
            return "Infinity" if value > 0 else "-Infinity"
        if value.is_zero():
            return "-0" if value.is_signed() else "0"
        value = value.normalize()
        place = value.adjusted()
        if -5 < place < digits:
            return format(value, "f")
        mantissa = format(value.scaleb(-place), "f")
        return f"{mantissa}e{'-' if place < 0 else '+'}{abs(place):02}"

    return written


def _digits(digits: int) -> Callable[[float], str]:
    """Return a function that keeps as many digits of a float as PostgreSQL's cast to numeric does."""
    return lambda value: format(Decimal(f"{value:.{digits}g}"), "f")


def _epoch(months: int, days: int, microseconds: int) -> int:
    """Microseconds, with a year of 365.25 days, and a month of 30."""
    years, months = int(months / 12), int(math.fmod(months, 12))
    return int((years * Fraction("365.25") + months * 30 + days) * _DAY) + microseconds


def read_boolean(text: str) -> bool:
    """Raises InvalidRequest: it is neither."""
    found = text.strip().lower()
    if found and ("true".startswith(found) or "yes".startswith(found) or found in ("on", "1")):
        return True
    if found and ("false".startswith(found) or "no".startswith(found) or found in ("of", "off", "0")):
        return False
    raise InvalidRequest(f'invalid input syntax for type boolean: "{text}"')


def read_integer(text: str) -> int:
    """Raises InvalidRequest: it isn't one."""
    if re.fullmatch(r"\s*[-+]?[0-9]+\s*", text) is None:
        raise InvalidRequest(f'invalid input syntax for type integer: "{text}"')
    return int(text)


def read_address(written: str) -> str | None:
    """Return the spelling that an address has in a column; None if the text isn't a whole address."""
    written = written.strip()
    try:
        if ":" in written:
            return str(ipaddress.IPv6Address(written.removesuffix("/128").strip("[]")))
        return str(INET.decode(INET.parse(written.removesuffix("/32")))) if written.count(".") == 3 else None
    except ValueError, InvalidRequest:
        return None


def _address(written: str) -> str:
    found = read_address(written)
    if found is None:
        raise InvalidRequest(f'invalid input syntax for type inet: "{written}"')
    return found


def _unmapped(written: str) -> str:
    """Return the IPv4 address that an IPv6 address maps; any other text as it is."""
    return str(INET.decode(INET.parse(written))) if read_address(written) == written else written


def read_array(written: str) -> list[str | None] | None:
    """Return the elements of ``{a, "b c", NULL}``; None if the text isn't in braces."""
    inner = re.fullmatch(r"\s*\{(.*)\}\s*", written, re.DOTALL)
    if inner is None:
        return None
    return [
        None if plain.strip().upper() == "NULL" else re.sub(r"\\(.)", r"\1", quoted or plain.strip())
        for quoted, plain in re.findall(r'"((?:[^"\\]|\\.)*)"|([^,\s][^,]*)', inner[1])
    ]


def read_bytes(text: str) -> bytes:
    """Raises InvalidRequest: it isn't bytea."""
    wrong = InvalidRequest(f'invalid input syntax for type bytea: "{text}"')
    if text.startswith("\\x"):
        try:
            return bytes.fromhex(text[2:])
        except ValueError:
            raise wrong from None
    if re.fullmatch(r"(?:[^\\]|\\\\|\\[0-3][0-7]{2})*", text, re.DOTALL) is None:
        raise wrong

    def escaped(match: re.Match[bytes]) -> bytes:
        return b"\\" if match[0] == b"\\\\" else bytes([int(match[0][1:], 8)])

    return re.sub(rb"\\\\|\\[0-3][0-7]{2}", escaped, text.encode())


def similar(pattern: str, escape: str = "\\") -> str:
    """Convert a SIMILAR TO pattern to a regular expression that matches a whole text."""
    made: list[str] = []
    is_escaped = in_brackets = False
    for each in pattern:
        if is_escaped:
            made.append(re.escape(each))
            is_escaped = False
        elif each == escape:
            is_escaped = True
        elif in_brackets:
            made.append("\\\\" if each == "\\" else each)
            in_brackets = each != "]"
        elif each == "[":
            made.append(each)
            in_brackets = True
        elif each in "%_":
            made.append(".*" if each == "%" else ".")
        elif each == "(":
            made.append("(?:")
        else:
            made.append("\\" + each if each in "\\.^$" else each)
    return f"(?s)^(?:{''.join(made)})$"


def functions() -> dict[str, Function]:
    """Return the functions to register in DuckDB, in the form of ``numeric.functions``."""
    text, parts = "VARCHAR", ["INTEGER", "INTEGER", "BIGINT"]
    return {
        "float8_text": (_float(15), [text], text),
        "float4_text": (_float(6), [text], text),
        "interval_text": (write_interval, parts, text),
        "interval_multiplied": (lambda m, d, us, by: _scaled(m, d, us, by), [*parts, "DOUBLE"], "BIGINT[]"),
        "interval_divided": (
            lambda m, d, us, by: _scaled(m, d, us, by, divides=True),
            [*parts, "DOUBLE"],
            "BIGINT[]",
        ),
        "interval_read": (lambda value: list(read_interval(value)), [text], "BIGINT[]"),
        "interval_seconds": (_epoch, parts, "BIGINT"),
        "float8_digits": (_digits(15), ["DOUBLE"], text),
        "float4_digits": (_digits(6), ["DOUBLE"], text),
        "boolean_read": (read_boolean, [text], "BOOLEAN"),
        "integer_read": (read_integer, [text], "BIGINT"),
        "inet_read": (_address, ["VARCHAR"], "VARCHAR"),
        "inet_unmapped": (_unmapped, ["VARCHAR"], "VARCHAR"),
        "bytes_read": (read_bytes, [text], "BLOB"),
        "similar_pattern": (similar, [text, text], text),
    }
