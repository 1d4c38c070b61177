"""Turns a cell of text into a value, by the type that the plan gives its column and by the plan's options.

Where an option is missing and its choices give different values, the cell is unfit: nothing is guessed here.

``ColumnReading`` reads a batch of one column's cells with fewer calls. A column with few distinct cells reads each
once. One whose cells are all in Python's own spelling goes to Python's parser, after one regular expression has checked
them together.
"""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import date, datetime, time
from decimal import Decimal
from itertools import cycle
from typing import Any, Final
from uuid import UUID

from ourodb.connectors.importing.files import numbers, times
from ourodb.connectors.importing.files.cells import MISSING
from ourodb.connectors.importing.files.literals import literal_reader
from ourodb.connectors.importing.files.options import Options, shown
from ourodb.connectors.importing.spelled import cell_reader, full_type, text_writer
from ourodb.connectors.importing.values import FAILURES, Cell, as_text, column_type
from ourodb.connectors.problems import Unfit
from ourodb.cql.types import BLOB, CqlType, MapType, TupleType, UserType
from ourodb.errors import RequestError

Reading = Callable[[str], Any]

TEXT_TYPES: Final = ("text", "varchar", "ascii")
_WHOLE_TYPES: Final = ("tinyint", "smallint", "int", "bigint", "varint")
_TRUE: Final = "true t yes y on wahr ja vrai oui verdadero sí si vero sim waar".split()
_FALSE: Final = "false f no n off falsch nein faux non falso não onwaar nee".split()
TRUTHS: Final = dict.fromkeys(_TRUE, True) | dict.fromkeys(_FALSE, False)
_URL_SAFE: Final = str.maketrans("-_", "+/")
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


def _read_json(text: str) -> Any:
    try:
        return json.loads(text, parse_float=Decimal)
    except RecursionError:
        raise ValueError from None


def read_list(text: str) -> list[Any]:
    value = _read_json(text)
    if not isinstance(value, list):
        raise ValueError
    return value


def type_in_plan(cql_type: str, options: Options, statements: Sequence[str] = ()) -> CqlType:
    """A plan for tables that exist has their types in the option ``user_types``; else ``statements`` count."""
    given = options.get("user_types")
    try:
        return full_type(cql_type, json.loads(given) if given else statements)
    except (ValueError, TypeError, RequestError) as error:
        raise options.problem(f"the type {cql_type} can't be read ({error}); make a new plan") from None


def exact_reading(type_: CqlType) -> Reading:
    """Reads a text only if ``ouro export`` would spell its value so. It raises one of ``FAILURES``."""
    read, write = cell_reader(type_), text_writer(type_)

    def exact(text: str) -> Cell | None:
        cell = read(str(text))
        type_.validate(cell)
        cell = type_.in_type_order(cell)
        again = write(cell)
        if again != text and not (type_.parts and _json_value(again) == _json_value(text)):
            raise ValueError
        return _stored(type_, cell)

    return exact


def _stored(type_: CqlType, cell: bytes) -> Cell | None:
    """CQL reads a collection without elements as null, unless it is frozen."""
    return None if type_.is_multicell and type_.is_collection and cell == bytes(4) else Cell(cell)


def _with_literals(usual: Reading, type_: CqlType, options: Options) -> Reading:
    """Python prints lists as cqlsh does, but with escapes of its own. So only cqlsh's may have backslashes."""
    literal, is_cqlsh = literal_reader(type_), options.get("written_by") == "cqlsh"

    def read(cell: str) -> Any:
        try:
            value = usual(cell)
        except Unfit as error:
            value = error
        if isinstance(value, str | dict | Unfit) and (is_cqlsh or "\\" not in cell):
            with suppress(Unfit, *FAILURES):
                return _stored(type_, literal(cell))
        if isinstance(value, Unfit):
            raise value
        return value

    return read


def _json_value(text: str) -> Any:
    return json.loads(text, parse_float=Decimal, object_pairs_hook=sorted)


def reading(cql_type: str, column: str, options: Options, *, is_typed: bool) -> Reading:
    """The reading returns None for null, and raises Unfit. A type that it doesn't know gets the text.

    A table that exists may have any type and any value, so the spelling of ``ouro export`` counts there too.
    """
    usual = _usual_reading(cql_type, column, options, is_typed=is_typed)
    if cql_type.lower() in TEXT_TYPES:
        return usual
    is_new = options.get("user_types") is None
    type_ = column_type(cql_type) if is_new else type_in_plan(cql_type, options)
    if type_.parts and not (is_new and type_.has(UserType)):
        usual = _with_literals(usual, type_, options)
    if is_new:
        return usual
    exact, comes_first = exact_reading(type_), bool(type_.parts) or type_.references_duration

    def read(cell: str) -> Any:
        if not cell and type_.cql_name != "blob":
            return None
        if comes_first:
            with suppress(*FAILURES, RecursionError):
                return exact(cell)
        try:
            return usual(cell)
        except Unfit:
            with suppress(*FAILURES, RecursionError):
                return exact(cell)
            raise

    return read


def _usual_reading(cql_type: str, column: str, options: Options, *, is_typed: bool) -> Reading:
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
        except ValueError, ArithmeticError:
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
    if spells_bytes(cql_type, column, options):
        return _bytes_parser(cql_type, column, options)
    if cql_type == "blob":
        return None if options.get("bytes", column) else _read_hex_or_letters
    if cql_type.removeprefix("frozen<").startswith(("list<", "set<", "vector<")):
        return read_list
    simple: dict[str, Reading] = {
        "boolean": read_truth,
        "time": times.read_time,
        "uuid": read_uuid,
        "timeuuid": read_uuid,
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


def spells_bytes(cql_type: str, column: str, options: Options) -> bool:
    """Whether the type has blobs, and a text doesn't stand for its own letters there."""
    return options.get("bytes", column) not in (None, "text") and bool(re.search(r"(?i)\bblob\b", cql_type))


def _bytes_parser(cql_type: str, column: str, options: Options) -> Reading:
    """Reads a blob, or JSON that has blobs inside."""
    spelling, type_ = options.get("bytes", column), column_type(cql_type)
    advice = f"name its spelling: {options.flag('bytes', 'base64', column)}, or hex, or text for its letters"

    def blob(text: str) -> bytes:
        with suppress(ValueError):
            if spelling == "base64":
                bare = "".join(text.splitlines()).rstrip("=")
                return base64.b64decode(bare.translate(_URL_SAFE) + "=" * (-len(bare) % 4), validate=True)
            if text.startswith(("0x", "0X", "\\x")):
                return bytes.fromhex(text[2:])
            if spelling == "hex" or not text:
                return bytes.fromhex(text)
        raise Unfit(f"{shown(text)} is no blob; {advice}")

    def inside(own: CqlType, value: Any) -> Any:
        if own == BLOB and value is not None:
            return blob(as_text(value))
        if isinstance(own, MapType) and isinstance(value, dict | list):
            pairs = map(list, value.items()) if isinstance(value, dict) else value
            return [inside(TupleType(own.parts), pair) for pair in pairs]
        if own.parts and isinstance(value, list):
            return list(map(inside, cycle(own.parts), value))
        return value

    return blob if type_ == BLOB else lambda text: inside(type_, _read_json(text))


def _read_hex_or_letters(text: str) -> bytes:
    """For a plan without the option ``bytes``."""
    return bytes.fromhex(text[2:]) if text.startswith(("0x", "\\x")) else text.encode()


_WHOLE: Final = r"-?[0-9]{1,18}+"
_FRACTION: Final = rf"{_WHOLE}(?:\.[0-9]{{1,30}}+)?+"
_DAY: Final = r"[0-9]{4}-[0-9]{2}-[0-9]{2}"
_MOMENT: Final = (
    _DAY + r"[T ](?:[01][0-9]|2[0-3]):[0-9]{2}:[0-9]{2}(?:\.[0-9]{1,6})?(?:Z|[-+][0-9]{2}:[0-5][0-9])?"
)
_SPELLINGS: Final[dict[str, tuple[str, Callable[[str], Any]]]] = {
    "int": (_WHOLE, int),
    "bigint": (_WHOLE, int),
    "decimal": (_FRACTION, Decimal),
    "double": (_FRACTION, float),
    "date": (_DAY, date.fromisoformat),
    "timestamp": (_MOMENT, datetime.fromisoformat),
}


class ColumnReading:
    """Attributes:
    one: reads a single cell.
    """

    def __init__(self, cql_type: str, column: str, options: Options, *, is_typed: bool) -> None:
        self.one = reading(cql_type, column, options, is_typed=is_typed)
        self._nulls = {"", *(word.strip() for word in (options.get("nulls", column) or "").split("|"))}
        self._is_text = cql_type in TEXT_TYPES
        spelling, self._parse = _SPELLINGS.get(cql_type, ("", str))
        if spelling == _FRACTION and options.get("decimal", column) != "point":
            spelling = _WHOLE
        self._lines = re.compile(rf"(?:{spelling}\n)*+") if spelling else None

    def all(self, cells: Sequence[str]) -> Sequence[Any]:
        """Raises Unfit if any cell is."""
        # Subclasses of ``str`` mean something else than the equal text.
        if set(map(type, cells)) != {str}:
            return list(map(self.one, cells))
        distinct = set(cells)
        nulls = distinct & self._nulls
        if not nulls and (self._is_text or 2 * len(distinct) > len(cells)):
            return self._values(cells)
        others = list(distinct - nulls)
        values = dict(zip(others, self._values(others), strict=True)) | {one: self.one(one) for one in nulls}
        return list(map(values.__getitem__, cells))

    def _values(self, cells: Sequence[str]) -> Sequence[Any]:
        if self._is_text:
            return cells
        if self._lines is not None:
            text = "\n".join(cells) + "\n"
            if text.count("\n") == len(cells) and self._lines.fullmatch(text):
                with suppress(ValueError):
                    return list(map(self._parse, cells))
        return list(map(self.one, cells))
