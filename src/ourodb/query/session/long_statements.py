"""Compiles long statements on a worker thread, because that can take seconds.

The thread reads one immutable schema. If one of the statement's tables has changed when the plan is ready, the
statement is compiled again.

Besides the frame's size, the number of tokens limits a statement: a compiled token takes far more memory than its text.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Any

from ourodb.base import limits
from ourodb.base.ports import ThreadRunner
from ourodb.base.time_slices import SlicedWork, computing, let_go
from ourodb.cql.syntax.ast import Constant
from ourodb.cql.syntax.lexer import count_words
from ourodb.cql.syntax.parser import read, tokens_of
from ourodb.errors import InvalidRequest
from ourodb.query.session.compiler import Compiler
from ourodb.query.session.knowledge import Knowledge
from ourodb.query.session.plans import Plan, is_current
from ourodb.query.session.preparation import Preparer
from ourodb.query.session.statements import PreparedStatement


def free_gradually(trees: list[Any]) -> None:
    """Free a list of syntax trees a few nodes at a time: freeing a large tree at once blocks every thread."""
    while trees:
        node = trees.pop()
        if node.__class__ is tuple:
            trees += [one for one in node if one.__class__ is not Constant]
            constants = list(node)
            del node
            let_go(constants)
        else:
            trees += [getattr(node, slot) for slot in getattr(node.__class__, "__slots__", ())]


class LongStatements:
    """Compiles and prepares one node's long statements."""

    def __init__(self, compiler: Compiler, preparer: Preparer, in_thread: ThreadRunner) -> None:
        self._compiler = compiler
        self._preparer = preparer
        self._in_thread = in_thread

    def compile(self, text: str, keyspace: str | None) -> SlicedWork[Plan]:
        """The plan of a statement. Raises as ``Compiler.compile``."""
        while True:
            plan = yield from self._compiling(text, keyspace)
            if is_current(plan, self._compiler.schema):
                return plan

    def _compiling(self, text: str, keyspace: str | None) -> SlicedWork[Plan]:
        """Compile a statement against the current schema, in several steps on the worker thread.

        Each step copies a token of megabytes without interruption, so other requests run between the steps.
        """
        tokens = [(yield from computing(self._in_thread, partial(tokens_of, text)))]
        left: list[Any] = [(yield from computing(self._in_thread, lambda: read(tokens.pop())))]
        plan = yield from computing(
            self._in_thread, lambda: self._compiler.plan_long(left[0], text, keyspace)
        )
        yield from computing(self._in_thread, partial(free_gradually, left))
        return plan

    def prepare(
        self, text: str, in_use: str | None, knowledge: Knowledge | None
    ) -> SlicedWork[PreparedStatement[Any]]:
        """As ``Preparer.prepare``."""
        preparer = self._preparer
        compiled = None
        while preparer.known(text, in_use) is None:
            compiled = yield from computing(self._in_thread, partial(preparer.compiled, text, in_use))
            if is_current(compiled.plan, self._compiler.schema):
                break
        return preparer.prepare(text, in_use, knowledge, compiled)

    def check(self, texts: Sequence[str]) -> SlicedWork[None]:
        """Raises:
        InvalidRequest: the statements of a batch have too many tokens in total.
        """
        count = yield from computing(self._in_thread, lambda: sum(map(count_words, texts)))
        if count > limits.STATEMENT_TOKENS_MAX:
            raise InvalidRequest(
                f"The statements of the batch have {count} words and signs together; at most"
                f" {limits.STATEMENT_TOKENS_MAX} are allowed. Prepare them, or send several batches"
            )
