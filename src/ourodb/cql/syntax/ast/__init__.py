"""The syntax tree of CQL: what a statement says, before it is checked.

``parse`` in ``ourodb.cql.syntax.parser`` builds these nodes; nothing in them is resolved against a schema. Conventions:

- Names are plain ``str`` with their case already resolved: lower-cased unless they were quoted.
- Sequences are tuples, absent clauses are ``None`` or ``()``.
- ``str(node)`` of an expression, relation, assignment or type is CQL again, in the form that Cassandra's messages use;
  parsing it gives an equal node.
- Terms and selectables share nodes. A *term* stands where a value is needed (VALUES, WHERE, SET, USING) and never holds
  columns; a *selectable* stands in a SELECT clause, and may hold ``ColumnRef`` and the other selection nodes anywhere
  inside. The grammar guarantees it, so code that checks a term may treat selection nodes as unreachable.
- Bind markers are numbered from 0 in order of appearance; ``statement.markers`` holds their names (None for ``?``). A
  name that appears twice is two variables.
- Nodes that every statement builds many of are slotted but not frozen, because a frozen dataclass costs twice as much
  to make. No code may change a node after the parser has returned it.

Source: Apache Cassandra 5, ``src/antlr/Parser.g`` and ``Lexer.g``.
"""

from __future__ import annotations

from typing import TypeAlias

from ourodb.cql.syntax.ast.access import *
from ourodb.cql.syntax.ast.clauses import *
from ourodb.cql.syntax.ast.definitions import *
from ourodb.cql.syntax.ast.names import *
from ourodb.cql.syntax.ast.statements import *
from ourodb.cql.syntax.ast.terms import *

DdlStatement: TypeAlias = (
    CreateKeyspace
    | AlterKeyspace
    | DropKeyspace
    | CreateTable
    | CreateTableLike
    | AlterTable
    | DropTable
    | CreateType
    | AlterType
    | DropType
    | Truncate
    | CreateIndex
    | DropIndex
    | CreateView
    | AlterView
    | DropView
    | CreateTrigger
    | DropTrigger
    | CreateFunction
    | DropFunction
    | CreateAggregate
    | DropAggregate
)

Statement: TypeAlias = (
    Select
    | Insert
    | InsertJson
    | Update
    | Delete
    | Batch
    | Transaction
    | Use
    | DdlStatement
    | Describe
    | CreateRole
    | AlterRole
    | DropRole
    | GrantRole
    | ListRoles
    | ListUsers
    | ListSuperusers
    | GrantPermissions
    | ListPermissions
    | AddIdentity
    | DropIdentity
)
