"""Passes joins and other SQL that CQL lacks to the node's SQL process (``ourodb.sql``).

Valid CQL keeps CQL's meaning, and a SELECT that only lacks ALLOW FILTERING gets CQL's error. Every other query that CQL
refuses goes to the SQL process. If both refuse it, the client gets CQL's error, unless the text is plainly SQL.

The process keeps a result until it has returned all pages. A driver may ask any node for the next page, so the paging
state names the node that has the result: ``u32 node | the process's own state``.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Final

import msgspec

from ourodb.base import limits
from ourodb.base.observe.metrics import Tallies
from ourodb.base.ports import Link, NodeId, Ports
from ourodb.cluster.peer.messages import Verb
from ourodb.cql.wire import codes
from ourodb.cql.wire.primitives import UnsetType, Value
from ourodb.cql.wire.requests import QueryParameters, decode_prepare, decode_query
from ourodb.errors import (
    CqlSyntaxError,
    InvalidRequest,
    OuroError,
    Overloaded,
    ProtocolError,
    RequestError,
    ServerError,
    Unauthorized,
)
from ourodb.query.analysis.restrictions.statement import NEEDS_FILTERING
from ourodb.query.coordinator import paging
from ourodb.query.coordinator.moments import ReadMoments
from ourodb.query.session.answer import Answer
from ourodb.query.session.compiler import Compiler, is_long
from ourodb.query.session.plans import SchemaMismatch, SqlPlan, metadata_of
from ourodb.query.session.preparation import Preparer
from ourodb.query.session.session import Session
from ourodb.query.session.statements import PreparedStatement, StatementCache
from ourodb.query.sql_messages import DRIVER_NAME, Ask, Question, decode_answer, encode
from ourodb.query.sql_messages import Answer as Given
from ourodb.replication import single_request
from ourodb.replication.messages import encode_failure
from ourodb.replication.peers import Peers, RequestClass
from ourodb.replication.replica.replica import Handler
from ourodb.replication.replica.writes import as_request_error

_NODE: Final = struct.Struct(">I")
_BEGINS: Final = re.compile(r"[\s(]*(SELECT|WITH|EXPLAIN|VALUES|TABLE)\b", re.IGNORECASE)
_QUOTED_OR_COMMENT: Final = re.compile(
    r"""'(?:[^']|'')*+(?:'|\Z)|"(?:[^"]|"")*+(?:"|\Z)|(?:--|//)[^\n]*|/\*(?:[^*]|\*(?!/))*+(?:\*/|\Z)"""
)
"""Matches strings, comments and quoted names, in which keywords don't count."""
_PLAINLY_SQL: Final = re.compile(
    r"^[\s(]*(WITH|EXPLAIN|VALUES|TABLE)\b|<>|::|\|\||\(\s*SELECT\b"
    r"|\b(DATE|TIME|TIMESTAMP|INTERVAL)\s+''"
    r"|\b(JOIN|UNION|INTERSECT|EXCEPT|HAVING|OVER|CASE|EXISTS|OR|OFFSET|NULLS|ILIKE)\b"
    # Several tables, or another name for one.
    r"|\bFROM\s+[\w.]+\s*(,|\s(AS\s+)?(?!(WHERE|LIMIT|ALLOW|PER|AS|OF|GROUP|ORDER)\b)\w+\s*"
    r"([,;)]|$|(WHERE|GROUP|ORDER|LIMIT)\b))",
    re.IGNORECASE,
)
_NOT_FOUND: Final = re.compile(
    r"(table|keyspace) \S+ does not exist|No keyspace has been specified", re.IGNORECASE
)
_WITHOUT_TABLE: Final = re.compile(r"input '(<EOF>|;)' expecting K_FROM")
"""Matches CQL's error for a SELECT without FROM."""
_STAR: Final = re.compile(r"\s*SELECT\s*\*", re.IGNORECASE)
_TOO_DEEP: Final = re.compile(r"line \S+ (nested )?more than \d+ ")
"""Matches CQL's error for expressions beyond its limits. SQL has the same limits: it would take minutes."""
LOOKED_AT: Final = 10_000
"""The node searches this many characters of a text for signs of SQL."""
LOOK_MS: Final = 1_000
"""The time between two checks whether the client is still connected."""

_ERRORS: Final = {
    int(error.code): error
    for error in (CqlSyntaxError, InvalidRequest, Overloaded, ServerError, Unauthorized)
}

OnGiven = Callable[[Given | RequestError], None]


class SqlStatements:
    """Runs one node's SQL statements through its SQL process."""

    def __init__(
        self,
        ports: Ports,
        compiler: Compiler,
        preparer: Preparer,
        tallies: Tallies,
        peers: Peers,
        moments: ReadMoments,
    ) -> None:
        self._clock, self._scheduler, self._engine = ports.clock, ports.scheduler, ports.engine
        self._compiler = compiler
        self._preparer = preparer
        self._tallies = tallies
        self._peers = peers
        self._moments = moments
        self._number = 0
        self._awaited: dict[int, Answer] = {}
        """The clients' answers that wait for the engine, by the number of the question."""
        self._refused = StatementCache[RequestError]()
        """Caches the texts that both CQL and SQL refuse, because an application may repeat one."""

    def handlers(self) -> dict[int, Handler]:
        """The handlers for peer messages, by verb."""
        return {Verb.SQL_PAGE: self._on_page}

    def takes(self, text: str, keyspace: str | None, error: RequestError) -> bool:
        """Whether a text that CQL refuses with this error may be SQL."""
        if self._engine is None or _BEGINS.match(text) is None:
            return False
        if self._refused.get(text, keyspace, self._compiler.epoch) is not None:
            return False
        if isinstance(error, CqlSyntaxError):
            return _TOO_DEEP.match(error.message) is None
        if not isinstance(error, InvalidRequest) or _NOT_FOUND.match(error.message):
            return False
        return not self._lacks_only_filtering(text, keyspace, error)

    def _lacks_only_filtering(self, text: str, keyspace: str | None, error: InvalidRequest) -> bool:
        """Whether CQL would run the query with ALLOW FILTERING."""
        if is_long(text):
            return error.message == NEEDS_FILTERING
        select = self._compiler.parse(text)
        if select.allow_filtering:
            return False
        try:
            self._compiler.plan(replace(select, allow_filtering=True), text, keyspace)
        except SchemaMismatch, InvalidRequest:
            return False
        return True

    def take_over(
        self, session: Session, opcode: int, body: bytes, answer: Answer, error: RequestError
    ) -> bool:
        """Run a request that CQL refuses with this error, if it may be SQL. Returns whether it does."""
        version = session.connection.version
        if session.connection.options.get("DRIVER_NAME") == DRIVER_NAME:
            return False
        if opcode == codes.PREPARE:
            prepare = decode_prepare(version, body)
            keyspace = prepare.keyspace or session.keyspace
            if not self.takes(prepare.statement, keyspace, error):
                return False
            self._prepare(
                session, prepare.statement, keyspace, answer, _meant_as_cql(prepare.statement, error)
            )
            return True
        if opcode != codes.QUERY:
            return False
        query = decode_query(version, body)
        parameters = query.parameters
        keyspace = parameters.keyspace or session.keyspace
        if parameters.paging_state and parameters.paging_state[0] == paging.VERSION:
            # CQL gave the earlier pages, and the schema has changed since. SQL's states begin with a zero.
            return False
        if not self.takes(query.statement, keyspace, error):
            return False
        refusal = _meant_as_cql(query.statement, error)
        self.run(session, query.statement, keyspace, parameters, answer, refusal=refusal)
        return True

    def _prepare(
        self, session: Session, text: str, keyspace: str | None, answer: Answer, refusal: RequestError | None
    ) -> None:
        epoch = self._compiler.epoch

        def on_given(given: Given | RequestError) -> None:
            if isinstance(given, RequestError):
                answer.error(given)
                return
            plan = SqlPlan(text, keyspace, given.variables, given.columns)
            compiled = PreparedStatement(b"", text, keyspace, plan, epoch)
            try:
                statement = self._preparer.prepare(text, keyspace, session.knowledge, compiled)
                answer.prepared(statement)
            except Exception as error:
                answer.error(as_request_error(error))

        answer.will_come(limits.SQL_WEIGHT)
        self._ask(Question(Ask.PREPARE, text, keyspace or "", epoch), on_given, answer, refusal)

    def run(
        self,
        session: Session,
        text: str,
        keyspace: str | None,
        parameters: QueryParameters,
        answer: Answer,
        plan: SqlPlan | None = None,
        refusal: RequestError | None = None,
    ) -> None:
        """Send the client one page of the result.

        Args:
            plan: the plan, if the statement was prepared.
            refusal: CQL's error, if the client should get that when SQL refuses the statement, too.
        """
        answer.tally = self._tallies.join
        version = session.connection.version
        question = Question(
            Ask.RUN,
            text,
            keyspace or "",
            self._compiler.epoch,
            _set(parameters.values),
            parameters.names or (),
            parameters.consistency,
            max(parameters.page_size, 0),
            role="" if session.user is None else session.user.name,
        )

        def on_given(given: Given | RequestError) -> None:
            if isinstance(given, RequestError):
                answer.error(given)
                return
            if session.user is not None:
                # Rights may have been taken since the first page.
                try:
                    session.user.check_tables(given.tables, self._compiler.schema)
                except Unauthorized as error:
                    answer.error(error)
                    return
            metadata = metadata_of(given.columns, version) if plan is None else plan.metadata(version)
            answer.skips_metadata = plan is not None and parameters.skip_metadata
            answer.rows(metadata, given.rows, given.state or None)

        answer.will_come(limits.SQL_WEIGHT)
        if not parameters.paging_state:
            self._begin(question, on_given, answer, refusal)
            return
        question.ask, question.state = Ask.PAGE, parameters.paging_state[_NODE.size :]
        node = NodeId(int.from_bytes(parameters.paging_state[: _NODE.size], "big"))
        if node == self._peers.me:
            self._ask(question, on_given, answer)
        elif not single_request.ask(
            self._peers,
            RequestClass.COUNTER,
            node,
            Verb.SQL_PAGE,
            encode(question),
            lambda reply: on_given(_page(reply)),
        ):
            on_given(_page(single_request.Silence.LOST))

    def _begin(self, question: Question, done: OnGiven, answer: Answer, refusal: RequestError | None) -> None:
        """Choose one read timestamp for the keyspaces with leaders, wait until it has passed, and send the query."""
        names = self._compiler.schema.keyspaces
        question.led = self._moments.keeping_history(
            name for name in names if name == question.keyspace or name in question.text
        )

        def chosen(moment_us: int | RequestError) -> None:
            if isinstance(moment_us, RequestError):
                done(moment_us)
                return
            question.at_ms = moment_us // 1_000
            left_ms = question.at_ms + 1 - self._clock.wall_us() // 1_000 if moment_us else 0
            if left_ms > 0:
                self._scheduler.after(left_ms, lambda: self._ask(question, done, answer, refusal))
            else:
                self._ask(question, done, answer, refusal)

        self._moments.of_keyspaces(question.led, question.consistency, chosen)

    def _ask(
        self, question: Question, done: OnGiven, answer: Answer | None, refusal: RequestError | None = None
    ) -> None:
        """Args:
        answer: the waiting client's answer; None if another node is waiting.
        refusal: as in ``run``.
        """
        engine = self._engine
        assert engine is not None
        self._number += 1
        number = self._number

        def heard(body: bytes | OuroError) -> None:
            self._awaited.pop(number, None)
            given = _read(body, refusal)
            if refusal is not None and given is refusal and not isinstance(body, OuroError):
                self._refused.offer(question.text, question.keyspace or None, question.epoch, refusal)
            if isinstance(given, Given) and given.state:
                given.state = _NODE.pack(self._peers.me) + given.state
            done(given)

        if answer is not None:
            self._awaited[number] = answer
        engine.ask(number, encode(question), heard)
        if number in self._awaited:
            self._check_client_later(number)

    def _check_client_later(self, number: int) -> None:
        self._scheduler.after(LOOK_MS, partial(self._check_client, number))

    def _check_client(self, number: int) -> None:
        """Cancel a statement whose client has gone.

        A local function that schedules itself would be a cycle, which keeps the request until a full collection.
        """
        answer = self._awaited.get(number)
        if answer is None:
            return
        if answer.is_wanted:
            self._check_client_later(number)
        else:
            assert self._engine is not None
            del self._awaited[number]
            self._engine.drop(number, encode(Question(Ask.CANCEL)))

    def _on_page(self, link: Link, node: NodeId, request: int, epoch: int, body: bytes) -> None:
        """Give another node the next page of a result that this node keeps."""

        def on_given(given: Given | RequestError) -> None:
            if isinstance(given, RequestError):
                self._peers.fail(link, Verb.SQL_PAGE, request, encode_failure(given))
            else:
                self._peers.reply(link, Verb.SQL_PAGE, request, encode(given))

        if self._engine is None:
            on_given(InvalidRequest("This node joins nothing"))
            return
        question = msgspec.msgpack.decode(body, type=Question)
        if question.ask != Ask.PAGE:
            raise ProtocolError("a node asks for more than a page")
        self._ask(question, on_given, None)


def _blank(match: re.Match[str]) -> str:
    return {"'": " '' ", '"': " q "}.get(match[0][0], " ")


def _meant_as_cql(text: str, refusal: RequestError) -> RequestError | None:
    """CQL's error if it helps more than SQL's; None if the text is plainly SQL."""
    if _WITHOUT_TABLE.search(refusal.message) and not _STAR.match(text):
        return None
    return None if _PLAINLY_SQL.search(_QUOTED_OR_COMMENT.sub(_blank, text[:LOOKED_AT])) else refusal


def _page(reply: single_request.PeerReply) -> Given | RequestError:
    """The page that the node with the result has sent, or the client's error."""
    if isinstance(reply, single_request.Silence):
        reply = "The node that keeps the rest of this result doesn't answer: run the statement again"
    return InvalidRequest(reply) if isinstance(reply, str) else _read(reply)


def _read(body: bytes | OuroError, refusal: RequestError | None = None) -> Given | RequestError:
    if isinstance(body, OuroError):
        return refusal or as_request_error(body)
    given = decode_answer(body)
    if not given.error:
        return given
    if refusal is not None and not given.is_understood:
        return refusal
    return _ERRORS.get(given.code, ServerError)(given.error)


def _set(values: Sequence[Value]) -> list[bytes | None]:
    """Raises InvalidRequest if a value is unset."""
    found = [value for value in values if not isinstance(value, UnsetType)]
    if len(found) < len(values):
        raise InvalidRequest("Invalid unset value: a query needs all of them")
    return found
