"""Tells CSV from JSON by the first characters, and names the formats that the import doesn't read, with the way in."""

from __future__ import annotations

import re
from typing import Final

from ourodb.connectors.importing.files.contents import CHUNK_BYTES, Contents
from ourodb.connectors.importing.files.objects import is_json
from ourodb.connectors.importing.files.options import Options
from ourodb.connectors.importing.files.text import open_lines

_SQL: Final = re.compile(
    r"(?:\s++|(?:--|#|\\(?:restrict|connect|c|set) )[^\r\n]*+|/\*.*?\*/;?)*+"
    r"(?:(?:CREATE|DROP|ALTER)\s+(?:\w+\s+){0,2}(?:TABLE|DATABASE|SCHEMA|KEYSPACE|EXTENSION|TYPE|SEQUENCE|ROLE|USER)"
    r"\s+(?:IF\s|[^\s,;(]+\s*(?:\(|;\s|(?:WITH|AS|CASCADE|DEFAULT|CHARACTER)\b))"
    r"|(?:INSERT|REPLACE)\s+(?:\w+\s+){0,2}INTO\s+[^\s,;(]+\s*(?:\(|VALUES\b)|COPY\s[^\r\n]+FROM stdin"
    r"|(?:SET|PRAGMA)\s+(?:[@\w.]+\s*=|NAMES\s|\w+\s+(?:ON|OFF|TO)\s)|LOCK TABLES\s|USE\s+[^\s,;]+(?:;|\s+GO)[\r\n]"
    r"|(?:BEGIN|(?:BEGIN|START) TRANSACTION);[\r\n])",
    re.IGNORECASE | re.DOTALL,
)
_BANNER: Final = re.compile(r"^-- (?:PostgreSQL database|MySQL|MariaDB) (?:cluster )?dump", re.MULTILINE)
_HTML: Final = re.compile(
    r"<(?:!doctype html|html|head|body|table(?=[^<]*<(?:t[rhb]|c[ao][pl])))[\s>]", re.IGNORECASE
)
_MARKUP: Final = re.compile(r"<(?:\?xml|!doctype|!--|html|meta )|<[\w:.-]+(?:\s[^<>]*)?>\s*<", re.IGNORECASE)
_POSTGRESQL: Final = "ouro import postgresql://USER@HOST/DATABASE"
_RESTORES: Final = {
    "PostgreSQL|FROM stdin": f"psql -d DATABASE -f FILE, then {_POSTGRESQL}",
    "MySQL|MariaDB|ENGINE=": "mysql DATABASE < FILE, then ouro import mysql://USER@HOST/DATABASE",
    "PRAGMA": "sqlite3 new.db < FILE, then ouro import new.db",
}


def text_format(contents: Contents, options: Options) -> str:
    """``csv`` or ``json``. Raises ImportProblem for a dump, XML or HTML."""
    with contents.open() as stream:
        head = stream.read(CHUNK_BYTES)
    if head.startswith((b"PGDMP\x01", b"toc.dat\0")):
        raise options.problem(
            f"it is a dump of PostgreSQL; restore it with pg_restore -d DATABASE FILE, then run {_POSTGRESQL}"
        )
    # A dump's blobs are in no encoding, so the bytes come first.
    _refuse_foreign(head.decode("utf-8-sig", "replace").lstrip(), options)
    if b"\0" in head[:4]:
        with open_lines(contents, options) as lines:
            _refuse_foreign(lines.stream.read(CHUNK_BYTES).lstrip("\ufeff").lstrip(), options)
    return "json" if is_json(contents, options) else "csv"


def _refuse_foreign(start: str, options: Options) -> None:
    otherwise = f"If it is a table of text, use {options.flag('format', 'csv')}"
    if _SQL.match(start) or _BANNER.search(start[:200]):
        ways = [way for sign, way in _RESTORES.items() if re.search(sign, start)] or _RESTORES.values()
        listed = "".join(f"\n  {way}" for way in ways)
        raise options.problem(f"it is a SQL dump; restore it, and import the database:{listed}\n{otherwise}")
    if _MARKUP.match(start) and ("</" in start or "/>" in start or start[1] in "!?"):
        name, call = (
            ("HTML", "read_html(FILE)[0]") if _HTML.search(start[:4096]) else ("XML", "read_xml(FILE)")
        )
        raise options.problem(
            f"it is {name}, which the import doesn't read; convert it to CSV or XLSX with a spreadsheet, or with"
            f" pandas.{call}.to_csv('table.csv', index=False), and import that. {otherwise}"
        )
