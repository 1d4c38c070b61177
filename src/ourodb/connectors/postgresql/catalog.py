"""What PostgreSQL's catalog says of the tables that an import reads.

A partitioned table is one table, whose rows lie in its leaves. Tables that inherit from another are tables of their
own, and the parent is read without them: a key is unique only within each.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from ourodb.connectors.postgresql.session import Session, identifier
from ourodb.connectors.problems import ImportProblem
from ourodb.cql.types.base import quote_string

DEFAULT_SCHEMA: Final = "public"
OWN_SCHEMAS: Final = (
    "n.nspname !~ '^(pg_|ouro_import_[0-9a-f]+$)' AND n.nspname NOT IN ('information_schema', 'ouro_follow')"
)
"""Those of users; ``ouro follow`` keeps its positions in the last one."""
NAME: Final = f"CASE n.nspname WHEN '{DEFAULT_SCHEMA}' THEN '' ELSE n.nspname || '.' END || c.relname"
"""Of the relation ``c`` in the schema ``n``, as plans have it."""


def with_partitions(tables: str) -> str:
    """A WITH clause: ``members`` has the tables that a query selects, and their partitions. It waits for no lock."""
    return f"""WITH RECURSIVE members (top, oid) AS (
        SELECT oid, oid FROM ({tables}) AS tops (oid)
        UNION SELECT top, inhrelid FROM members JOIN pg_inherits ON inhparent = members.oid
            JOIN pg_class part ON part.oid = inhrelid AND relispartition)"""


@dataclass(frozen=True)
class Type:
    """A domain is the type that it is based on.

    Attributes:
        name: of a type that PostgreSQL brings along; ``enum`` for an enum, and empty for all others.
        modifier: of a domain, such as its precision; -1 for none.
        element: of an array.
    """

    oid: int
    name: str
    modifier: int = -1
    element: Type | None = None


class Attribute(NamedTuple):
    name: str
    type_oid: int
    modifier: int
    declared: str
    is_generated: bool
    is_virtual: bool


@dataclass
class Relation:
    """Attributes:
    sql: its quoted name.
    kind, identity: ``relkind`` and ``relreplident``.
    key: columns of a unique index that has every row; empty without one.
    unique_keys: those of all such indexes.
    key_path: a statement after which its transaction finds the operators of the key and the replica identity.
    identity_columns: what the log has of an old row.
    is_deferrable: two rows may have the same key until their transaction ends.
    leaves: the tables that store its rows.
    """

    oid: int
    name: str
    sql: str
    kind: str
    identity: str
    is_logged: bool
    rows: int
    attributes: dict[str, Attribute] = field(default_factory=dict)
    key: tuple[str, ...] = ()
    unique_keys: list[tuple[str, ...]] = field(default_factory=list)
    key_path: str = ""
    identity_columns: tuple[str, ...] = ()
    has_primary_key: bool = False
    is_deferrable: bool = False
    leaves: list[Relation] = field(default_factory=list, repr=False)

    @property
    def only(self) -> str:
        """For a FROM clause."""
        return self.sql if self.kind == "p" else f"ONLY {self.sql}"


class Catalog:
    """Some tables as they are now; the number of queries doesn't grow with them.

    A name without quotes can mean two relations, such as ``public."a.b"`` and ``a.b``. These go by their quoted names.
    """

    def __init__(self, session: Session, names: Iterable[str]) -> None:
        self._session = session
        self._types: dict[int, Type] = {}
        self.tables: dict[str, Relation] = {}
        self._relations: dict[int, Relation] = {}
        self._ambiguous: dict[str, list[str]] = defaultdict(list)
        if wanted := ", ".join(map(quote_string, names)):
            self._read_relations(wanted)
        if oids := ", ".join(map(str, self._relations)):
            self._read_keys(oids, self._read_attributes(oids))

    def table(self, name: str, columns: Iterable[str] = ()) -> Relation:
        """Raises ImportProblem if the source lacks the table, or one of these columns."""
        if name in self._ambiguous:
            raise ImportProblem(
                f"a plan can't tell {' from '.join(sorted(self._ambiguous[name]))}; rename one of them in the source"
            )
        if name not in self.tables:
            raise ImportProblem(f"the source has no table {name}; correct the plan, or leave that table out")
        for column in columns:
            if column not in self.tables[name].attributes:
                raise ImportProblem(f"the source's table {name} has no column {column}; correct the plan")
        return self.tables[name]

    def type_of(self, oid: int) -> Type:
        if oid not in self._types:
            [(name, base, modifier, element)] = self._session.rows(
                f"""SELECT CASE WHEN typtype = 'e' THEN 'enum'
                        WHEN typnamespace = 'pg_catalog'::regnamespace THEN typname::text ELSE '' END,
                    typbasetype, typtypmod,
                    CASE WHEN typoutput = 'array_out'::regproc AND typdelim = ',' THEN typelem END
                FROM pg_type WHERE oid = {oid}"""
            )
            if base:
                found = self.type_of(base)
                self._types[oid] = Type(found.oid, found.name, max(modifier, found.modifier), found.element)
            else:
                self._types[oid] = Type(oid, name, element=self.type_of(element) if element else None)
        return self._types[oid]

    def _read_relations(self, wanted: str) -> None:
        named = f"""SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
            WHERE relkind IN ('r', 'p', 'v', 'm', 'f') AND {NAME} IN ({wanted})"""
        found = self._session.rows(
            f"""{with_partitions(named)}
            SELECT top, c.oid, {NAME}, nspname, relname, relkind, relreplident, relpersistence = 'p',
                (CASE WHEN reltuples > 0 THEN reltuples ELSE pg_stat_get_live_tuples(c.oid) END)::bigint
            FROM members JOIN pg_class c USING (oid) JOIN pg_namespace n ON n.oid = relnamespace
            ORDER BY top <> c.oid, 3"""
        )
        uses = Counter(name for top, oid, name, *_ in found if top == oid)
        for top, oid, name, schema, own_name, *rest in found:
            sql = f"{identifier(schema)}.{identifier(own_name)}"
            relation = self._relations.setdefault(oid, Relation(oid, name, sql, *rest))
            if oid == top:
                if uses[name] > 1:
                    self._ambiguous[name].append(sql)
                    relation.name = sql
                self.tables[relation.name] = relation
            if relation.kind != "p":
                self._relations[top].leaves.append(relation)
        for table in self.tables.values():
            table.rows = sum(leaf.rows for leaf in table.leaves)

    def _read_attributes(self, oids: str) -> dict[int, dict[int, str]]:
        """Returns the names by relation and number."""
        names: dict[int, dict[int, str]] = defaultdict(dict)
        for oid, number, name, *rest in self._session.rows(
            f"""SELECT attrelid, attnum, attname, atttypid, atttypmod, format_type(atttypid, atttypmod),
                attgenerated <> '', attgenerated = 'v'
            FROM pg_attribute WHERE attrelid IN ({oids}) AND attnum > 0 AND NOT attisdropped ORDER BY 1, 2"""
        ):
            names[oid][number] = name
            self._relations[oid].attributes[name] = Attribute(name, *rest)
        for relation in self._relations.values():
            if relation.identity == "f":
                relation.identity_columns = tuple(relation.attributes)
        return names

    def _read_keys(self, oids: str, names: dict[int, dict[int, str]]) -> None:
        for oid, numbers, is_primary, is_identity, is_immediate, schemas in self._session.rows(
            f"""SELECT indrelid, (indkey::int2[])[0:indnkeyatts - 1], indisprimary, indisreplident, indimmediate,
                (SELECT string_agg(opcnamespace::regnamespace::text, ', ') FROM pg_opclass
                    WHERE oid = ANY (indclass) AND opcnamespace <> 'pg_catalog'::regnamespace)
            FROM pg_index
            WHERE indrelid IN ({oids}) AND indisunique AND indisvalid AND indpred IS NULL AND indexprs IS NULL
                AND NOT EXISTS (
                    SELECT FROM pg_attribute WHERE attrelid = indrelid AND NOT attnotnull
                        AND attnum = ANY ((indkey::int2[])[0:indnkeyatts - 1]))
            ORDER BY indisprimary DESC, indnkeyatts, indexrelid"""
        ):
            relation, columns = self._relations[oid], tuple(names[oid][number] for number in numbers)
            relation.unique_keys.append(columns)
            if schemas and (is_identity or not relation.key):
                path = relation.key_path.removesuffix(";") or f"SET LOCAL search_path = {DEFAULT_SCHEMA}"
                relation.key_path = f"{path}, {schemas};"
            if not relation.key:
                relation.key, relation.has_primary_key = columns, is_primary
                relation.is_deferrable = not is_immediate
            if is_immediate and {"d": is_primary, "i": is_identity}.get(relation.identity):
                relation.identity_columns = columns
