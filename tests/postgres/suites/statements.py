"""Two transcripts of one script by ``psql --echo-all``, compared statement by statement."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass

SAME, PLAN, ORDER, WARNED, REFUSED, OTHER = KINDS = ("same", "plan", "order", "warned", "refused", "other")

ECHO_STOPS = re.compile(r"\bstdin\b|from stdout|^\\set ECHO", re.IGNORECASE)
ECHO_RESUMES = re.compile(r"\\\.$|\\set ECHO all")
AFTER_OPEN_LINE = re.compile(r"^\\(?:q?echo|warn) -n (.*)\n\1", re.MULTILINE)
ENDING = re.compile(r"(?<!\\);\s*(--.*)?$|^\\|\\g\w*")
DOLLAR_QUOTE = re.compile(r"\$(?:[A-Za-z_]\w*)?\$")
REFUSAL = re.compile(r"^ERROR: .*OuroDB", re.MULTILINE)
OUR_WARNING = re.compile(r"^(WARNING|NOTICE): .*OuroDB.*\n((DETAIL|HINT): .*\n)*", re.MULTILINE)
ERROR = re.compile(r"^(?:ERROR|FATAL): .*", re.MULTILINE)
IN_FAILED_TRANSACTION = "ERROR:  current transaction is aborted"
NOT_RUN = "FATAL: psql didn't run this statement\n"


@dataclass(frozen=True)
class Statement:
    line: int
    text: str
    plain: str
    ours: str
    kind: str


def answers(script: list[str], transcript: str) -> dict[int, str]:
    """What follows the echo of each line, by the line's index. psql doesn't echo empty lines and the rows of COPY."""
    filled = [index for index, line in enumerate(script) if line]
    resumptions = [at + 1 for at, index in enumerate(filled) if ECHO_RESUMES.match(script[index])]
    found: dict[int, list[str]] = {}
    answer: list[str] = []
    candidates, may_skip = [0], False
    for line in filter(None, AFTER_OPEN_LINE.sub("\\g<0>\n", transcript).split("\n")):
        at = next((at for at in candidates if at < len(filled) and script[filled[at]] == line), None)
        if at is None:
            answer.append(f"{line}\n")
            continue
        answer = found[filled[at]] = []
        may_skip = may_skip or ECHO_STOPS.search(line) is not None
        candidates = [at + 1, *(later for later in resumptions if may_skip and later > at)]
        may_skip = may_skip and not ENDING.search(line)
    return {index: "".join(lines) for index, lines in found.items()}


def kind_of(text: str, plain: str, ours: str) -> str:
    if ours == plain:
        return SAME
    if REFUSAL.search(ours):
        return REFUSED
    if OUR_WARNING.sub("", ours) == plain:
        return WARNED
    if ERROR.findall(ours) != ERROR.findall(plain):
        return OTHER
    if "explain" in text.lower():
        return PLAN
    return ORDER if sorted(ours.split("\n")) == sorted(plain.split("\n")) else OTHER


def compare(script: str, plain_transcript: str, our_transcript: str) -> Iterator[Statement]:
    """Each statement that the plain server ran. The rest of a transaction that met a refusal counts as refused."""
    lines = script.split("\n")
    our_answers = answers(lines, our_transcript)
    pending: list[str] = []
    is_quoted, last_error = False, OTHER
    for index, plain in answers(lines, plain_transcript).items():
        line, has_ended = lines[index], False
        if not line.lstrip().startswith("--"):
            pending.append(line)
            is_quoted ^= len(DOLLAR_QUOTE.findall(line)) % 2 == 1
            has_ended = not is_quoted and ENDING.search(line) is not None
        if has_ended or plain or our_answers.get(index):
            text, ours = "\n".join(pending), our_answers.get(index, NOT_RUN)
            kind = kind_of(text, plain, ours)
            if kind != SAME and ours.startswith(IN_FAILED_TRANSACTION):
                kind = last_error
            elif ERROR.search(ours):
                last_error = REFUSED if kind == REFUSED else OTHER
            yield Statement(index + 1, text, plain, ours, kind)
            pending, is_quoted = [], False
