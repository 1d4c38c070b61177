"""Makes PostgreSQL's data folder from the store. The folder holds nothing that lasts, and each seat makes a new one.

The first seat runs ``initdb``, and stores the result as the *image*: two runs would give collations different OIDs. The
image has the shared catalogs, and one empty database. The store also has each catalog row that differs from the image
(``catalog_keys.h``). PostgreSQL *adopts* these rows in single-user mode, so no login sees the image's rights.
"""

from __future__ import annotations

import encodings.cp437  # noqa: F401  (zipfile imports it late, when PostgreSQL's user may not reach Python's folder)
import io
import json
import re
import shutil
import struct
import subprocess
import sys
import zipfile
from collections.abc import Mapping
from contextlib import closing
from pathlib import Path
from typing import Final

from ourodb.client.key_client import KeyClient
from ourodb.errors import OuroError
from ourodb.postgres import collations, xids
from ourodb.postgres.starts import Start
from ourodb.replication.kv.messages.protocol import MOMENT, NEW
from ourodb.storage.records.catalog_rows import (
    DATABASES_PREFIX,
    FIRST_USER_OID,
    HEADER_LENGTH_AT,
    INITIAL_DATABASES,
    ROW_DELETED,
)

FIRST_FORMAT: Final = 1
FORMAT: Final = 4
"""The format of the keyspace's image, catalog, rows and indexes. Each format includes the earlier ones."""

SPACE: Final = struct.Struct(">II")
FORMAT_KEY: Final = SPACE.pack(0, 1) + b"format"
IMAGE_PREFIX: Final = SPACE.pack(0, 1) + b"image"
GLIBC_KEY: Final = SPACE.pack(0, 1) + b"locale"
"""The key that holds the version of the image's collations (``extension/catalog/locales.h``)."""
OID_CEILING_KEY: Final = SPACE.pack(0, 3)
IMAGE_PIECE_BYTES: Final = 128 << 10

SHARED_CATALOGS: Final = 0

MISFIT: Final = re.compile(
    r'(?:incompatible library "[^"]*": |could not load library .*: (?=undefined symbol))(.*)'
)
"""How PostgreSQL and the extension refuse each other."""

INITDB_OPTIONS: Final = """
    --username=postgres --auth=reject --no-sync --no-data-checksums --wal-segsize=1
    --encoding=UTF8 --locale-provider=builtin --builtin-locale=C.UTF-8 --locale=C --lc-ctype=C.UTF-8
""".split()

ACCESS_METHODS: Final = """\
CREATE FUNCTION pg_catalog.ourodb_handler(internal) RETURNS table_am_handler \
    STRICT LANGUAGE internal AS 'heap_tableam_handler'
COMMENT ON FUNCTION ourodb_handler IS 'access method handler of the tables in OuroDB'
UPDATE pg_am SET amname = 'local_heap' WHERE amname = 'heap'
INSERT INTO pg_am VALUES (9999, 'heap', 'ourodb_handler', 't')
COMMENT ON ACCESS METHOD heap IS 'tables in OuroDB'
VACUUM FREEZE
"""
"""Our method takes the name ``heap``, so dumps name no other. Catalogs and temporary tables keep PostgreSQL's own.
pg_dump omits these objects for their low OIDs; PostgreSQL's releases leave 9999 free, and nothing can drop it.
"""

DEFAULTS: Final = """\
timezone = UTC
log_timezone = UTC
lc_messages = C
default_text_search_config = 'pg_catalog.english'
jit = off
autovacuum_naptime = 15s
# The store makes a commit durable. No server ever replays the local log.
synchronous_commit = off
full_page_writes = off
wal_init_zero = off
min_wal_size = 8MB
max_wal_size = 128MB
checkpoint_warning = 0
"""


class FolderError(OuroError):
    """This machine's PostgreSQL can't open what the store holds."""


def settings(library: Path, socket: Path, seat: int) -> dict[str, str]:
    """All settings that the extension depends on."""
    return {
        "shared_preload_libraries": f'"{library}"',
        "ourodb.socket": str(socket),
        "ourodb.seat": str(seat),
        # catalog_changes.c finds changed rows by the counts, and by the positions of pages in the log.
        "track_counts": "on",
        "wal_level": "replica",
        "allow_system_table_mods": "off",
        "max_prepared_transactions": "0",
        "max_logical_replication_workers": "0",
        # Compiled expressions would call the built-in functions that builtins.c replaces.
        "jit_provider": "none",
    }


def prepare(
    programs: Path, folder: Path, library: Path, socket: Path, seat: int, start: Start
) -> dict[str, str]:
    """Make ``folder`` ready for logins, and return its own settings. The caller runs as PostgreSQL's user.

    Raises:
        OuroError: a program or the gateway has failed, or the store has another format.
        OSError: the seat has ended, or the disk has failed.
    """
    options = settings(library, socket, seat) | {"track_counts": "off"}
    with closing(KeyClient(socket, seat)) as store:
        image = _image(store, programs, folder, options)
        if not start.standby:
            _raise_format(store)
        moment = store.ask(MOMENT).moment
        databases = {
            oid: any(store.scan(SPACE.pack(oid, 0), SPACE.pack(oid, 1), moment))
            for oid in database_names(store, moment)
        }
        own = start.settings(store, seat, moment)
        next_oid = int.from_bytes(store.get(OID_CEILING_KEY) or b"") or FIRST_USER_OID
        first_xid = start.first_xid(store, seat)
    folder.mkdir(mode=0o700)
    with zipfile.ZipFile(io.BytesIO(image)) as archive:
        archive.extractall(folder)
    (folder / "postgresql.conf").write_text(DEFAULTS)
    (folder / "postgresql.auto.conf").touch()
    (folder / "pg_ident.conf").touch()
    _set_counters(programs, folder, next_oid, first_xid)
    _adopt(programs, folder, databases, options | own)
    return own


def _set_counters(programs: Path, folder: Path, next_oid: int, first_xid: int) -> None:
    epoch, xid = divmod(first_xid, xids.EPOCH)
    moved = [f"--next-transaction-id={xid}", f"--oldest-transaction-id={xid}"]
    _run(programs / "pg_resetwal", f"--next-oid={next_oid}", f"--epoch={epoch}", *moved, folder)
    _run_alone(programs, folder, {}, xids.FREEZE.format(xid))


def _raise_format(store: KeyClient) -> None:
    """Raise the data's format before a server stores what an earlier release would misread.

    That release then refuses the data, also in a backup.
    """
    stored = json.loads(store.get(FORMAT_KEY) or "{}")
    if stored and stored["format"] < FORMAT:
        # All servers start at once, and one of a later release may have raised the format further since that read.
        stored = json.loads(store.lock(FORMAT_KEY) or "{}")
        raised = stored | {"format": max(stored["format"], FORMAT)}
        store.commit({FORMAT_KEY: json.dumps(raised).encode()})


def check_format(stored: Mapping[str, object], own: Mapping[str, object]) -> None:
    """Raises ``FolderError`` unless this machine can read what the first seat's server has stored."""
    if stored["format"] not in range(FIRST_FORMAT, FORMAT + 1):
        raise FolderError(
            f"PostgreSQL's data has format {stored['format']}, and this release reads up to {FORMAT}: "
            "run the release of OuroDB that stored it, or a later one"
        )
    if (stored["major"], stored["layout"]) != (own["major"], own["layout"]):
        raise FolderError(
            f"the data is of PostgreSQL {stored['major']} ({stored['layout']}), and this machine has "
            f"PostgreSQL {own['major']} ({own['layout']}): serve it with the former, "
            "and from there move to a new cluster with pg_dumpall"
        )


def _own_format(programs: Path) -> dict[str, object]:
    major = int(re.findall(r"\d+", _run(programs / "pg_resetwal", "--version"))[0])
    return {
        "format": FORMAT,
        "major": major,
        "layout": f"{8 * struct.calcsize('P')}-bit {sys.byteorder}-endian",
    }


def _image(store: KeyClient, programs: Path, scratch: Path, options: Mapping[str, str]) -> bytes:
    own = _own_format(programs)
    # Of several first servers, one makes the image.
    if stored := store.get(FORMAT_KEY) or store.lock(FORMAT_KEY):
        store.commit({})
        check_format(json.loads(stored), own)
        return b"".join(piece for _, piece in store.scan(IMAGE_PREFIX, IMAGE_PREFIX + b"\xff"))
    image = _first_image(programs, scratch, options)
    pieces = {
        IMAGE_PREFIX + start.to_bytes(4): image[start : start + IMAGE_PIECE_BYTES]
        for start in range(0, len(image), IMAGE_PIECE_BYTES)
    }
    if collations.GLIBC_VERSION:
        pieces[GLIBC_KEY] = collations.GLIBC_VERSION.encode()
    store.commit({FORMAT_KEY: json.dumps(own).encode(), xids.CEILING_KEY: bytes(8), **pieces})
    return image


def _first_image(programs: Path, scratch: Path, options: Mapping[str, str]) -> bytes:
    _run(programs / "initdb", *INITDB_OPTIONS, scratch)
    _run_alone(programs, scratch, {}, collations.adding_statement() + ACCESS_METHODS)
    omitted = re.compile(r"base/[45]|pg_wal/0|pg_stat/|postmaster|.*\.(conf|init)$")
    image = io.BytesIO()
    with zipfile.ZipFile(image, "w", zipfile.ZIP_DEFLATED) as archive:
        for path in sorted(scratch.rglob("*")):
            name = path.relative_to(scratch).as_posix()
            if not omitted.match(name):
                archive.write(path, name)
    # The image lasts for good, so it must not come from a PostgreSQL that the extension refuses.
    _run_alone(programs, scratch, options, "")
    shutil.rmtree(scratch)
    return image.getvalue()


def database_names(store: KeyClient, moment: int = NEW) -> dict[int, bytes]:
    """Return the names of the databases by their OIDs."""
    names = dict(INITIAL_DATABASES)
    for key, row in store.scan(DATABASES_PREFIX, DATABASES_PREFIX + b"\xff" * 5, moment):
        oid = int.from_bytes(key.removeprefix(DATABASES_PREFIX))
        if row == ROW_DELETED:
            del names[oid]
        else:
            names[oid] = row[row[HEADER_LENGTH_AT] + 4 :].partition(b"\0")[0]
    return names


def _adopt(programs: Path, folder: Path, databases: Mapping[int, bool], options: Mapping[str, str]) -> None:
    """Build each database in the place of the image's template1, which opens until the shared catalogs change.

    Args:
        databases: by the OID of each, whether its catalog differs from the image's.
    """
    base, finished = folder / "base", folder / "finished"
    template = base / "1"
    empty = template.rename(base / "empty")
    finished.mkdir()
    for oid, differs in databases.items():
        # copytree would go on after an error, and raise a list of all files that it couldn't copy.
        template.mkdir()
        for path in empty.iterdir():
            shutil.copyfile(path, template / path.name)
        if differs:
            _run_alone(programs, folder, options, f"SET ourodb.adopt = '{oid}'\n")
        template.rename(finished / str(oid))
    empty.rename(template)
    _run_alone(programs, folder, options, f"SET ourodb.adopt = '{SHARED_CATALOGS}'\n")
    shutil.rmtree(base)
    finished.rename(base)


def _run_alone(programs: Path, folder: Path, options: Mapping[str, str], statements: str) -> None:
    """Run each line in template1, in single-user mode."""
    alone = {
        "exit_on_error": "on",
        "fsync": "off",
        "log_checkpoints": "off",
        "shared_buffers": "16MB",
        "dynamic_shared_memory_type": "mmap",
    }
    arguments = [f"--{name}={value}" for name, value in {**options, **alone}.items()]
    _run(programs / "postgres", "--single", "-D", folder, *arguments, "template1", typed=statements)


def _run(program: Path, *arguments: str | Path, typed: str = "") -> str:
    done = subprocess.run(
        [program, *arguments], input=typed, capture_output=True, errors="replace", check=False
    )
    if misfit := MISFIT.search(done.stderr):
        raise FolderError(
            "OuroDB's extension was not built for this PostgreSQL, and `ouro install-postgres` fetches one that"
            f" fits: {misfit[1]}"
        )
    if done.returncode:
        raise FolderError(f"{program.name} has ended with status {done.returncode}: {done.stderr.strip()}")
    return done.stdout
