"""pgoutput's messages without the numbers that differ between servers, by "Logical Replication Message Formats"."""

from __future__ import annotations

import io
from contextlib import closing, contextmanager

import psycopg2
from psycopg2.extras import LogicalReplicationConnection
from tests.postgres.tables.sessions import run

FIRST_USER_OID = 16384


class Message(io.BytesIO):
    def number(self, size=4):
        return int.from_bytes(self.read(size))

    def name(self):
        return b"".join(iter(lambda: self.read(1), b"\0"))

    def row(self):
        kinds = (self.read(1) for _ in range(self.number(2)))
        return [self.read(self.number()) if kind == b"t" else kind.decode() for kind in kinds]


def decoded(payloads):
    """Each change comes with the last description of its table, since servers repeat those at different times."""
    types, tables, found = {}, {}, []
    for message in map(Message, payloads):
        kind = message.read(1).decode()
        if kind == "Y":
            oid = message.number()
            types[oid] = message.read()
        elif kind == "R":
            table = tables[message.number()] = []
            table += [message.name(), message.name(), message.read(1)]
            for _ in range(message.number(2)):
                column, oid = (message.read(1), message.name()), message.number()
                table.append((*column, types[oid] if oid >= FIRST_USER_OID else oid, message.number()))
        elif kind in "IUD":
            table, rows = tables[message.number()], {}
            while tag := message.read(1):
                rows[tag.decode()] = message.row()
            found.append((kind, rows, table))
        elif kind == "T":
            count = message.number()
            found.append((kind, message.read(1), sorted(tables[message.number()] for _ in range(count))))
        elif kind == "M":
            found.append((kind, message.read(9)[0], message.read()))
        else:
            found.append(kind)
    return found


def create_slot(session):
    run(session, "SELECT pg_create_logical_replication_slot(current_database(), 'pgoutput')")


def changes(session, publications="p", verb="get", most="NULL"):
    """Of the slot that has its database's name."""
    options = f"'proto_version', '1', 'messages', 'on', 'publication_names', '{publications}'"
    query = (
        f"SELECT data FROM pg_logical_slot_{verb}_binary_changes(current_database(), NULL, {most}, {options})"
    )
    return decoded(bytes(data) for (data,) in run(session, query))


def inserted(messages):
    """The first column of each new row."""
    return [int(each[1]["N"][0]) for each in messages if each[0] == "I"]


@contextmanager
def replication_cursor(url):
    with closing(psycopg2.connect(url, connection_factory=LogicalReplicationConnection)) as connection:
        yield connection.cursor()
