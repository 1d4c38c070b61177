"""What PostgreSQL's catalog says of the tables that the way back writes.

Source: PostgreSQL's manual, "System Catalogs".
"""

from __future__ import annotations

import re
from typing import Any, Final, NamedTuple

from ourodb.connectors.following.sink import FollowProblem

SCHEMA: Final = "ouro_follow"
"""Has the follower's own tables."""

_TABLES: Final = f"""
    SELECT c.oid, format('%%I.%%I', nspname, relname), relkind = 'p',
        CASE WHEN nspname || '.' || relname IN (%(name)s, %(qualified)s) THEN 0
            WHEN relname = %(name)s THEN 1 ELSE 2 END
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind IN ('r', 'p') AND nspname NOT IN ('pg_catalog', '{SCHEMA}')
        AND (nspname || '.' || relname IN (%(name)s, %(qualified)s)
            OR lower(relname) = lower(%(name)s) AND pg_table_is_visible(c.oid))
    ORDER BY 4"""
_COLUMNS: Final = """
    SELECT attname, atttypid, format_type(atttypid, atttypmod), attgenerated <> '',
        CASE WHEN attidentity <> ''
            THEN format('nextval(%%L)', pg_get_serial_sequence(attrelid::regclass::text, attname))
            ELSE coalesce(pg_get_expr(adbin, adrelid), pg_get_expr(typdefaultbin, 0), 'NULL') END
    FROM pg_attribute JOIN pg_type t ON t.oid = atttypid LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
    WHERE attrelid = %s AND attnum > 0 AND NOT attisdropped ORDER BY attnum"""
_SEQUENCES: Final = """
    SELECT attname, seqrelid::regclass::text, seqmin, seqmax, seqincrement > 0 FROM pg_attribute, pg_sequence
    WHERE attrelid = %s AND attnum > 0 AND NOT attisdropped AND seqrelid IN (
        SELECT refobjid FROM pg_attrdef a JOIN pg_depend ON classid = 'pg_attrdef'::regclass AND objid = a.oid
        WHERE (adrelid, adnum) = (attrelid, attnum) AND refclassid = 'pg_class'::regclass
        UNION SELECT objid FROM pg_depend
        WHERE (classid, refclassid) = ('pg_class'::regclass, 'pg_class'::regclass)
            AND (refobjid, refobjsubid) = (attrelid, attnum))"""
_TYPE: Final = """
    SELECT t.typname, t.typbasetype, CASE WHEN t.typcategory = 'A' THEN t.typelem ELSE 0 END, t.typdelim, t.typrelid
    FROM pg_type t WHERE t.oid = %s"""
_EQUALITY: Final = """
    SELECT typbasetype, format_type(t.oid, -1), coalesce((
        SELECT format('OPERATOR(%%s.=)', oprnamespace::regnamespace) FROM pg_operator
        WHERE (oprname, oprleft, oprright, oprnamespace) = ('=', t.oid, t.oid, typnamespace)), '=')
    FROM pg_type t WHERE t.oid = %s"""
_UNIQUE: Final = """
    SELECT ARRAY(
        SELECT attname::text FROM pg_attribute WHERE attrelid = indrelid AND attnum = ANY(indkey[:indnkeyatts - 1]))
    FROM pg_index WHERE indrelid = %s AND indisunique AND indpred IS NULL AND indexprs IS NULL"""
_REACTS: Final = """
    SELECT EXISTS (
        SELECT FROM pg_class WHERE (relhastriggers OR relhasrules)
            AND (oid = %(oid)s OR oid IN (SELECT relid FROM pg_partition_tree(%(oid)s::oid))))"""
_IMPORTED: Final = r"""
    SELECT pubname, format('%I.%I', nspname, relname)
    FROM pg_publication p JOIN pg_publication_rel ON prpubid = p.oid
        JOIN pg_class c ON c.oid = prrelid OR c.oid IN (SELECT pg_partition_ancestors(prrelid))
        JOIN pg_namespace n ON n.oid = relnamespace
    WHERE pubname LIKE 'ouro\_import\_%'"""


class Relation(NamedTuple):
    """A table; ``name`` has its schema, and the quotes that it needs."""

    oid: int
    name: str
    is_partitioned: bool

    @property
    def own_rows(self) -> str:
        """For FROM: with its partitions, but without tables that inherit from it."""
        return self.name if self.is_partitioned else f"ONLY {self.name}"


class Attribute(NamedTuple):
    """A column. ``declared`` is its type and ``default`` an expression, both as SQL."""

    name: str
    type_oid: int
    declared: str
    is_generated: bool
    default: str


class Serial(NamedTuple):
    """A column that counts by a sequence, with the bounds of that sequence."""

    column: str
    sequence: str
    least: int
    greatest: int
    ascends: bool


class Type(NamedTuple):
    """A type; that of a domain is its base.

    Attributes:
        delimiter: between values of this type in an array.
        element: of an array.
        fields: of a composite type.
    """

    name: str
    delimiter: str = ","
    element: Type | None = None
    fields: tuple[tuple[str, Type], ...] = ()


def find(cursor: Any, name: str, schema: str) -> Relation | None:
    """The table of this name in this schema, else in ``public``; if there is none, in another letter case."""
    cursor.execute(_TABLES, {"name": name, "qualified": f"{schema}.{name}" if schema else name})
    found = cursor.fetchall()
    if len(found) > 1 and found[0][3] == found[1][3]:
        raise FollowProblem(
            f"{name} may be {found[0][1]} or {found[1][1]}; name it as the source in a --plan"
        )
    return Relation(*found[0][:3]) if found else None


def attributes(cursor: Any, oid: int) -> list[Attribute]:
    cursor.execute(_COLUMNS, (oid,))
    return [Attribute(*row) for row in cursor.fetchall()]


def sequences(cursor: Any, oid: int) -> list[Serial]:
    cursor.execute(_SEQUENCES, (oid,))
    return [Serial(*row) for row in cursor.fetchall()]


def equality(cursor: Any, oid: int, left: str, right: str) -> str:
    """SQL that compares two values of a type as its indexes do. Its operator may be outside the search path."""
    cursor.execute(_EQUALITY, (oid,))
    base, name, operator = cursor.fetchone()
    # A domain over an enum has no operator without the cast.
    return equality(cursor, base, left, right) if base else f"{left}::{name} {operator} {right}::{name}"


def unique_keys(cursor: Any, oid: int) -> list[set[str]]:
    """The columns of the primary key, and of each unique index."""
    cursor.execute(_UNIQUE, (oid,))
    return [set(names) for (names,) in cursor.fetchall()]


def type_of(cursor: Any, oid: int) -> Type:
    cursor.execute(_TYPE, (oid,))
    name, base, element, delimiter, relation = cursor.fetchone()
    if base:
        return type_of(cursor, base)
    fields = attributes(cursor, relation) if relation else []
    return Type(
        name,
        delimiter,
        type_of(cursor, element) if element and name not in ("int2vector", "oidvector") else None,
        tuple((field.name, type_of(cursor, field.type_oid)) for field in fields),
    )


def money_point(cursor: Any) -> str:
    """The decimal sign of the server's currency."""
    cursor.execute("SELECT 0::money::text")
    found = re.search(r"0(\D+)0", cursor.fetchone()[0])
    return found[1] if found else "."


def reacts(cursor: Any, oid: int) -> bool:
    """Whether a write to the table may fire a trigger, a foreign key or a rule."""
    cursor.execute(_REACTS, {"oid": oid})
    return bool(cursor.fetchone()[0])


def imported(cursor: Any) -> dict[str, str]:
    """The tables whose changes an import follows, each with the name of its publication."""
    cursor.execute(_IMPORTED)
    return {table: publication for publication, table in cursor.fetchall()}
