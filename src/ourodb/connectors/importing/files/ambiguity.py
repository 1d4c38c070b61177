"""Asks the operator about all cells that allow several readings, in one message."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from ourodb.connectors.importing.files.options import Options, shown
from ourodb.connectors.problems import ImportProblem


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
