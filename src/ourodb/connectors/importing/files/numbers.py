"""Numbers as people write them: decimal commas, groups of thousands, signs, percent and currencies."""

from __future__ import annotations

import re
from decimal import Decimal
from typing import Final

from ourodb.connectors.importing.files.cells import Exact

MARKS: Final = ("point", "comma")
DOUBLE_DIGITS: Final = 15
"""A double holds any number of so many digits."""

_CURRENCIES: Final = (
    "USD EUR GBP JPY CNY CHF CAD AUD NZD SEK NOK DKK PLN CZK HUF RON RUB TRY INR BRL MXN ZAR KRW SGD HKD"
    " kr zł Kč Ft Rs Fr"
).replace(" ", "|")
_UNIT: Final = rf"%|[A-Z]{{0,2}}\$|[€£¥￥₹₽₩₺₪₴฿]|(?:{_CURRENCIES})\.?"
_DRESSED: Final = re.compile(
    rf"([-+]?) ?({_UNIT})? ?(\(?)([-+]?)([0-9.,](?:[0-9.,' ]*[0-9.,])?)([eE][-+]?[0-9]{{1,4}})?(\)?) ?({_UNIT})?(-?)"
)
_PLAIN: Final = re.compile(r"-?[0-9]+(?:\.[0-9]+)?")
_ALIKE: Final = str.maketrans(
    "\u2212\u2013\xa0\u202f\u2009\u2019０１２３４５６７８９．，＋－％", "--   '0123456789.,+-%"
)
_INFINITE: Final = re.compile(r"[-+]?inf(?:inity)?", re.ASCII | re.IGNORECASE)
_CODE: Final = re.compile(r"[^0-9.,]*0[0-9]|\+[0-9 ]{7,}$|[0-9]+[eE][0-9]+$|[0-9]+\.$")


def _digits(mark: str, group: str) -> re.Pattern[str]:
    """Groups have three digits, or two before the last as in India."""
    grouped = rf"[1-9][0-9]{{0,2}}(?P<g>[{group}' ])(?:(?:[0-9]{{3}}(?P=g))*|(?:[0-9]{{2}},)+)[0-9]{{3}}"
    return re.compile(rf"(?P<whole>[0-9]*|{grouped})(?:[{mark}](?P<fraction>[0-9]*))?")


_DIGITS: Final = {"point": _digits(".", ","), "comma": _digits(",", ".")}


def depends_on_mark(text: str) -> bool:
    return ("." in text or "," in text or "．" in text or "，" in text) and type(text) is not Exact


def is_code(text: str) -> bool:
    """A number would lose something of it: the zeros of a postcode, the plus of a telephone number."""
    return (
        type(text) is not Exact
        and _CODE.match(text if text.isascii() else text.translate(_ALIKE)) is not None
    )


def read_number(text: str, mark: str) -> tuple[Decimal, str]:
    """Return the number and its unit: ``%``, a currency or nothing. Raises ValueError."""
    if type(text) is Exact or (mark == "point" and _PLAIN.fullmatch(text)) or _INFINITE.fullmatch(text):
        return Decimal(text), ""
    text = text.translate(_ALIKE)
    is_enclosed = text.startswith("(") and text.endswith(")")
    dressed = _DRESSED.fullmatch(text[1:-1].strip() if is_enclosed else text)
    if not dressed:
        raise ValueError
    sign, before, opening, inner_sign, body, exponent, closing, after, last_sign = dressed.groups("")
    signs = sign + inner_sign + last_sign + "-" * (is_enclosed + bool(opening))
    digits = _DIGITS[mark].fullmatch(body)
    if not digits or len(signs) > 1 or (before and after) or bool(opening) != bool(closing):
        raise ValueError
    whole, fraction = digits["whole"].replace(digits["g"] or " ", ""), digits["fraction"] or ""
    if not whole and not fraction:
        raise ValueError
    return Decimal(f"{signs}{whole}.{fraction}{exponent}"), before or after


def fits_double(text: str, mark: str) -> bool:
    """Whether the nearest double has all the digits that are written."""
    if _PLAIN.fullmatch(text) and (len(text) <= DOUBLE_DIGITS or repr(float(text)) == text):
        return True
    number = read_number(text, mark)[0]
    double, digits = float(number), len(number.as_tuple().digits)
    return number.is_nan() or number in (Decimal(repr(double)), Decimal(f"{double:.{digits}g}"))


def hundredth(number: Decimal) -> Decimal:
    """Exactly; ``scaleb`` and division round to 28 digits."""
    sign, digits, exponent = number.as_tuple()
    return Decimal((sign, digits, exponent - 2)) if isinstance(exponent, int) else number
