"""Handles PREPARE, and keeps prepared statements valid across schema changes.

A plan is compiled against one schema. After a schema change the node checks the plan before its next use. If its tables
are the same objects, it is still valid. Otherwise the node compiles the text again:

- If the result has other columns, or the markers have other names or fields, clients need new metadata. The statement
  gets a new *turn*, and each connection gets UNPREPARED (``knowledge``).
- If the markers have other types, the node refuses all values for the old id. A new PREPARE gets another id
  (``statement_ids``).

A v5 client sends the id of its result metadata with each EXECUTE, and gets no UNPREPARED if that is current. Otherwise
it gets UNPREPARED like older clients, because Python's driver takes a new metadata id only from PREPARE. If it still
sends the old id after that, it gets the current columns and their id with the rows.

The node forgets the statements of dropped tables as new ones are prepared. It keeps their stems, since a table may come
back with other columns while clients still hold the old ones.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any, Final

from ourodb.base import limits
from ourodb.base.ports import Clock
from ourodb.cql.syntax import ast
from ourodb.cql.types.base import CqlType
from ourodb.cql.wire.codes import VERSION_MAX
from ourodb.errors import InvalidRequest, Unprepared
from ourodb.query.plan.select import SelectPlan
from ourodb.query.session.compiler import Compiler, is_long
from ourodb.query.session.knowledge import Knowledge
from ourodb.query.session.plans import SqlPlan, is_current, outdated, tables_of
from ourodb.query.session.session import Session
from ourodb.query.session.statement_ids import STEM_BYTES, fits, statement_id, stem_of
from ourodb.query.session.statements import PreparedStatement, PreparedStatements

OTHER_TYPES = (
    "The table has other types now than when this statement was prepared, so its values can't be taken:"
    " prepare it again"
)

SURE_MS: Final = 1_000
"""After the node has confirmed that its schema is current, it trusts that for this long."""

FORGET_EVERY_MS: Final = 60_000
"""The least time between two searches for the statements of dropped tables."""


class MayBeBehind(Exception):
    """This node may have missed a schema change. The session retries the request after catching up."""


class Preparer:
    """Prepares the statements of one node, and finds them again."""

    def __init__(self, compiler: Compiler, prepared: PreparedStatements[Any], clock: Clock) -> None:
        self._compiler = compiler
        self._prepared = prepared
        self._clock = clock
        self._turns = 0
        self._sure_until_ms = 0
        self._forgot_ms, self._forgot_epoch = self._now_ms(), compiler.epoch
        self._dropped_stems: dict[bytes, None] = {}
        keyspaces = compiler.schema.keyspaces.values()
        self._older_tables = {(each.name, table) for each in keyspaces for table in each.tables}
        """The tables that existed when this node started, as (keyspace, name)."""

    def prepare(
        self,
        text: str,
        in_use: str | None,
        knowledge: Knowledge | None,
        compiled: PreparedStatement[Any] | None = None,
    ) -> PreparedStatement[Any]:
        """Compile and cache a statement. It keeps the id that the client knows, if that is still valid.

        Args:
            in_use: the keyspace of the request or session; ignored if the statement names its own.
            knowledge: what the client knows, if there is a client.
            compiled: the statement, if the caller has compiled it already.

        Raises:
            MayBeBehind: by this node's schema, the client's id has other marker types.
        """
        prepared = self._prepared
        self._forget_dropped()
        known = self.known(text, in_use) or compiled or self.compiled(text, in_use)
        plan = known.plan
        stems = stem_of(text, known.keyspace), stem_of(text, in_use)
        id = typed = statement_id(stems[0], _types(plan))
        now_ms = self._now_ms()
        asked = None if knowledge is None else knowledge.asked(stems, now_ms)
        if knowledge is not None and asked is not None:
            if self._takes(asked.id, plan):
                id = asked.id
                asked.times = max(asked.times - 1, 0)
            elif now_ms > self._sure_until_ms:
                raise MayBeBehind
            else:
                knowledge.outdate(asked.id, self._compiler.epoch)
        statement = prepared.get(id)
        if statement is None or not self._refresh(statement):
            former, statement = statement, replace(known, id=id)
            if former is not None and isinstance(plan, SqlPlan):
                # Other connections know it as it was, and no refresh tells them.
                is_same = _columns(former.plan) == _columns(plan)
                statement.turn = former.turn if is_same else self._next_turn()
            if id[:STEM_BYTES] in self._dropped_stems:
                statement.turn = statement.markers_turn = self._next_turn()
            prepared.add(statement)
        prepared.touch(id)
        if asked is not None and id == asked.id and not statement.turn:
            # This node had forgotten it. Others that know its id may know it as it was long ago.
            if id != typed:
                statement.turn = statement.markers_turn = self._next_turn()
            elif plan.metadata(VERSION_MAX) is not None:
                statement.turn = self._next_turn()
        elif not statement.turn and self._may_be_known(plan):
            statement.turn = self._next_turn()
        if knowledge is not None:
            knowledge.learn(statement.turn)
            knowledge.learn(statement.markers_turn)
        return statement

    def find(self, session: Session, id: bytes, metadata_id: bytes | None = None) -> PreparedStatement[Any]:
        """The prepared statement that a client wants to execute.

        Args:
            metadata_id: the result metadata id that a v5 client sent.

        Raises:
            Unprepared: the client must prepare it again.
            InvalidRequest: the client has prepared it again, but keeps using the outdated id.
            AsksForAnother: the client must first prepare another id of the same text.
        """
        statement: PreparedStatement[Any] | None = self._prepared.get(id)
        if statement is not None and (statement.epoch == self._compiler.epoch or self._refresh(statement)):
            self._prepared.touch(id)
            if self.is_known(statement, session, metadata_id):
                return statement
        elif session.knowledge.is_outdated(id, self._compiler.epoch):
            raise InvalidRequest(OTHER_TYPES)
        session.knowledge.ask_for(id, self._now_ms())
        raise Unprepared(id)

    def is_known(
        self, statement: PreparedStatement[Any], session: Session, metadata_id: bytes | None
    ) -> bool:
        """Whether a client knows the statement's present markers and result columns."""
        if not statement.turn:
            return True
        version = session.connection.version
        is_behind = version < 5 or outdated(statement.plan, version, metadata_id)
        turn = statement.turn if is_behind else statement.markers_turn
        return not turn or session.knowledge.has_learned(turn, self._now_ms())

    def made_sure(self) -> None:
        """Note that this node has just caught up with all acknowledged schema changes."""
        self._sure_until_ms = self._now_ms() + SURE_MS

    def known(self, text: str, in_use: str | None) -> PreparedStatement[Any] | None:
        """The cached statement with this text, unless its marker types have changed."""
        for keyspace in dict.fromkeys((None, in_use)):
            found: PreparedStatement[Any] | None = self._prepared.latest(stem_of(text, keyspace))
            if found is not None and (found.names_keyspace or found.keyspace == in_use):
                return found if self._refresh(found) else None
        return None

    def compiled(self, text: str, in_use: str | None) -> PreparedStatement[Any]:
        """Compile a statement; it has no id yet."""
        parsed = self._compiler.parse(text)
        names_keyspace = _names_keyspace(parsed)
        keyspace = None if names_keyspace else in_use
        plan = self._compiler.plan(parsed, text, keyspace)
        if len(plan.variables) > limits.BIND_VALUES_MAX:
            raise InvalidRequest(
                f"Too many markers(?). {len(plan.variables)} markers exceed the allowed maximum of "
                f"{limits.BIND_VALUES_MAX}"
            )
        return PreparedStatement(
            b"", text, keyspace, plan, self._compiler.epoch, names_keyspace=names_keyspace
        )

    def _forget_dropped(self) -> None:
        if self._compiler.epoch == self._forgot_epoch or self._now_ms() < self._forgot_ms + FORGET_EVERY_MS:
            return
        self._forgot_ms, self._forgot_epoch = self._now_ms(), self._compiler.epoch
        schema, stems = self._compiler.schema, self._dropped_stems
        for statement in self._prepared.all():
            plan, stem = statement.plan, statement.id[:STEM_BYTES]
            # Only its plan knows the types of an id of the first release.
            if isinstance(plan, SqlPlan) or (plan.variables and statement.id == stem):
                continue
            if any(schema.table(table.keyspace, table.name) is None for table in tables_of(plan)):
                self._prepared.remove(statement.id)
                stems[stem] = None
        while len(stems) > limits.PREPARED_STATEMENTS_MAX:
            del stems[next(iter(stems))]
            self._prepared.evicted += 1

    def _refresh(self, statement: PreparedStatement[Any]) -> bool:
        """Bring a statement's plan up to the current schema.

        Returns:
            False, leaving the plan unchanged, if the marker types have changed. Also for a SQL statement, or one that
            is too long to compile here: its client must prepare it again.
        """
        if statement.epoch == self._compiler.epoch:
            return True
        plan = statement.plan
        if isinstance(plan, SqlPlan):
            # Its client prepares it again.
            return False
        if not tables_of(plan) or not is_current(plan, self._compiler.schema):
            if is_long(statement.text):
                return False
            present = self._compiler.compile(statement.text, statement.keyspace)
            if not _fit(plan, present):
                return False
            if _markers(plan) != _markers(present):
                statement.turn = statement.markers_turn = self._next_turn()
            elif _columns(plan) != _columns(present):
                statement.turn = self._next_turn()
            statement.plan = present
        statement.epoch = self._compiler.epoch
        return True

    def _takes(self, id: bytes, plan: Any) -> bool:
        """Whether, by this node's schema, the plan can bind values that were encoded for this id."""
        kept = self._prepared.get(id)
        return fits(id, _types(plan)) and (kept is None or _fit(kept.plan, plan))

    def _may_be_known(self, plan: Any) -> bool:
        """Whether clients may hold outdated metadata of a statement that isn't cached here, from before this node
        started or evicted it.
        """
        if not isinstance(plan, SelectPlan) or not plan.may_change:
            return False
        table = plan.table
        return (table.keyspace, table.name) in self._older_tables or self._prepared.evicted > 0

    def _now_ms(self) -> int:
        return self._clock.monotonic_ns() // 1_000_000

    def _next_turn(self) -> int:
        self._turns += 1
        return self._turns


def _names_keyspace(statement: Any) -> bool:
    """Whether a statement means the same whatever keyspace is in use."""
    if isinstance(statement, ast.Batch):
        return bool(statement.statements) and all(map(_names_keyspace, statement.statements))
    if isinstance(statement, ast.Transaction):
        parts = [*(let.select for let in statement.lets), *statement.updates]
        return all(map(_names_keyspace, parts)) and (
            statement.select is None or _names_keyspace(statement.select)
        )
    if isinstance(statement, ast.Select | ast.Insert | ast.InsertJson | ast.Update | ast.Delete):
        return statement.table.keyspace is not None
    return False


def _types(plan: Any) -> Sequence[CqlType]:
    return [variable.type for variable in plan.variables]


def _fit(before: Any, after: Any) -> bool:
    """Whether values that were encoded for the markers of one plan can be bound to those of another."""
    return fits(statement_id(bytes(STEM_BYTES), _types(before)), _types(after))


def _markers(plan: Any) -> list[Any]:
    """The plan's markers as clients see them."""
    return [variable.wire() for variable in plan.variables]


def _columns(plan: Any) -> bytes | None:
    """The result metadata id, which changes when the result's columns do."""
    metadata = plan.metadata(VERSION_MAX)
    return None if metadata is None else metadata.id
