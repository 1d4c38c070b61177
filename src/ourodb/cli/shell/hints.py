"""Shows the CQL for a statement that the node has refused because of a habit from SQL.

The shell only prints a hint, and never runs it: the CQL often promises less, and the hint's notes say what.
"""

from __future__ import annotations

import uuid
from typing import Final

from ourodb.cli.shell.session import Session
from ourodb.cli.shell.words import Words, stored_name
from ourodb.cql.types.base import quote_string
from ourodb.cql.types.identifiers import quote_identifier
from ourodb.errors import InvalidRequest

_CHARACTERS_MAX: Final = 20_000
_SERIALS: Final = "SERIAL BIGSERIAL SMALLSERIAL"
_TYPES: Final = {
    sql: cql
    for cql, names in {
        "uuid": _SERIALS,
        "text": "VARCHAR NVARCHAR CHAR CHARACTER STRING CITEXT MEDIUMTEXT LONGTEXT JSON JSONB XML ENUM",
        "tinyint": "TINYINT",
        "smallint": "SMALLINT INT2",
        "int": "INT INTEGER INT4 MEDIUMINT",
        "bigint": "BIGINT INT8",
        "decimal": "DECIMAL NUMERIC MONEY",
        "float": "REAL FLOAT4",
        "double": "DOUBLE FLOAT8",
        "boolean": "BOOL",
        "blob": "BYTEA BINARY VARBINARY LONGBLOB",
        "timestamp": "TIMESTAMP TIMESTAMPTZ DATETIME",
        "time": "TIME TIMETZ",
        "duration": "INTERVAL",
    }.items()
    for sql in names.split()
}
_COUNTING: Final = {*_SERIALS.split(), "AUTO_INCREMENT", "AUTOINCREMENT", "IDENTITY"}
_CONSTRAINTS: Final = {
    "NOT": "NOT NULL",
    **{word: word for word in ("DEFAULT", "UNIQUE", "REFERENCES", "CHECK", "COLLATE", "GENERATED")},
}
_AFTER_TYPE: Final = {*_CONSTRAINTS, *_COUNTING, "NULL", "CONSTRAINT", "PRIMARY", "STATIC"}
_TABLE_CONSTRAINTS: Final = ("CONSTRAINT", "PRIMARY", "FOREIGN", "UNIQUE", "CHECK")
_NOW: Final = {"timestamp": "toTimestamp(now())", "date": "toDate(now())"}


def hint(statement: str, session: Session) -> str:
    """Return the lines to print, or nothing. Raises as ``Session.rows``."""
    if len(statement) > _CHARACTERS_MAX:
        return ""
    words = Words(statement)
    if words.upper[:1] == ["SELECT"] and words.find(["ORDER", "GROUP", "LIKE", "IS", "DISTINCT"]) < len(
        words
    ):
        return _missing_extra(session)
    translation = _Translation(words, session)
    statements = translation.statements() if len(words) > 2 else []
    if not statements or _bare(" ".join(statements)) == _bare(words.text()):
        return ""
    if translation.unchecked:
        names = ", ".join(dict.fromkeys(translation.unchecked))
        translation.notes.append(f"CQL has no {names}: the application has to see to that.")
    return "\n".join(["In CQL:", *(f"    {one};" for one in statements), *dict.fromkeys(translation.notes)])


def _missing_extra(session: Session) -> str:
    """Without the extra ``sql``, a node gives Cassandra's error, and names the extra only for plain SQL."""
    try:
        session.rows("SELECT 1 + 1")
    except InvalidRequest as error:
        if "[sql]" in error.message:
            return error.message
    return ""


def _bare(text: str) -> str:
    return text.lower().replace(" ", "")


class _Translation:
    """Attributes:
    notes: how the CQL differs in meaning.
    unchecked: the constraints that it leaves out.
    """

    def __init__(self, words: Words, session: Session) -> None:
        self.notes: list[str] = []
        self.unchecked: list[str] = []
        self._words = words
        self._session = session

    def statements(self) -> list[str]:
        words = self._words
        match words.upper:
            case ["CREATE", "DATABASE" | "SCHEMA" | "KEYSPACE", *rest] if "REPLICATION" not in rest:
                return [self._create_keyspace(words.text(2, 6 if rest[0] == "IF" else 3))]
            case ["DROP", "DATABASE", *_]:
                return [f"DROP KEYSPACE {words.text(2)}"]
            case ["CREATE", "TABLE", *rest] if words.find(["("]) < len(words) and "AS" not in rest:
                return [self._create_table()]
            case ["ALTER", "TABLE", *rest] if "," not in rest:
                return self._alter_table()
            case ["INSERT", "INTO", *rest] if "VALUES" in rest:
                return self._insert()
            case ["DELETE", "FROM", _] | ["DELETE", "FROM", _, ".", _]:
                return [f"TRUNCATE {words.text(2)}"]
            case ["UPDATE" | "DELETE", *rest] if "WHERE" in rest:
                return self._update_or_delete()
        return []

    def _create_keyspace(self, name: str) -> str:
        copies = min(3, 1 + len(self._session.rows("SELECT peer FROM system.peers_v2")))
        self.notes.append(
            "consistency = 'global' allows transactions. Without it, any one replica can take writes."
        )
        return (
            f"CREATE KEYSPACE {name} WITH replication = {{'class': 'SimpleStrategy', 'replication_factor': {copies}}}"
            " AND consistency = 'global'"
        )

    def _create_table(self) -> str:
        words = self._words
        at = words.find(["("])
        parts = []
        for item in map(Words, words.items(at)):
            if item.upper[0] not in _TABLE_CONSTRAINTS or item.find(["("]) == len(item):
                parts.append(self._column(item))
            elif "PRIMARY" in item.upper:
                parts.append(item.text(item.find(["PRIMARY"])))
            else:
                self.unchecked += [_CONSTRAINTS[word] for word in item.upper if word in _CONSTRAINTS]
        if not any("PRIMARY" in Words(part).upper for part in parts):
            self.notes.append("Each table needs a primary key, which says where a row is stored.")
            has_id = any(part.lower().startswith("id ") for part in parts)
            parts = [*parts, "PRIMARY KEY (id)"] if has_id else ["id uuid PRIMARY KEY", *parts]
        return f"{words.text(0, at)} ({', '.join(parts)}) {words.text(words.find(['WITH'], at))}".rstrip()

    def _column(self, item: Words) -> str:
        if len(item) < 2:
            return item.text()
        end = item.find(_AFTER_TYPE, 2)
        is_array = item.upper[end - 1].startswith("[")
        written = item.text(1, end - is_array)
        cql = written if written.lower() == "varchar" else _TYPES.get(item.upper[1], written)
        if item.find(["("]) < end:
            self.unchecked.append("length or precision of a type")
        if not _COUNTING.isdisjoint(item.upper[1:]):
            cql = "uuid"
            self.notes.append(f"No node counts rows for all others: insert uuid() as {item.text(0, 1)}.")
        rest = item.upper[end:]
        self.unchecked += [_CONSTRAINTS[word] for word in rest if word in _CONSTRAINTS]
        kind = " PRIMARY KEY" if "PRIMARY" in rest else " STATIC" if "STATIC" in rest else ""
        return f"{item.text(0, 1)} {f'list<{cql}>' if is_array else cql}{kind}"

    def _alter_table(self) -> list[str]:
        words = self._words
        at = words.find(["ADD", "DROP", "RENAME"]) + 1
        if at >= len(words) or words.upper[at] in _TABLE_CONSTRAINTS:
            return []
        start = at + (words.upper[at] == "COLUMN")
        if words.upper[at - 1] != "ADD":
            return [f"{words.text(0, at)} {words.text(start)}"]
        column = start + 3 * (words.upper[start : start + 1] == ["IF"])
        parts = (words.text(0, at), words.text(start, column), self._column(Words(words.text(column))))
        return [" ".join(filter(None, parts))]

    def _columns(self, table: str) -> tuple[dict[str, str], list[str]]:
        """The types by quoted name, with the key first, and the key's names. Both are empty for an unknown table."""
        name = Words(table)
        keyspace = stored_name(name.text(0, 1)) if len(name) > 1 else self._session.keyspace
        if not keyspace:
            return {}, []
        rows = self._session.rows(
            "SELECT column_name, type, kind FROM system_schema.columns WHERE keyspace_name ="
            f" {quote_string(keyspace)} AND table_name = {quote_string(stored_name(name.text(-1)))}"
        )
        rows.sort(key=lambda row: (row[2] != b"partition_key", row[2] != b"clustering"))
        types = {quote_identifier((row[0] or b"").decode()): (row[1] or b"").decode() for row in rows}
        return types, list(types)[: sum(row[2] in (b"partition_key", b"clustering") for row in rows)]

    def _insert(self) -> list[str]:
        words = self._words
        values, returning = words.find(["VALUES"]), words.find(["RETURNING"])
        listed, end = min(words.find(["("]), values), words.find(["ON", "IF", "USING", "RETURNING"], values)
        table = words.text(2, listed)
        types, key = self._columns(table)
        written = words.items(listed) if listed < values else list(types)
        names = [quote_identifier(stored_name(name)) for name in written]
        if listed == values:
            self.notes.append("An INSERT names its columns. Check their order: the table doesn't keep yours.")
        ending = words.text(end, returning)
        if words.upper[end : end + 1] == ["ON"]:
            ending = "IF NOT EXISTS" if "NOTHING" in words.upper[end:] else ""
            self.notes.append(
                "An INSERT overwrites the row with the same primary key, unless it has IF NOT EXISTS."
            )
        generated = [name for name in key if name not in names and types[name] == "uuid"]
        inserts, selects = [], []
        for given in map(words.items, range(values + 1, end, 2)):
            if len(given) != len(names) or len(set(names)) < len(names):
                return []
            row = dict.fromkeys(generated, "uuid()")
            row |= {name: _term(value, types.get(name, "")) for name, value in zip(names, given, strict=True)}
            if returning < len(words):
                self.notes.append("A write returns no rows: choose the key first, and read the row by it.")
                row |= {name: str(uuid.uuid4()) for name in key if row.get(name) == "uuid()"}
                if key and all(name in row and not row[name].endswith(")") for name in key):
                    where = " AND ".join(f"{name} = {row[name]}" for name in key)
                    selects.append(f"SELECT {words.text(returning + 1)} FROM {table} WHERE {where}")
            columns = ", ".join([*generated, *written])
            inserts.append(
                f"INSERT INTO {table} ({columns}) VALUES ({', '.join(row.values())}) {ending}".rstrip()
            )
        if len(inserts) > 1 and "IF" not in Words(ending).upper:
            inserts = ["BEGIN BATCH\n" + "".join(f"      {one};\n" for one in inserts) + "    APPLY BATCH"]
        return [*inserts, *selects]

    def _update_or_delete(self) -> list[str]:
        words = self._words
        where, returning = words.find(["WHERE"]), words.find(["RETURNING"])
        is_update, at = words.upper[0] == "UPDATE", words.find(["SET", "FROM"])
        table = words.text(1, words.find(["SET", "USING"])) if is_update else words.text(at + 1, where)
        write = words.text(0, returning)
        if is_update:
            types, _ = self._columns(table)
            assignments, is_computed = [], False
            for item in map(Words, Words(f"({words.text(at + 1, where)})").items(0)):
                cql = types.get(quote_identifier(stored_name(item.text(0, 1))), "")
                is_sum = item.upper[1:4] in (["=", item.upper[0], "+"], ["=", item.upper[0], "-"])
                is_computed |= is_sum and cql.endswith(("int", "decimal", "float", "double"))
                assignments.append(f"{item.text(0, 2)} {_term(item.text(2), cql)}")
            write = f"{words.text(0, at + 1)} {', '.join(assignments)} {words.text(where, returning)}"
            if is_computed:
                write = f"BEGIN TRANSACTION {write}; COMMIT TRANSACTION"
                self.notes.append(
                    "That needs a keyspace with consistency = 'global'; elsewhere use a counter."
                )
        if returning == len(words):
            return [write]
        self.notes.append(
            "A write returns no rows, and another client may write between these two statements."
        )
        select = f"SELECT {words.text(returning + 1)} FROM {table} {words.text(where, returning)}"
        return [write, select] if is_update else [select, write]


def _term(value: str, cql_type: str) -> str:
    if _bare(value) in ("now()", "current_timestamp", "current_date"):
        return _NOW.get(cql_type, value)
    return "uuid()" if cql_type == "uuid" and _bare(value) in ("default", "gen_random_uuid()") else value
