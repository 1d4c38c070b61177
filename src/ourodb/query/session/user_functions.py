"""Runs statements that call user-defined functions: once to collect the calls, then again with their results."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

import msgspec

from ourodb.base.ports import Functions
from ourodb.cql.schema.model import Keyspace, Schema, UserAggregate, UserFunction
from ourodb.cql.syntax import parser
from ourodb.cql.wire.primitives import Value
from ourodb.errors import InvalidRequest, OuroError, RequestError
from ourodb.query.analysis.bound import ColumnSpec, Constant, Context
from ourodb.query.analysis.functions.user import Calls
from ourodb.query.analysis.operations import ListCellIds
from ourodb.query.analysis.terms import prepare
from ourodb.query.plan.modification import Changes, ModificationPlan
from ourodb.query.plan.options import ExecuteOptions
from ourodb.query.session.answer import Answer

DISABLED = (
    "User-defined functions are disabled; start all nodes with --functions on to enable them, if the roles that may"
    " create functions are to run code on the nodes"
)

_encode = msgspec.msgpack.encode


class FunctionStatements:
    """Runs one node's statements that call user-defined functions."""

    def __init__(self, functions: Functions | None, schema: Callable[[], Schema]) -> None:
        """Args:
        functions: the sandbox; None if functions are disabled.
        schema: returns the current schema.
        """
        self._functions = functions
        self._schema = schema

    def check_enabled(self) -> None:
        """Raises:
        InvalidRequest: user-defined functions are disabled.
        """
        if self._functions is None:
            raise InvalidRequest(DISABLED)

    def run(self, answer: Answer, execute: Callable[[], None]) -> None:
        """Run a query repeatedly, until it has the results of all its calls.

        Args:
            execute: runs the query once; it finds the results in ``answer.calls``.
        """
        self.check_enabled()
        calls = answer.calls = Calls()

        def attempt() -> None:
            try:
                execute()
            except RequestError as error:
                # Null may have stood where a result will be.
                answer.error(error)

        def again() -> None:
            self._call(calls, lambda problem: answer.error(problem) if problem else attempt())

        answer.again = again
        answer.will_come()
        attempt()

    def bind(
        self,
        plan: ModificationPlan,
        values: Sequence[Value],
        options: ExecuteOptions,
        answer: Answer,
        write: Callable[[], None],
    ) -> None:
        """Compute all calls that a write needs, then call ``write``."""
        self.check_enabled()
        calls = options.calls = Calls()
        answer.will_come()

        def attempt(problem: RequestError | None = None) -> None:
            try:
                if problem is not None:
                    raise problem
                try:
                    plan.add_to(
                        Changes(), values, options, ListCellIds(options.clock, 0, 0), lambda *row: None
                    )
                except RequestError:
                    if not calls.wanted:
                        raise
                if calls.wanted:
                    self._call(calls, attempt)
                else:
                    calls.is_closed = True
                    write()
            except RequestError as error:
                answer.error(error)

        attempt()

    def _call(self, calls: Calls, done: Callable[[RequestError | None], None]) -> None:
        """Have the sandbox compute all pending calls."""
        keyspace = self._schema().keyspaces.get(calls.keyspace)
        assert self._functions is not None
        if keyspace is None:
            done(InvalidRequest(f"Keyspace '{calls.keyspace}' doesn't exist"))
            return

        def computed(answer: bytes | OuroError) -> None:
            if isinstance(answer, OuroError):
                calls.wanted.clear()
                done(answer if isinstance(answer, RequestError) else InvalidRequest(str(answer)))
                return
            try:
                results = msgspec.msgpack.decode(answer, type=list[tuple[bytes | None, str | None]])
                calls.answer(results)
            except msgspec.DecodeError, msgspec.ValidationError, ValueError:
                # The function's author controls that output.
                calls.wanted.clear()
                done(InvalidRequest("The process that runs functions has given no sensible answer"))
                return
            done(None)

        self._functions.call(calls.keyspace, _encode(_question(keyspace, calls)), computed)


def _question(keyspace: Keyspace, calls: Calls) -> list[Any]:
    """The request to the sandbox: ``[[definition, ...], [[definition's number, rows of arguments], ...]]``."""
    numbers: dict[UserFunction | UserAggregate, int] = {}
    wanted = [
        [numbers.setdefault(called, len(numbers)), [list(row) for row in rows]]
        for called, rows in calls.wanted
    ]
    return [[_definition(keyspace, called) for called in numbers], wanted]


def _definition(keyspace: Keyspace, called: UserFunction | UserAggregate) -> dict[str, Any]:
    """A function's definition for the sandbox. Types go by their class names, which include user types' fields."""
    if isinstance(called, UserFunction):
        return {
            "name": called.name,
            "names": called.argument_names,
            "types": [keyspace.parse_type(text).class_name for text in called.argument_types],
            "returns": keyspace.parse_type(called.return_type).class_name,
            "called_on_null": called.called_on_null,
            "body": called.body,
        }
    state = keyspace.parse_type(called.state_type)
    step = keyspace.functions[called.state_signature]
    final = keyspace.functions.get(called.final_signature)
    return {
        "step": _definition(keyspace, step),
        "final": None if final is None else _definition(keyspace, final),
        "initial": None if called.initial is None else _literal(state, called.initial, keyspace),
    }


def _literal(type_: Any, text: str, keyspace: Keyspace) -> bytes | None:
    statement: Any = parser.parse(f"INSERT INTO t (v) VALUES ({text})")
    schema = Schema(keyspaces={keyspace.name: keyspace})
    term = prepare(
        statement.values[0], ColumnSpec(keyspace.name, "", "", type_), Context(schema, keyspace.name)
    )
    assert isinstance(term, Constant)
    return term.value
