"""Turns a cell of text into a value, by the type that the plan gives its column and by the plan's options.

Where an option is missing and its choices give different values, the cell is unfit: nothing is guessed here.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Sequence
from datetime import date, datetime, time
from decimal import Decimal
from typing import Any, Final
from uuid import UUID

from ourodb.importing.files import numbers, times
from ourodb.importing.files.cells import MISSING
from ourodb.importing.files.options import Options, shown
from ourodb.importing.problems import Unfit

Reading = Callable[[str], Any]

TEXT_TYPES: Final = ("text", "varchar", "ascii")
_WHOLE_TYPES: Final = ("tinyint", "smallint", "int", "bigint", "varint")
_TRUE: Final = "true t yes y on wahr ja vrai oui verdadero sí si vero sim waar".split()
_FALSE: Final = "false f no n off falsch nein faux non falso não onwaar nee".split()
TRUTHS: Final = dict.fromkeys(_TRUE, True) | dict.fromkeys(_FALSE, False)
_SERIAL: Final = re.compile(r"-?[0-9]+(?:[.,][0-9]+)?")
_UUID: Final = re.compile(r"\{?[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}\}?", re.IGNORECASE)


def read_uuid(text: str) -> UUID:
    if not _UUID.fullmatch(text):
        raise ValueError
    return UUID(text)


def read_truth(text: str) -> bool:
    truth = {"1": True, "0": False}.get(text) if text.isdigit() else TRUTHS.get(text.lower())
    if truth is None:
        raise ValueError
    return truth


def read_list(text: str) -> list[Any]:
    try:
        value = json.loads(text, parse_float=Decimal)
    except RecursionError:
        raise ValueError from None
    if not isinstance(value, list):
        raise ValueError
    return value


def reading(cql_type: str, column: str, options: Options, *, is_typed: bool) -> Reading:
    """The reading returns None for null, and raises Unfit. A type that it doesn't know gets the text."""
    cql_type = cql_type.lower().replace(" ", "")
    nulls = {word.strip() for word in (options.get("nulls", column) or "").split("|")}
    parse = _parser(cql_type, column, options)
    if parse is None:
        if is_typed or options.marks_nulls:
            nulls.discard("")
            return lambda cell: None if cell is MISSING or cell in nulls else str(cell)
        nulls.add("")
        return lambda cell: None if cell in nulls else str(cell)
    nulls.add("")

    def read(cell: str) -> Any:
        text = stripped(cell)
        if text in nulls:
            return None
        try:
            return parse(text)
        except (ValueError, ArithmeticError):
            raise Unfit(
                f"{shown(text)} is no {cql_type}; mend it, give the column the type text, or add the word to the"
                f" option {options.key('nulls', column)}"
            ) from None

    return read


def stripped(cell: str) -> str:
    """Only plain text is stripped: ``strip`` would take its class from a number."""
    return cell.strip() if type(cell) is str else cell


def _parser(cql_type: str, column: str, options: Options) -> Reading | None:
    if cql_type in (*_WHOLE_TYPES, "decimal", "double", "float"):
        return _number_parser(cql_type, column, options)
    if cql_type in ("date", "timestamp"):
        read = moment_reader(column, options)
        moment = _deciding(read, times.depends_on_order, times.ORDERS, "date_order", column, options)
        convert = _as_date if cql_type == "date" else _as_timestamp
        return lambda text: convert(moment(text))
    if cql_type.removeprefix("frozen<").startswith(("list<", "set<", "vector<")):
        return read_list
    simple: dict[str, Reading] = {
        "boolean": read_truth,
        "time": times.read_time,
        "uuid": read_uuid,
        "timeuuid": read_uuid,
        "blob": _read_blob,
    }
    return simple.get(cql_type)


def moment_reader(column: str, options: Options) -> Callable[[str, str], date]:
    """The reader takes the text and the order of day and month."""
    first_year, epoch = (
        int(options.get("first_year", column) or times.FIRST_YEAR),
        options.get("epoch", column),
    )

    def read(text: str, order: str) -> date:
        if epoch and _SERIAL.fullmatch(text):
            return times.read_serial(Decimal(text.replace(",", ".")), epoch)
        return times.read_moment(text, order, first_year)

    return read


def _deciding(
    read: Callable[[str, str], Any],
    depends: Callable[[str], bool],
    choices: Sequence[str],
    option: str,
    column: str,
    options: Options,
) -> Reading:
    choice = options.get(option, column)
    if choice:
        return lambda text: read(text, choice)

    def undecided(text: str) -> Any:
        if not depends(text):
            return read(text, choices[0])
        found = list(outcomes(read, text, choices).values())
        if not found:
            raise ValueError
        if found.count(found[0]) < len(found):
            key = options.key(option, column)
            raise Unfit(f"{shown(text)} is ambiguous; set the option {key} to {' or '.join(choices)}")
        return found[0]

    return undecided


def outcomes(read: Callable[[str, str], Any], text: str, choices: Sequence[str]) -> dict[str, Any]:
    """The value for each choice that can read the text."""
    found = {}
    for choice in choices:
        try:
            found[choice] = read(text, choice)
        except ValueError:
            continue
    return found


def _number_parser(cql_type: str, column: str, options: Options) -> Reading:
    read = _deciding(numbers.read_number, numbers.depends_on_mark, numbers.MARKS, "decimal", column, options)
    its_unit = options.get("unit", column) or ""
    is_fraction = options.get("percent", column) != "points"
    is_whole = cql_type in _WHOLE_TYPES

    def parse(text: str) -> int | Decimal | float:
        if is_whole and text.isdigit():
            return int(text)
        if cql_type in ("double", "float") and text.lower() == "nan":
            return float(text)
        number: Decimal
        number, unit = read(text)
        if unit and unit != its_unit:
            raise Unfit(f"{shown(text)} has a unit; set the option {options.key('unit', column)} to {unit}")
        if unit == "%" and is_fraction:
            number = numbers.hundredth(number)
        if is_whole:
            if number.adjusted() > 4_000 or number != number.to_integral_value():
                raise ValueError
            return int(number)
        return number if cql_type == "decimal" and number.is_finite() else _as_float(number, cql_type)

    return parse


def _as_float(number: Decimal, cql_type: str) -> float:
    value = float(number)
    if cql_type == "decimal" or (
        number.is_finite() and (abs(value) == float("inf") or (number and not value))
    ):
        raise ValueError
    return value


def _as_date(moment: date) -> date:
    if not isinstance(moment, datetime):
        return moment
    if moment.timetz() != time():
        raise ValueError
    return moment.date()


def _as_timestamp(moment: date) -> datetime:
    return moment if isinstance(moment, datetime) else datetime.combine(moment, time())


def _read_blob(text: str) -> bytes:
    return bytes.fromhex(text[2:]) if text.startswith(("0x", "\\x")) else text.encode()
