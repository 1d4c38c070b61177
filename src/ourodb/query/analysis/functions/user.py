"""Calls of user-defined functions and aggregates.

They run in another process, so a call can't return its result at once. ``Calls`` records the call and returns null;
once the process has responded, the session runs the statement again, which then finds the results. Each level of nested
calls takes one more run. The output of a run that still lacked results is discarded.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Final, TypeAlias

from ourodb.base import limits
from ourodb.cql.schema.model import Keyspace, UserAggregate, UserFunction
from ourodb.errors import FunctionFailure, InvalidRequest
from ourodb.query.analysis.functions.core import Aggregate, Environment, Function

Arguments: TypeAlias = tuple[bytes | None, ...]
Call: TypeAlias = tuple[UserFunction | UserAggregate, tuple[Arguments, ...]]
"""A function or aggregate with its arguments; an aggregate has one tuple of them per row."""

KnownCall: TypeAlias = tuple[tuple[str, tuple[str, ...]], Arguments, bytes | None]
"""The signature of a function, its arguments, and what it returned."""

_MISSING: Final = object()


class Calls:
    """The user-defined calls of one execution of a statement, and their results.

    Attributes:
        keyspace: the functions' keyspace; a statement needs only one.
        wanted: calls whose results aren't known yet.
        is_closed: all results must be known by now.
    """

    __slots__ = ("_given", "_known", "_size", "is_closed", "keyspace", "wanted")

    def __init__(self) -> None:
        self.keyspace = ""
        self.wanted: dict[Call, None] = {}
        self._known: dict[Call, bytes | None | str] = {}
        self._size = self._given = 0
        self.is_closed = False

    def result(
        self, keyspace: str, called: UserFunction | UserAggregate, arguments: tuple[Arguments, ...]
    ) -> bytes | None:
        """Return a call's result; if it isn't known yet, record the call and return null.

        Raises:
            FunctionFailure: the call failed.
            InvalidRequest: the arguments are too large.
        """
        call = called, arguments
        found = self._known.get(call, _MISSING)
        if isinstance(found, str):
            raise FunctionFailure(keyspace, called.name, list(called.argument_types), found)
        if isinstance(found, bytes) or found is None:
            return found
        if self.is_closed:
            raise InvalidRequest(f"The user-defined function {keyspace}.{called.name} can't be called here")
        if call not in self.wanted:
            if self.keyspace not in ("", keyspace):
                raise InvalidRequest("A statement can only call functions of one keyspace")
            self.keyspace = keyspace
            self._size += sum(len(value or b"") + 64 for row in arguments for value in row)
            if self._size > limits.FUNCTION_ARGUMENT_BYTES_MAX:
                raise InvalidRequest(
                    f"Functions of a statement are given more than {limits.FUNCTION_ARGUMENT_BYTES_MAX >> 20} MiB; "
                    "ask for fewer rows, or page by page"
                )
            self.wanted[call] = None
        return None

    def known(self) -> list[KnownCall]:
        """The results of a modification's calls, for the leader that evaluates it."""
        return [
            (called.signature, arguments[0], result)
            for (called, arguments), result in self._known.items()
            if not isinstance(result, str)
        ]

    @staticmethod
    def of(keyspace: Keyspace | None, known: Sequence[KnownCall]) -> Calls:
        """Inverse of ``known``."""
        calls = Calls()
        calls.is_closed = True
        for signature, arguments, result in known:
            if keyspace is not None and signature in keyspace.functions:
                calls._known[keyspace.functions[signature], (arguments,)] = result
        return calls

    def answer(self, results: Sequence[tuple[bytes | None, str | None]]) -> None:
        """Store the result or error text of each wanted call, in order."""
        for call, (value, failure) in zip(self.wanted, results, strict=True):
            self._given += len(value or b"")
            if self._given > limits.FUNCTION_RESULT_BYTES_MAX:
                failure = f"all results have more than {limits.FUNCTION_RESULT_BYTES_MAX >> 20} MiB together"
            self._known[call] = value if failure is None else failure
        self.wanted.clear()


def _result(
    environment: Environment,
    keyspace: str,
    called: UserFunction | UserAggregate,
    arguments: tuple[Arguments, ...],
) -> bytes | None:
    calls: Calls | None = getattr(environment, "calls", None)
    if calls is None:
        raise InvalidRequest(f"The user-defined function {keyspace}.{called.name} can't be called here")
    return calls.result(keyspace, called, arguments)


def functions_named(keyspace: Keyspace, name: str) -> list[Function | Aggregate]:
    """All functions and aggregates of that name in a keyspace."""
    found: list[Function | Aggregate] = [
        _function(keyspace, function) for function in keyspace.functions.values() if function.name == name
    ]
    for aggregate in keyspace.aggregates.values():
        if aggregate.name == name:
            final = keyspace.functions.get(aggregate.final_signature)
            returns = keyspace.parse_type(aggregate.state_type if final is None else final.return_type)
            types = [keyspace.parse_type(text) for text in aggregate.argument_types]
            rows = partial(_Rows, keyspace.name, aggregate)
            found.append(Aggregate(name, types, returns, rows, keyspace=keyspace.name, definition=aggregate))
    return found


def _function(keyspace: Keyspace, function: UserFunction) -> Function:
    holder = keyspace.name

    def execute(arguments: Sequence[bytes | None], environment: Environment) -> bytes | None:
        if None in arguments and not function.called_on_null:
            return None
        return _result(environment, holder, function, (tuple(arguments),))

    types = [keyspace.parse_type(text) for text in function.argument_types]
    returns = keyspace.parse_type(function.return_type)
    return Function(
        function.name, types, returns, execute, is_pure=False, keyspace=holder, definition=function
    )


class _Rows:
    """Collects an aggregate's arguments, row by row."""

    def __init__(self, keyspace: str, aggregate: UserAggregate, environment: Environment) -> None:
        self._keyspace = keyspace
        self._aggregate = aggregate
        self._environment = environment
        self._rows: list[Arguments] = []

    def add(self, arguments: Sequence[bytes | None]) -> None:
        self._rows.append(tuple(arguments))

    def result(self) -> bytes | None:
        return _result(self._environment, self._keyspace, self._aggregate, tuple(self._rows))
