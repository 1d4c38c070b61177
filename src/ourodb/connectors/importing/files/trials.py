"""Tries one type on the cells of one column.

A trial reads cells until too many don't fit. It notes their traits, which tell whether the type would lose something,
and narrows the choices of a spelling (day or month first, point or comma). After the first batch most cells can teach
it nothing new. One regular expression recognizes those, and the trial reads only the others.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Collection, Iterable, Sequence
from datetime import date, datetime, time
from decimal import Decimal
from itertools import filterfalse
from typing import Any, Final

from ourodb.base import limits
from ourodb.connectors.importing.files import numbers, readings, times
from ourodb.connectors.importing.files.cells import Exact, Nested
from ourodb.connectors.importing.files.options import Options, shown

_OCTET: Final = r"(?:25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)"
_ADDRESS: Final = re.compile(rf"{_OCTET}(?:\.{_OCTET}){{3}}")
_GROUPED: Final = re.compile(r"\d[^\d.,eE]\d|\d[.,]\d+[.,]\d")
_SHORTENED: Final = re.compile(r"\d[.,]\d{1,5}E\+(?:1[1-9]|2\d)")
_DATE_NAME: Final = re.compile(r"(?i:dat[eu]|day|time|born|birth|created|updated|fecha|[_ ](?:at|on)$)|At$")
_SERIAL: Final = re.compile(r"([1-6]\d{4}|[12]\d{9}|[12]\d{12})(?:[.,]\d+)?")
_PAIR: Final = re.compile(r"[0-9]+,(?:0|[1-9][0-9]*)")
_CENTS: Final = re.compile(r"[0-9]+,[0-9]{2}")
_THREE_NUMBERS: Final = re.compile(r"\d+[-/.]\d+[-/.]\d+")
_ISO_DATE: Final = re.compile(r"\d{4}-\d\d-\d\d")
_USUAL_YEARS: Final = range(1500, 2200)
_USUAL_YEAR: Final = r"(?:1[5-9]|2[01])\d\d"
_CLOCK: Final = r"(?:[01]\d|2[0-3]):[0-5]\d:[0-5]\d"
_MONTHS_AND_DAYS: Final = (
    ("(?:0[1-9]|1[0-2])", r"(?:0[1-9]|1\d|2[0-8])"),
    ("(?:0[13-9]|1[0-2])", "(?:29|30)"),
    ("(?:0[13578]|1[02])", "31"),
)
"""The days that each year has."""
_VOCABULARIES: Final = (
    "true false yes no",
    "true false t f",
    "yes no y n",
    "true false on off",
    "wahr falsch ja nein",
    "vrai faux oui non",
    "verdadero vero falso sí si no",
    "sim não",
    "waar onwaar ja nee",
)

Sample = tuple[int, str]
"""A line, and the cell there."""


def _unmatched(pattern: str, texts: Collection[str]) -> list[str]:
    """One match over the joined texts is cheaper than one for each."""
    joined = "\n".join(texts) + "\n"
    if joined.count("\n") == len(texts) and re.fullmatch(f"(?>(?:{pattern})\n)*", joined, re.ASCII):
        return []
    return list(filterfalse(re.compile(pattern, re.ASCII).fullmatch, texts))


class Trial:
    """One type, tried on one column.

    Attributes:
        choices: of ``option``, that fit all cells so far.
        doubt: the first cell for which they differed.
        traits: what some cells have, such as a fraction, each with the first such cell.
    """

    noun = ""
    option = ""
    all_choices: Sequence[str] = ("",)

    def __init__(self, column: str, options: Options) -> None:
        self.column = column
        self.options = options
        given = options.get(self.option, column) if self.option else None
        self.is_given = bool(given)
        self.choices = [given] if given else list(self.all_choices)
        self.fits = self.misfits = 0
        self.misfit: Sample | None = None
        self.doubt: Sample | None = None
        self.traits: dict[str, Sample] = {}

    def add(self, texts: Collection[str], line_of: Callable[[str], int]) -> None:
        if self.fits and (routine := self.routine()):
            news = _unmatched(routine, texts)
            self.fits += len(texts) - len(news)
            texts = news
        for text in texts:
            line = line_of(text)
            try:
                self.see(self._value(text, line), (line, text))
                self.fits += 1
            except ValueError:
                self.misfit = self.misfit or (line, text)
                self.misfits += 1
                if self.misfits > limits.FILE_MISFITS_MAX:
                    return

    def _value(self, text: str, line: int) -> Any:
        if not self.depends(text):
            return self.read(text, self.choices[0])
        if len(self.choices) == 1:
            value = self.read(text, self.choices[0])
        else:
            found = readings.outcomes(self.read, text, self.choices)
            if not found:
                raise ValueError
            self.choices = list(found)
            value = found[self.choices[0]]
            if not self.doubt and any(other != value for other in found.values()):
                self.doubt = (line, text)
        self.traits.setdefault("spelling", (line, text))
        return value

    @property
    def evidence(self) -> str:
        """The choice that this column proves, if it does."""
        return self.choices[0] if len(self.choices) == 1 and "spelling" in self.traits else ""

    def routine(self) -> str:
        """A pattern of cells that fit, and change neither the choices nor the traits."""
        return ""

    def loss(self) -> Sample | None:
        """A cell that fits the type, and yet would lose something in it."""
        return self.traits.get("code")

    def choose(self, choice: str) -> None:
        self.options.found(self.option, choice, self.column)

    def remark(self, trait: str, meaning: str) -> Iterable[str]:
        if trait in self.traits:
            line, text = self.traits[trait]
            flag = self.options.flag("type", "text", self.column)
            yield f"{shown(text)} in line {line} is read as {meaning}; {flag} keeps the text"

    def depends(self, text: str) -> bool:
        return False

    def read(self, text: str, choice: str) -> Any:
        raise NotImplementedError

    def see(self, value: Any, sample: Sample) -> None:
        """Note the value's traits. Raises ValueError if it doesn't go with the others."""

    def cql_type(self) -> str:
        """Nothing, if the cells together aren't of this type after all."""
        return self.noun

    def settle(self) -> Iterable[str]:
        """Record the options that reading needs, and give notes."""
        return ()


class Numbers(Trial):
    noun = "number"
    option = "decimal"
    all_choices = numbers.MARKS
    unit = ""

    def add(self, texts: Collection[str], line_of: Callable[[str], int]) -> None:
        super().add(texts, line_of)
        if not self.misfit and "precise" not in self.traits and max(map(len, texts)) > numbers.DOUBLE_DIGITS:
            for text in texts:
                if not numbers.fits_double(text, self.choices[0]):
                    self.traits["precise"] = (line_of(text), text)
                    break

    def routine(self) -> str:
        traits = self.traits.keys()
        if not traits >= {"bare", "no word", "no address", "no cents"}:
            return ""
        sign = "-?" if "minus" in traits else ""
        whole = rf"{sign}(?:[1-9]\d{{0,17}}|0)"
        if "fraction" not in traits:
            return whole
        if self.evidence == "point":
            return rf"{whole}(?:\.\d+)?"
        if self.evidence == "comma" and traits >= {"comma", "no pair"}:
            return rf"{whole}(?:,\d+)?"
        return rf"{sign}[1-9]\d?\d?\.\d\d\d|{whole}" if self.doubt and len(self.choices) > 1 else whole

    def depends(self, text: str) -> bool:
        return numbers.depends_on_mark(text)

    def read(self, text: str, choice: str) -> tuple[Decimal, str]:
        return numbers.read_number(text, choice)

    def see(self, value: tuple[Decimal, str], sample: Sample) -> None:
        (number, unit), text, traits = value, sample[1], self.traits
        if unit:
            if unit != (self.unit or unit) or (unit == "%" and "bare" in traits):
                raise ValueError
            self.unit = unit
            traits.setdefault("unit", sample)
        elif number:
            if self.unit == "%":
                raise ValueError
            traits.setdefault("bare", sample)
        exponent = number.as_tuple().exponent
        if not isinstance(exponent, int):
            traits.setdefault("infinite", sample)
        elif exponent or unit == "%":
            traits.setdefault("fraction", sample)
        elif not -(2**63) <= number < 2**63:
            traits.setdefault("huge" if type(text) is Exact else "code", sample)
        if abs(number.adjusted()) > sys.float_info.max_10_exp - 1 and not numbers.fits_double(
            str(number), "point"
        ):
            traits.setdefault("precise", sample)
        if type(text) is Exact or not text.startswith("I"):
            traits.setdefault("no word", sample)
        if not number.is_nan() and number < 0:
            traits.setdefault("minus", sample)
        self._see_spelling(sample, is_whole=not unit and not exponent)

    def _see_spelling(self, sample: Sample, *, is_whole: bool) -> None:
        text, traits = sample[1], self.traits
        if text.startswith(("+", "＋")):
            traits.setdefault("plus", sample)
        if "," in text or "，" in text:
            traits.setdefault("comma", sample)
            if text.startswith("0,"):
                traits.setdefault("below one", sample)
            if not _PAIR.fullmatch(text):
                traits.setdefault("no pair", sample)
        if "no pair" in traits or not _CENTS.fullmatch(text):
            traits.setdefault("no cents", sample)
        if numbers.is_code(text):
            traits.setdefault("code", sample)
        if "(" in text or text.endswith("-"):
            traits.setdefault("negative", sample)
        elif is_whole and _GROUPED.search(text):
            traits.setdefault("grouped", sample)
        if "E+" in text and _SHORTENED.fullmatch(text):
            traits.setdefault("shortened", sample)
        if "no address" not in traits:
            traits.setdefault("address" if _ADDRESS.fullmatch(text) else "no address", sample)

    @property
    def may_be_lists(self) -> bool:
        """Whether each decimal comma could as well stand between two whole numbers, as in 3,7 and unlike in 3,07."""
        return (
            self.evidence == "comma"
            and not self.is_given
            and "comma" in self.traits
            and "no pair" not in self.traits
        )

    @property
    def has_amounts(self) -> bool:
        """Lists seldom begin with 0, or all end with two digits."""
        return "below one" in self.traits or "no cents" not in self.traits

    def choose(self, choice: str) -> None:
        super().choose(choice)
        # While the mark was open, the trial took 1,250 for a whole number.
        if choice == "comma" and "comma" in self.traits:
            self.traits.setdefault("fraction", self.traits["comma"])

    def loss(self) -> Sample | None:
        """A plus is a sign only among measurements; +44 alone is a dialling code."""
        traits = self.traits
        if "infinite" in traits and "precise" in traits:
            return traits["precise"]
        if "plus" in traits and traits.keys().isdisjoint(("minus", "fraction", "unit", "infinite")):
            return traits["plus"]
        return super().loss()

    def cql_type(self) -> str:
        if "no word" not in self.traits or "no address" not in self.traits:
            return ""
        types = {"infinite": "double", "fraction": "decimal", "huge": "varint"}
        return next((name for trait, name in types.items() if trait in self.traits), "bigint")

    def settle(self) -> Iterable[str]:
        if self.unit:
            self.options.found("unit", self.unit, self.column)
            example = shown(self.traits["unit"][1])
            if self.unit != "%":
                yield f"amounts such as {example} are stored without {self.unit}"
            elif self.options.found("percent", "fraction", self.column) == "fraction":
                flag = self.options.flag("percent", "points", self.column)
                yield f"{example} is divided by 100; {flag} stores the number as it is written"
        line, text = self.traits.get("bare", (0, ""))
        if _DATE_NAME.search(self.column) and (serial := _SERIAL.fullmatch(text)):
            flag = self.options.flag(
                "epoch", {5: "1900", 10: "seconds"}.get(len(serial[1]), "milliseconds"), self.column
            )
            yield f"if {shown(text)} in line {line} stands for a date, use {flag}"
        yield from self.remark("negative", "a negative number")
        yield from self.remark("grouped", "one number")
        yield from self.remark("plus", "a number, without its plus")
        if self.may_be_lists:
            yield from self.remark("comma", "one number with a decimal comma")
        if "shortened" in self.traits:
            line, text = self.traits["shortened"]
            yield f"{shown(text)} in line {line} may be a long number whose digits a spreadsheet has dropped"


class Moments(Trial):
    noun = "date"
    option = "date_order"
    all_choices = times.ORDERS

    def __init__(self, column: str, options: Options) -> None:
        super().__init__(column, options)
        self._read = readings.moment_reader(column, options)
        self._takes_numbers = bool(options.get("epoch", column))

    def routine(self) -> str:
        traits = self.traits
        days = [f"{_USUAL_YEAR}-{month}-{day}" for month, day in _MONTHS_AND_DAYS]
        if self.evidence in ("dmy", "mdy"):
            for pair in _MONTHS_AND_DAYS:
                parts = [
                    part.replace(":0", ":0?") for part in (pair if self.evidence == "mdy" else pair[::-1])
                ]
                days += [mark.join([*parts, _USUAL_YEAR]) for mark in ("/", r"\.")]
        if "time" not in traits:
            return "|".join(days)
        fraction = r"(?:\.\d{1,6})?" if "microseconds" in traits else r"(?:\.\d{1,3}0{0,3})?"
        zones = {"no zone": "", "zone": r"Z|[-+][01]\d(?::?[0-5]\d)?"}
        zone = "|".join(pattern for trait, pattern in zones.items() if trait in traits)
        return f"(?:{'|'.join(days)})(?:[T ]{_CLOCK}{fraction}(?:{zone}))?"

    def depends(self, text: str) -> bool:
        return times.depends_on_order(text)

    def read(self, text: str, choice: str) -> date:
        return self._read(text, choice)

    def see(self, value: date, sample: Sample) -> None:
        traits = self.traits
        if sample[1].isdigit() and not self._takes_numbers:
            raise ValueError
        if times.has_short_year(sample[1]):
            traits.setdefault("short year", sample)
        if _THREE_NUMBERS.fullmatch(sample[1]):
            self._see_numbers(value, sample)
        if not isinstance(value, datetime):
            return
        traits.setdefault("zone" if value.tzinfo else "no zone", sample)
        if value.tzinfo or value.time() != time():
            traits.setdefault("time", sample)
        if value.microsecond % 1000:
            traits.setdefault("microseconds", sample)

    def _see_numbers(self, value: date, sample: Sample) -> None:
        """Parcels and versions have three numbers too. Programs write 12/31/9999 and 1/1/0001 for "never"."""
        text = sample[1]
        if value.year not in _USUAL_YEARS and (value.month, value.day) not in ((1, 1), (12, 31)):
            is_date = _ISO_DATE.fullmatch(text) or times.has_short_year(text)
            self.traits.setdefault("unusual" if is_date else "code", sample)
        elif text[:4].isdigit() and len(text) < len("2024-03-01"):
            self.traits.setdefault("code" if "." in text else "unusual", sample)

    def cql_type(self) -> str:
        return "timestamp" if "time" in self.traits else "date"

    def settle(self) -> Iterable[str]:
        yield from self.remark("unusual", "a date")
        if "short year" in self.traits and not self.options.get("first_year", self.column):
            first = int(self.options.found("first_year", times.FIRST_YEAR, self.column))
            self.options.guess(
                f"{self.column} has years of two digits, as in {shown(self.traits['short year'][1])}. With"
                f" {self.options.flag('first_year', first, self.column)} they are {first} to {first + 99}"
            )
            yield (
                f"years of two digits, as in {shown(self.traits['short year'][1])}, are read as {first} to"
                f" {first + 99}; {self.options.flag('first_year', 1930, self.column)} moves them"
            )
        if "time" in self.traits and "no zone" in self.traits:
            line, text = self.traits["no zone"]
            yield f"times without a zone ({shown(text)}, line {line}) are UTC unless you set the column's zone"


class Times(Trial):
    noun = "time"

    def read(self, text: str, choice: str) -> time:
        return times.read_time(text)

    def routine(self) -> str:
        return rf"{_CLOCK}(?:\.\d{{1,6}})?"

    def see(self, value: time, sample: Sample) -> None:
        text = sample[1]
        if not text[-1].isdigit():
            self.traits.setdefault("am or pm", sample)
            return
        if text.count(":") == 1:
            self.traits.setdefault("two parts", sample)
        if text[1] == ":":
            self.traits.setdefault("one digit", sample)

    def loss(self) -> Sample | None:
        """3:45 is as likely a length, a score, a scale or a verse."""
        is_open = "one digit" in self.traits and "am or pm" not in self.traits
        return self.traits.get("two parts") if is_open else None

    def settle(self) -> Iterable[str]:
        return self.remark("two parts" if "two parts" in self.traits else "one digit", "a time of day")


class Uuids(Trial):
    noun = "uuid"

    def read(self, text: str, choice: str) -> object:
        return readings.read_uuid(text)

    def routine(self) -> str:
        return "-".join(f"[0-9a-fA-F]{{{count}}}" for count in (8, 4, 4, 4, 12))


class Truths(Trial):
    noun = "boolean"

    def read(self, text: str, choice: str) -> bool:
        if text.isdigit():
            raise ValueError
        return readings.read_truth(text)

    def see(self, value: bool, sample: Sample) -> None:
        self.traits.setdefault(sample[1].lower(), sample)

    def cql_type(self) -> str:
        """A column of F alone may be a sex, one of NO and SI countries, and T and N are no opposites."""
        words = set(self.traits)
        if not any(words.issubset(vocabulary.split()) for vocabulary in _VOCABULARIES):
            return ""
        has_both = {readings.TRUTHS[word] for word in words} == {True, False}
        is_clear = words & {"true", "false", "yes"} or (has_both and words != {"no", "si"})
        return "boolean" if is_clear else ""

    def settle(self) -> Iterable[str]:
        return self.remark("t" if "t" in self.traits else "y", "true")


class Lists(Trial):
    """Arrays of one simple type."""

    def read(self, text: str, choice: str) -> list[Any]:
        if type(text) is not Nested:
            raise ValueError
        return readings.read_list(text)

    def see(self, value: list[Any], sample: Sample) -> None:
        for item in value:
            is_huge = type(item) is int and not -(2**63) <= item < 2**63
            self.traits.setdefault("Decimal" if is_huge else type(item).__name__, sample)

    def cql_type(self) -> str:
        kinds = " ".join(sorted(self.traits))
        types = {
            "str": "text",
            "bool": "boolean",
            "int": "bigint",
            "Decimal": "decimal",
            "Decimal int": "decimal",
        }
        return f"frozen<list<{types[kinds]}>>" if kinds in types else ""
