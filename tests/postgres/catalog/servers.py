"""What the catalog's tests do with servers."""

import os
import re
import signal
import subprocess
from contextlib import closing
from pathlib import Path

from ourodb.client.key_client import KeyClient
from ourodb.postgres.folder import SPACE
from ourodb.testing.process import until

SCHEMA = Path(__file__).with_name("schema.sql")


def new_seat(ring):
    """Kill PostgreSQL, and wait until the node has started another from an empty folder."""
    node = ring.wait_for_postgres()
    old = node.postgres_pid
    os.kill(old, signal.SIGQUIT)
    until(lambda: node.postgres_pid != old, node.last_words, pause_s=0.1)
    ring.wait_for_postgres()


def rows(connection, statements):
    """Of the last statement."""
    with connection.cursor() as cursor:
        cursor.execute(statements)
        return cursor.fetchall() if cursor.description else None


def value(connection, statements):
    ((only,),) = rows(connection, statements)
    return only


def run(program, *arguments):
    done = subprocess.run([program, *arguments], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def load(programs, url, script):
    run(programs / "psql", "-X", "--set=ON_ERROR_STOP=1", f"--file={script}", url)


def dump(program, url, *options):
    """The lines, without psql's commands that have a random key."""
    return re.sub(r"(?m)^\\(un)?restrict .*", "", run(program, f"--dbname={url}", *options)).splitlines()


def open_store(ring):
    """A client of the keys under the ring's PostgreSQL, for ``with``."""
    path, seat = ring.psql("SHOW ourodb.socket", "SHOW ourodb.seat").splitlines()
    return closing(KeyClient(Path(path), int(seat)))


def prefix_of(session):
    database = value(session, "SELECT oid FROM pg_database WHERE datname = current_database()")
    return SPACE.pack(database, 0) + b"b"


def key_of(session, relation):
    return prefix_of(session) + value(session, f"SELECT pg_relation_filenode('{relation}')").to_bytes(4)


def problem_of(node):
    """As ``ouro status`` has it."""
    return until(lambda: node.status()["postgres"]["candidates"][0]["problem"], node.last_words, pause_s=0.1)
