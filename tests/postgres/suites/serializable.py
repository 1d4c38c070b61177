"""PostgreSQL's isolation tests with SERIALIZABLE. A test passes if none of its permutations shows an anomaly.

OuroDB aborts other transactions than PostgreSQL, so the expected files can't judge. Instead a plain PostgreSQL runs the
committed transactions one after the other. In some order it must give each step the same result, and leave the same
rows. Any interleaving has to meet that, so the runner needn't know whether a step waits or is only slow.
"""

from __future__ import annotations

import re
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from itertools import permutations
from pathlib import Path
from typing import Any, NamedTuple

import psycopg2
from psycopg2.extensions import TRANSACTION_STATUS_IDLE
from tests.postgres.suites import isolation
from tests.postgres.suites.isolation import DATABASE
from tests.postgres.suites.servers import Server, on_plain, plain_server
from tests.postgres.suites.verdicts import PASSED, Outcomes, Verdict, chosen, judge_tests
from tests.postgres.tables import sessions

MIXED = ("async-notify", "fk-partitioned-2", "insert-conflict-do-nothing-2", "lock-committed-update")
"""These are about weaker levels and about locks, which have no serial order. They must print an expected file."""
KEY_CHANGE = "lock-committed-keyupdate"
"""It locks a row whose primary key has changed, which gives 40001, as the manual says. It doesn't run."""
STEP_S = 0.5
"""After this time the next step begins, while its own session goes on waiting."""
BLOCK = re.compile(r'#[^\n]*|\b(setup|teardown|session|step)\b\s*("[^"]*"|\w+)?\s*(?:\{([^}]*)\})?')
TABLES = (
    "SELECT oid::regclass FROM pg_class WHERE relkind IN ('r', 'm') AND relnamespace = 'public'::regnamespace"
)
DIGEST = "SELECT '{0}', count(*), sum(hashtextextended(ROW(one.*)::text, 0)) FROM {0} one"


@dataclass
class Spec:
    """Setups and steps have the number of their session; -1 stands for the whole test."""

    session_count: int = 0
    setups: list[tuple[int, str]] = field(default_factory=list)
    teardowns: list[str] = field(default_factory=list)
    steps: dict[str, tuple[int, str]] = field(default_factory=dict)


class Result(NamedTuple):
    """``answer`` is a command's tag with its sorted rows, or else an error's message."""

    session: int
    statement: str
    answer: str
    sqlstate: str = ""


Transaction = tuple[Result, ...]


def parse(text: str) -> Spec:
    """One test inserts a million rows, more than a transaction of ours takes. It gets a tenth."""
    spec = Spec()
    for word, name, statement in BLOCK.findall(re.sub(r"\b(10|5)00000\b", r"\g<1>0000", text)):
        spec.session_count += word == "session"
        block = spec.session_count - 1, statement
        if word == "step":
            spec.steps[name.strip('"')] = block
        elif word == "setup":
            spec.setups.append(block)
        elif word == "teardown":
            spec.teardowns.append(statement)
    return spec


class Player:
    """The sessions of one test, each on the next server. The last one belongs to the test itself."""

    def __init__(self, server: Server, spec: Spec, end: ExitStack) -> None:
        self._spec = spec
        self._sessions = [
            end.enter_context(closing(server.connect(DATABASE, n))) for n in range(spec.session_count + 1)
        ]
        for session in self._sessions:
            sessions.run(session, f"SET statement_timeout = '{isolation.TEST_S}s'")

    def play(
        self, steps: Sequence[tuple[int, str]], step_s: float | None
    ) -> tuple[list[Transaction], object]:
        """Returns the transactions in the order of their ends, and what the tables have then."""
        own, ended = self._sessions[-1], []
        for statement in (statement for number, statement in self._spec.setups if number < 0):
            sessions.run(own, statement)
        begun: list[list[Result]] = [[] for _ in self._sessions]

        def take(number: int, statement: str) -> None:
            begun[number].append(_result(self._sessions[number], number, statement))
            if self._sessions[number].info.transaction_status == TRANSACTION_STATUS_IDLE:
                ended.append(tuple(begun[number]))
                begun[number] = []

        with ExitStack() as end:
            queues = [end.enter_context(ThreadPoolExecutor(1)) for _ in self._sessions]
            futures = []
            for number, statement in steps:
                futures.append(queues[number].submit(take, number, statement))
                wait(futures[-1:], step_s)
            futures += [
                queue.submit(sessions.run, self._sessions[n], "ROLLBACK") for n, queue in enumerate(queues)
            ]
        for future in futures:
            future.result()
        rows = sorted(sessions.run(own, DIGEST.format(table)) for (table,) in sessions.run(own, TABLES))
        for statement in self._spec.teardowns:
            sessions.run(own, statement)
        return ended, rows


def _result(connection: Any, number: int, statement: str) -> Result:
    with connection.cursor() as cursor:
        try:
            cursor.execute(statement)
        except psycopg2.Error as error:
            if connection.closed:
                raise
            return Result(number, statement, error.diag.message_primary, error.pgcode)
        rows = sorted(map(str, cursor.fetchall())) if cursor.description else []
        return Result(number, statement, " ".join([cursor.statusmessage, *rows]))


def _is_committed(transaction: Transaction) -> bool:
    return not transaction[-1].sqlstate and transaction[-1].answer != "ROLLBACK"


def anomalies(server: Server, plain: Server, text: str, expected: str) -> list[str]:
    """Play the permutations that an expected file names. Its errors may occur, and those that ask for a retry."""
    spec, found, serial = parse(text), [], {}
    with ExitStack() as end:
        ours, theirs = Player(server, spec, end), Player(plain, spec, end)

        def explains(order: Sequence[Transaction], rows: object) -> bool:
            steps = tuple(result[:2] for transaction in order for result in transaction)
            if steps not in serial:
                serial[steps] = theirs.play(steps, None)
            return serial[steps] == (list(order), rows)

        for names in re.findall(r"^starting permutation: (.*)", expected, re.MULTILINE):
            steps = [
                *(each for each in spec.setups if each[0] >= 0),
                *map(spec.steps.__getitem__, names.split()),
            ]
            ended, rows = ours.play(steps, STEP_S)
            committed = list(filter(_is_committed, ended))
            errors = [one for each in ended for one in each if one.sqlstate not in ("", "40001", "25P02")]
            if any(one.answer not in expected for one in errors):
                fault = "an unexpected error"
            elif not committed:
                fault = "no commit"
            elif not any(explains(order, rows) for order in permutations(committed)):
                fault = "no serial order"
            else:
                continue
            found.append("\n".join([f"{fault}: {names}", *(f"  {one}" for each in ended for one in each)]))
    return found


def _outcome(server: Server, plain: Server, spec: Path) -> str:
    plain.renew(DATABASE)
    began = time.monotonic()
    try:
        found = anomalies(server, plain, spec.read_text(), isolation.expected_of(spec)[0])
    except psycopg2.Error as error:
        found = [f"outside a step: {error}"]
    print(f"  {spec.stem} {time.monotonic() - began:.1f} s", flush=True)
    return "\n".join(found) or PASSED


def run(server: Server, only: Sequence[str]) -> Outcomes:
    outcomes = {}
    with plain_server() as plain:
        for spec in isolation.specs(only, are_serializable=True):
            if spec.stem != KEY_CHANGE:
                server.renew(DATABASE)
                is_mixed = spec.stem in MIXED
                outcomes[spec.stem] = (
                    isolation.run_tester(server, spec) if is_mixed else _outcome(server, plain, spec)
                )
    return outcomes


def baseline(only: Sequence[str]) -> Outcomes:
    return chosen(on_plain("serializable", MIXED, lambda server: run(server, ())), only)


def judge(plain: Outcomes, ours: Outcomes) -> Verdict:
    return judge_tests(plain, ours, ())
