"""Sends saved rows to a running cluster, as writes that keep their timestamps.

The sender asks the cluster whether it could take the keyspaces; reads every record once, to count them and to find
damage that file checksums miss; creates the keyspaces; and sends the rows. So it reports any fault of the source, or
any mismatch with the cluster, before it changes anything.

It converts rows (``backup.merge.row_adapter``) if their target tables were created separately: in an existing keyspace
of either kind (``--as``), in any keyspace with leaders, whose tables are always recreated, and for single tables
(``--table``) of an existing keyspace, which it sends as a keyspace with no other tables.
"""

from __future__ import annotations

import base64
import re
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import chain, groupby
from typing import Any, Final

from ourodb.backup.clients import answering, upload_client
from ourodb.backup.contents.merging import Chunk, merged
from ourodb.backup.merge.delivery import Batch, Delivery
from ourodb.backup.merge.mutations import mutations
from ourodb.backup.merge.receiver import BringKeyspace, encode_keyspace, encode_rows, level_of
from ourodb.backup.merge.row_adapter import Adapter
from ourodb.backup.plan.options import Progress, RestoreError, RestoreOptions
from ourodb.backup.plan.selection import Selection, listed, parse_replication
from ourodb.base import limits
from ourodb.client.admin import AdminError
from ourodb.cql.schema.definitions import definition_of, keyspace_of
from ourodb.cql.schema.model import Keyspace, Table
from ourodb.cql.schema.names import qualified
from ourodb.errors import OuroError
from ourodb.node.migrations.local_shards import SAME_TABLE
from ourodb.storage.read.resolve import EVER
from ourodb.storage.records.keys import TableKeys, token_start
from ourodb.storage.records.mutation import Mutation
from ourodb.storage.tokens import token_of

TOKEN: Final = re.compile(r"-?[0-9]{1,19}")
POSITION: Final = re.compile(r"0x(?:[0-9a-f]{2}){1,64}")
"""A position's prefix, which replaces the token in ``--resume-at`` for tables ordered by key."""
POSITION_BYTES: Final = 64

Scans = list[Iterator[Chunk]]
"""The records of each replica of a table."""


@dataclass(slots=True)
class TableWork:
    """A table whose rows are to be sent.

    Attributes:
        keyspace: its keyspace's name in the cluster.
        scans: gives its records from a position on.
        saved_us: when they were saved.
        incarnation: the table's incarnation in the cluster.
        adapter: converts the rows for a table that was created separately.
        counted_in: as for ``encode_rows``, if it is a table of counters.
        start: the position to start from.
        records, record_bytes: the number of its records, and their size.
    """

    keyspace: str
    table: Table
    scans: Callable[[bytes], Scans]
    saved_us: int
    incarnation: int = 0
    adapter: Adapter | None = None
    counted_in: int | None = None
    start: bytes = b""
    records: int = 0
    record_bytes: int = 0

    @property
    def name(self) -> str:
        return qualified(self.keyspace, self.table.name)


class Sender:
    """One run that sends rows.

    Attributes:
        same_source: the options with which another run reads the same rows, if it needs any.
        by_names: existing tables are matched by their names.
    """

    def __init__(self, options: RestoreOptions, addresses: Sequence[str], progress: Progress) -> None:
        """Raises RestoreError or OuroError if an option is wrong."""
        self.options = options
        self.progress = progress
        self.warnings: list[str] = []
        self.same_source = ""
        self.by_names = options.as_keyspace is not None or bool(options.tables)
        self._began_s = time.monotonic()
        self._level = level_of(options.consistency)
        self._replication = parse_replication(options.replication)
        self._resume_at = parse_place(options.resume_at)
        self._addresses = addresses
        self._keyspaces: dict[str, Keyspace] = {}
        self._tables: list[TableWork] = []

    def add(
        self, choice: Selection, saved: Keyspace, at_us: int, scans: Callable[[Table, bytes], Scans]
    ) -> None:
        """Plan to send the chosen tables of a keyspace that was saved at this moment."""
        chosen = self._keyspaces[choice.name] = choice.part_of(saved)
        for name, table in sorted(chosen.tables.items()):
            its_scans = partial(scans, saved.tables[choice.saved_name(name)])
            self._tables.append(TableWork(choice.name, table, its_scans, at_us))

    def warn_of_roles(self, names: Sequence[str]) -> None:
        """Name the source's roles if the operator asks for everything."""
        if names and self.options.is_everything:
            self.warnings.append(
                f"this leaves out the roles {listed(names)} and their grants; only a restore from a backup without"
                " --merge creates roles"
            )

    def run(self, is_origin: Callable[[Mapping[str, Any]], bool]) -> dict[str, Any]:
        """Bring the keyspaces, send the rows, and return the report.

        Args:
            is_origin: whether a status report is that of the cluster in which they were saved.
        """
        work = self._tables if self._resume_at is None else _resumed(self._tables, *self._resume_at)
        statuses = answering(self._addresses, self.warnings)
        addresses = list(statuses)
        self._bring(addresses, check_only=True)
        self._count(work)
        brought = self._bring(addresses, check_only=False)
        # A keyspace comes with its definition if its tables differ from the snapshot's.
        defined = {
            name: keyspace_of(base64.b64decode(there["definition"]))
            for name, there in brought.items()
            if "definition" in there
        }
        for one in work:
            there = brought[one.keyspace]
            incarnation = there["incarnations"].get(one.table.name)
            if incarnation is None:
                raise RestoreError(f"the table {one.name} was dropped just now")
            one.incarnation = incarnation
            if one.keyspace in defined:
                cap_us = there.get("latest_us")
                latest_us = EVER if cap_us is None else min(one.saved_us, cap_us)
                one.adapter = Adapter(one.table, defined[one.keyspace].tables[one.table.name], latest_us)
            is_same = one.incarnation == one.table.incarnation and is_origin(statuses[addresses[0]])
            if one.table.is_counter:
                one.counted_in = SAME_TABLE if is_same else one.table.incarnation
        sent, retries = self._send(addresses, work)
        report: dict[str, Any] = {
            "keyspaces": {
                target: {"from": keyspace.name, "created": brought[target]["created"], "tables": {}}
                for target, keyspace in self._keyspaces.items()
            },
            "sent": sent,
            "records": sum(one.records for one in work),
            "bytes": sum(one.record_bytes for one in work),
            "seconds": round(time.monotonic() - self._began_s, 3),
            "retries": retries,
            "warnings": list(dict.fromkeys(self.warnings)),
        }
        for one in work:
            tables = report["keyspaces"][one.keyspace]["tables"]
            tables[one.table.name] = {"records": one.records, "bytes": one.record_bytes}
        return report

    def _bring(self, addresses: Sequence[str], *, check_only: bool) -> dict[str, dict[str, Any]]:
        """Create the keyspaces in the cluster, or only check that it can; returns the answers of ``bring_keyspace``."""
        brought = {}
        options = self.options
        for target, keyspace in self._keyspaces.items():
            body = BringKeyspace(
                definition_of(keyspace, target),
                options.consistency,
                self._replication,
                add=options.merge or options.resume_at is not None,
                check_only=check_only,
                by_names=self.by_names,
            )
            answer = upload_client(addresses).call("/restore/keyspace", encode_keyspace(body))
            if check_only and options.resume_at is not None and not answer["exists"]:
                raise RestoreError(
                    f"--resume-at: the cluster has no keyspace {target}, so what came before that place isn't there;"
                    " restore from the beginning"
                )
            if (
                check_only
                and options.tables
                and options.as_keyspace is None
                and not body.add
                and answer["exists"]
            ):
                present = [name for name in keyspace.tables if name in answer["tables_there"]]
                if present:
                    raise RestoreError(
                        f"the cluster has a table {qualified(target, present[0])}; add the snapshot's rows to it with"
                        f" --merge, or restore it beside that with --keyspace {keyspace.name}=NEW"
                    )
            brought[target] = answer
            self.warnings += answer["warnings"]
        return brought

    def _count(self, work: Sequence[TableWork]) -> None:
        for one in work:
            for chunk in chain.from_iterable(one.scans(one.start)):
                one.records += len(chunk)
                one.record_bytes += (size := _size(chunk))
                self.progress("reading", size)
        for stage in ("reading", "sending"):
            self.progress(stage, 0, sum(one.record_bytes for one in work))

    def _send(self, addresses: Sequence[str], work: Sequence[TableWork]) -> tuple[int, int]:
        """Send all rows; return the number of records sent, and the number of retried batches.

        It sends fewer records than it read: a record's replicas are merged, and deleted ones are skipped.
        """
        sent, read, total = 0, 0, sum(one.records for one in work)

        def count(chunk: Chunk) -> Chunk:
            nonlocal read
            read += len(chunk)
            self.progress("sending", _size(chunk), words=f"{read:,} of {total:,} records")
            return chunk

        # Where to go on if all that was put in has arrived, but there is more to read.
        place = self.options.resume_at
        delivery = Delivery(addresses, self.options.retry_timeout_s)
        try:
            for batch in batches(work, self._level, count):
                place = batch.place
                delivery.put(batch)
                sent += batch.written
            delivery.finish()
        except (KeyboardInterrupt, AdminError, OuroError) as error:
            text = "interrupted" if isinstance(error, KeyboardInterrupt) else str(error)
            if place := delivery.resume_at or place:
                text += f"; go on from there with the same command and {self.same_source}--resume-at {place}"
            raise RestoreError(text) from error
        finally:
            delivery.stop()
        return sent, delivery.retries


def _size(chunk: Chunk) -> int:
    return sum(map(len, chain.from_iterable(chunk)))


def batches(work: Sequence[TableWork], level: int, count: Callable[[Chunk], Chunk]) -> Iterator[Batch]:
    """Yield the tables' rows as request bodies. Each chunk that is read passes through ``count``."""
    for counted_in, tables in groupby(work, lambda one: one.counted_in):
        bodies, size, written, place = list[bytes](), 0, 0, ""
        for one in tables:
            for saved in _mutations(one, count):
                mutation = saved if one.adapter is None else one.adapter.adapted(saved)
                body = mutation.encode() if mutation.writes else b""
                if bodies and size + len(body) > limits.RESTORE_BATCH_BYTES:
                    yield Batch(encode_rows(level, bodies, counted_in), place, written)
                    bodies, size, written = [], 0, 0
                if not bodies:
                    place = f"{one.keyspace}.{one.table.name}:{_place_in(one.table, saved.position)}"
                bodies.append(body)
                size, written = size + len(body), written + len(mutation.writes)
        if bodies:
            yield Batch(encode_rows(level, bodies, counted_in), place, written)


def _mutations(one: TableWork, count: Callable[[Chunk], Chunk]) -> Iterator[Mutation]:
    keys, replicas = TableKeys(one.table), [map(count, scan) for scan in one.scans(one.start)]
    return mutations(
        chain.from_iterable(merged([replicas], keys)),
        one.incarnation,
        keys=keys,
        record_bytes_max=limits.RESTORE_RECORD_BYTES if one.adapter is None else limits.MIB,
    )


def _place_in(table: Table, position: bytes) -> str:
    """Format a position for ``--resume-at``."""
    return f"0x{position[:POSITION_BYTES].hex()}" if table.is_ordered else str(token_of(position))


def _resumed(work: Sequence[TableWork], keyspace: str, table: str, start: bytes) -> list[TableWork]:
    """Return the work that remains from a ``--resume-at`` position on."""
    for index, one in enumerate(work):
        if (one.keyspace, one.table.name) == (keyspace, table):
            one.start = start
            return list(work[index:])
    raise RestoreError(f"--resume-at: what is restored has no table {keyspace}.{table}")


def parse_place(text: str | None) -> tuple[str, str, bytes] | None:
    """Keyspace, table and bound of positions of ``KEYSPACE.TABLE:TOKEN``.

    Raises:
        RestoreError: it isn't that.
    """
    if text is None:
        return None
    names, _, token = text.rpartition(":")
    keyspace, _, table = names.partition(".")
    if keyspace and table and POSITION.fullmatch(token):
        return keyspace, table, bytes.fromhex(token[2:])
    if not keyspace or not table or not TOKEN.fullmatch(token) or not -1 << 63 <= int(token) < 1 << 63:
        raise RestoreError(f"--resume-at {text} isn't KEYSPACE.TABLE:TOKEN")
    return keyspace, table, token_start(int(token))
