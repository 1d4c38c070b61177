"""Finds the types of a table's columns from all of their cells.

A column gets a type only if every cell fits it and none loses anything (see ``trials``). Else the column is text, and a
note names the first cell that is in the way. What a column's own cells leave open, the ``Evidence`` of the whole table
decides. What that leaves open too, the operator decides, for all columns at once.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import product
from operator import lt
from typing import Final, TypeGuard

from ourodb.base import limits
from ourodb.connectors.importing.files import numbers, readings, times
from ourodb.connectors.importing.files.cells import MISSING, Exact, Missing, Nested
from ourodb.connectors.importing.files.options import Options, shown
from ourodb.connectors.importing.files.trials import Lists, Moments, Numbers, Times, Trial, Truths, Uuids
from ourodb.connectors.importing.source import SourceColumn
from ourodb.connectors.problems import ImportProblem

NULL_WORDS: Final = frozenset(
    {
        "null",
        "(null)",
        "<null>",
        "\\n",
        "none",
        "nil",
        "na",
        "n/a",
        "n.a.",
        "#n/a",
        "#nv",
        "<na>",
        "nan",
        "nat",
    }
    | {
        "-",
        "--",
        "–",
        "—",
        ".",
        "..",
        "?",
        "missing",
        "k.a.",
        "#div/0!",
        "#value!",
        "#ref!",
        "#name?",
        "#num!",
    }
)
_NULLS_IN_ANY_CASE: Final = frozenset(
    "".join(letters) for word in NULL_WORDS for letters in product(*zip(word, word.upper(), strict=True))
)


def looks_typed(cell: str) -> bool:
    """Whether it is a number, a date or the like, which headers seldom are."""
    text = readings.stripped(cell)
    return bool(
        text.lower() in ("true", "false")
        or readings.outcomes(numbers.read_number, text, numbers.MARKS)
        or readings.outcomes(times.read_moment, text, times.ORDERS)
        or readings.outcomes(lambda text, _: times.read_time(text), text, [""])
        or readings.outcomes(lambda text, _: readings.read_uuid(text), text, [""])
    )


class ColumnSurvey:
    """Attributes:
    is_typed: as ``Rows.is_typed``.
    may_be_key: no cell was empty, long or seen twice in one batch.
    is_ascending: each cell is a whole number above the one before, so none is repeated.
    words: those that may stand for null, each with its first line.
    has_blanks: a cell was empty.
    """

    def __init__(self, name: str, options: Options, *, is_typed: bool) -> None:
        self.name = name
        self.options = options
        self.is_typed = is_typed
        self.cells = self.values = 0
        self.may_be_key = self.is_ascending = True
        self._last: list[int] = []
        self._type_in_table = options.type_in_table(name)
        self.has_blanks = self._has_empty_text = False
        self.classes: set[type] = set()
        self.words: dict[str, int] = {}
        given = options.get("nulls", name)
        self._given_nulls = None if given is None else {word.strip() for word in given.split("|")}
        kinds = () if options.get("type", name) else (Numbers, Moments, Times, Uuids, Truths, Lists)
        self._trials = [kind(name, options) for kind in kinds]
        if options.get("epoch", name):
            self._trials = [Moments(name, options)]

    def add(self, lines: Sequence[int], cells: Sequence[str]) -> None:
        classes = set(map(type, cells))
        self.classes |= classes
        strip = str.strip if classes <= {str, Missing} else readings.stripped
        first_lines: dict[str, int] = {}

        def line_of(text: str) -> int:
            if not first_lines:
                first_lines.update(zip(map(strip, reversed(cells)), reversed(lines), strict=True))
            return first_lines[text]

        distinct = dict.fromkeys(map(strip, cells))
        if "" in distinct:
            self.has_blanks = True
            if self.options.marks_nulls and not self._has_empty_text:
                self._has_empty_text = any(not cell and cell is not MISSING for cell in cells)
            del distinct[""]
        for word in list(filter((self._given_nulls or _NULLS_IN_ANY_CASE).__contains__, distinct)):
            if self._given_nulls or type(word) is str:
                del distinct[word]
                self.words[word] = self.words.get(word) or line_of(word)
        self.cells += len(cells)
        self.values += len(distinct)
        if self.may_be_key:
            is_short = max(map(len, cells)) <= limits.FILE_KEY_CHARACTERS_MAX
            self.may_be_key = is_short and len(distinct) == len(cells)
        self.is_ascending = self.is_ascending and self.may_be_key and self._ascends(cells)
        if distinct:
            for trial in self._trials:
                if trial.misfits <= limits.FILE_MISFITS_MAX:
                    trial.add(distinct, line_of)

    def _ascends(self, texts: Sequence[str]) -> bool:
        try:
            values = [*self._last, *map(int, texts)]
        except ValueError:
            return False
        self._last = values[-1:]
        return all(map(lt, values, values[1:]))

    @property
    def is_empty(self) -> bool:
        return not self.values and not self.words

    @cached_property
    def best(self) -> Trial | None:
        """The type that all cells fit, else one that most fit. Ask only after the last cell."""
        trials = [
            trial
            for trial in self._trials
            if trial.fits
            and trial.fits >= trial.misfits
            and trial.cql_type()
            and (self._type_in_table or not trial.loss())
        ]
        if self.is_typed and Exact not in self.classes:
            trials = [
                trial
                for trial in trials
                if isinstance(trial, Moments | Times | Uuids | Lists) or _is_truth(trial)
            ]
        return min(trials, key=lambda trial: trial.misfits, default=None)

    def conclude(self, evidence: Evidence, line: str) -> SourceColumn:
        """Record the column's options. Raises Ambiguity."""
        trial, notes = self.best, list[str]()
        is_text = self.options.may_stay_text(self.name)
        if trial and not trial.misfit and (objection := self._objection(trial, evidence, line)):
            notes.append(f"stays text, since {objection}" if is_text else objection)
        elif trial and not trial.misfit:
            nans = self._nans(trial, evidence)
            notes += self._choose(trial, evidence, line)
            notes += trial.settle()
            notes += self._settle_nulls([word for word in self.words if word not in nans], "a value", line)
            return SourceColumn(
                self.name,
                trial.noun or "array",
                "double" if nans else trial.cql_type(),
                has_microseconds="microseconds" in trial.traits,
                note="; ".join(notes),
            )
        else:
            notes += self._choose(trial, evidence, line) if trial else ()
            notes += self._why_text(trial, line) if is_text else self._first_misfit(trial, line)
        notes += self._settle_nulls(
            [word for word in self.words if evidence.is_null(word, self)],
            "text" if is_text else "a value",
            line,
        )
        return SourceColumn(
            self.name, "json" if Nested in self.classes else "text", "text", note="; ".join(notes)
        )

    def _nans(self, trial: Trial, evidence: Evidence) -> list[str]:
        """NaN is a value in a file that writes null in another way, and for a table whose column can hold it."""
        is_value = self._type_in_table in ("float", "double") if self._type_in_table else evidence.spells_null
        if self._given_nulls or not isinstance(trial, Numbers) or not is_value:
            return []
        return [word for word in self.words if word.lower() == "nan"]

    def _objection(self, trial: Trial, evidence: Evidence, line: str) -> str:
        """Why the rest of the table speaks against a type that all cells fit."""
        if self._has_empty_text and self._given_nulls is None and not self._type_in_table:
            return "it has the empty text, which isn't how this file writes null"
        if evidence.has_lists(trial):
            number, text = trial.traits["comma"]
            flag = self.options.flag("decimal", "comma", self.name)
            return f"{shown(text)} in {line} {number} may be a list; {flag} reads it as one number"
        nans = self._nans(trial, evidence)
        if nans and "precise" in trial.traits and not self._type_in_table:
            number, text = trial.traits["precise"]
            return f"only a double holds {nans[0]}, and that would round {shown(text)} in {line} {number}"
        words = [word for word in self.words if word not in nans and not evidence.is_null(word, self)]
        if words and evidence.is_export and not self._given_nulls:
            return f"{shown(words[0])} isn't how this file writes null"
        return ""

    def _first_misfit(self, trial: Trial | None, line: str) -> Iterable[str]:
        if trial and trial.misfit and trial.noun:
            number, text = trial.misfit
            yield (
                f"{shown(text)} in {line} {number} is no {trial.noun} like the others, so its row may be rejected;"
                f" if it means null, use {self.options.flag('nulls', text[:20], self.name)}"
            )

    def _why_text(self, trial: Trial | None, line: str) -> Iterable[str]:
        if trial and trial.misfit and trial.noun:
            number, text = trial.misfit
            yield (
                f"stays text, since {shown(text)} in {line} {number} is no {trial.noun} like the others; mend it, or"
                f" set the type {trial.cql_type()} in the plan to reject such rows, or, if it means null, use"
                f" {self.options.flag('nulls', text[:20], self.name)}"
            )
        elif Nested in self.classes:
            yield "nested values are stored as JSON"
        elif losses := [(one, loss) for one in self._trials if not one.misfit and (loss := one.loss())]:
            trial, (number, text) = losses[0]
            yield f"stays text, so that {shown(text)} in {line} {number} keeps its spelling"
            if trial.cql_type():
                yield f"the type {trial.cql_type()} in the plan converts it"
        elif self.is_typed and self._trials and self._trials[0].fits and not self._trials[0].misfit:
            yield "its strings look like numbers; the type decimal in the plan converts them"

    def _settle_nulls(self, nulls: Sequence[str], others: str, line: str) -> Iterable[str]:
        if self._given_nulls is not None:
            return
        if nulls:
            self.options.found("nulls", "|".join(nulls), self.name)
            words = ", ".join(f"{word} ({line} {self.words[word]})" for word in nulls)
            yield f"read as null: {words}; {self.options.flag('nulls', '', self.name)} keeps them"
        kept = [word for word in self.words if word not in nulls]
        if kept and not self.is_typed:
            flag = self.options.flag("nulls", "|".join(self.words), self.name)
            yield f"{shown(kept[0])} in {line} {self.words[kept[0]]} stays {others}; {flag} reads it as null"

    def _choose(self, trial: Trial, evidence: Evidence, line: str) -> Iterable[str]:
        if "spelling" not in trial.traits:
            return
        choice = trial.choices[0]
        if len(trial.choices) > 1 and trial.doubt:
            number, text = trial.doubt
            choice, reason = evidence.choice(trial, text)
            values = readings.outcomes(trial.read, text, trial.choices)
            spelled = {one: value[0] if isinstance(value, tuple) else value for one, value in values.items()}
            if not choice and trial.misfit:
                return
            if not choice:
                is_open = not evidence.proofs.get(trial.option)
                raise Ambiguity(
                    [
                        Question(
                            self.options, self.name, f"{line} {number}", text, trial.option, spelled, is_open
                        )
                    ]
                )
            flag = self.options.flag(trial.option, next(one for one in values if one != choice), self.name)
            yield f"{shown(text)} in {line} {number} is read as {spelled[choice]}, {reason}; else use {flag}"
        trial.choose(choice)


class Evidence:
    """What a table's separator and all of its columns tell about the program that wrote it.

    Attributes:
        proofs: for each option, the choices that columns prove, each with such a column.
        is_export: it marks null as a database does, so all other words are values.
        spells_null: it has a way to write null other than NaN.
    """

    def __init__(self, surveys: Sequence[ColumnSurvey], options: Options) -> None:
        self._separator = options.get("separator")
        typed = [(one, one.best) for one in surveys if one.best and not one.best.misfit and not one.is_typed]
        self._nulls = {word for one, _ in typed for word in one.words}
        self._has_blank_nulls = any(one.has_blanks for one, _ in typed)
        self._has_marks = options.marks_nulls
        self.is_export = self._has_marks or any(
            "\\N" in one.words and self._is_usual("\\N", one) for one in surveys
        )
        self.spells_null = (
            self.is_export or self._has_blank_nulls or not self._nulls.isdisjoint(("NULL", "NA"))
        )
        trials = [one.best for one in surveys if one.best and not one.best.misfit]
        self._has_points = any(trial.evidence == "point" for trial in trials)
        self.proofs: dict[str, dict[str, str]] = {}
        for trial in trials:
            if trial.evidence and not self.has_lists(trial) and not self._is_unclear(trial):
                self.proofs.setdefault(trial.option, {})[trial.evidence] = trial.column

    def is_null(self, word: str, column: ColumnSurvey) -> bool:
        """In a column of text. Programs write three words for null; the others may be meant, as Namibia's NA is."""
        if column.is_typed or self._has_marks:
            return False
        if self.is_export:
            return word == "\\N"
        return word == "#N/A" or (word == "NULL" and self._is_usual(word, column))

    def _is_usual(self, word: str, column: ColumnSurvey) -> bool:
        """Whether the table may write null so. Where it leaves cells empty instead, the word is a value."""
        is_beside_blanks = column.has_blanks and word == "NULL" and self._separator != "tab"
        return word in self._nulls or not (column.is_typed or self._has_blank_nulls or is_beside_blanks)

    def _may_have_lists(self, trial: Trial) -> TypeGuard[Numbers]:
        """Programs put semicolons between cells where the comma is the decimal mark."""
        is_number = self._separator == ";" or trial.options.type_in_table(trial.column)
        return isinstance(trial, Numbers) and trial.may_be_lists and not is_number

    def _is_unclear(self, trial: Trial) -> bool:
        return self._may_have_lists(trial) and not trial.has_amounts

    def has_lists(self, trial: Trial) -> bool:
        """Whether the column has cells such as 3,7 in a file that speaks against decimal commas."""
        if self._has_points or self.is_export:
            return self._may_have_lists(trial)
        return self._separator == "," and self._is_unclear(trial)

    def choice(self, trial: Trial, text: str) -> tuple[str, str]:
        """How to read an ambiguous cell, and why; or nothing."""
        if proofs := self.proofs.get(trial.option):
            choice, column = next(iter(proofs.items()))
            is_clear = len(proofs) == 1 and choice in trial.choices
            return (choice, f"as in the column {column}") if is_clear else ("", "")
        if not isinstance(trial, Numbers):
            is_dotted = "dmy" in trial.choices and times.is_dotted(text)
            return ("dmy", "as is usual with dots") if is_dotted else ("", "")
        if self._separator == ",":
            return "point", "as is usual with commas between the cells"
        if trial.unit in ("$", "£") and "," in text:
            return "point", f"as is usual with {trial.unit}"
        if self._separator == ";" and "," in text:
            return "comma", "as is usual with semicolons between the cells"
        return ("point", "as databases write it") if self.is_export and "." in text else ("", "")


def conclude(surveys: Sequence[ColumnSurvey], options: Options, line: str) -> list[SourceColumn]:
    """Record the options of a table's columns. Raises one Ambiguity for all of them."""
    evidence = Evidence(surveys, options)
    columns, questions = [], list[Question]()
    for survey in surveys:
        try:
            columns.append(survey.conclude(evidence, line))
        except Ambiguity as ambiguity:
            questions += ambiguity.questions
    if questions:
        raise Ambiguity(questions)
    return columns


def _is_truth(trial: Trial) -> bool:
    return isinstance(trial, Truths) and set(trial.traits) <= {"true", "false"}


# Cells that allow several readings: one message asks the operator about all of them


@dataclass(frozen=True)
class Question:
    """Attributes:
    values: what each choice of the option makes of the text.
    is_open: no column of the table proves a choice, so an answer for the whole table overrules none.
    """

    options: Options
    column: str
    where: str
    text: str
    option: str
    values: Mapping[str, object]
    is_open: bool


class Ambiguity(ImportProblem):
    def __init__(self, questions: Sequence[Question]) -> None:
        options = dict.fromkeys(one.option for one in questions)
        groups = [[one for one in questions if one.option == option] for option in options]
        super().__init__("\n".join(line for group in groups for line in _lines(group)))
        self.questions = questions


def _lines(questions: Sequence[Question]) -> Iterator[str]:
    """Of the questions about one option."""
    first, is_single = questions[0], len(questions) == 1
    choices = [choice for choice in first.values if all(choice in one.values for one in questions)]
    if not choices:
        yield from (line for one in questions for line in _lines([one]))
        return
    for one in questions:
        yield f"{one.options.label}: {one.where}, column {one.column}: {shown(one.text)} is ambiguous"
    yield f"No other value decides; choose one{'' if is_single else ' for all of these columns'}:"
    for choice in choices:
        flags = dict.fromkeys(
            one.options.flag(one.option, choice, "" if one.is_open and not is_single else one.column)
            for one in questions
        )
        yield f"  {' '.join(flags)} reads {first.values[choice]}"
    yield f"  {' '.join(one.options.flag('type', 'text', one.column) for one in questions)} keeps the text"
    if not is_single:
        yield f"For one column alone, write {first.options.flag(first.option, choices[0], first.column)}"
