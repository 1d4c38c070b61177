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
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import groupby
from typing import Any, Final

from rich.progress import (
    Progress,
    TaskID,
)

from ourodb.backup.merge.delivery import Batch, Courier, Delivery, RetryError
from ourodb.backup.merge.receiver import BringKeyspace, encode_keyspace, encode_rows, level_of
from ourodb.backup.merge.row_adapter import Adapter
from ourodb.backup.plan.options import Asked, RestoreError
from ourodb.backup.plan.selection import listed, parse_replication
from ourodb.base import limits
from ourodb.cli.console import size
from ourodb.cli.restore.cluster import addresses_of, answering
from ourodb.client.admin import AdminError
from ourodb.cql.schema.definitions import definition_of, keyspace_of
from ourodb.cql.schema.model import Keyspace, Table
from ourodb.cql.schema.names import qualified
from ourodb.errors import OuroError
from ourodb.node.compat.release_3.local_shards import SAME_TABLE
from ourodb.storage.read.resolve import EVER
from ourodb.storage.read.unload import Piece, merged, pieces, unshadowed
from ourodb.storage.records.keys import TableKeys, token_start
from ourodb.storage.tokens import token_of

RECORDS_PER_STEP = 10_000
"""Records that are read between two steps of the bar."""

TOKEN: Final = re.compile(r"-?[0-9]{1,19}")
POSITION: Final = re.compile(r"0x(?:[0-9a-f]{2}){1,64}")
"""A position's prefix, which replaces the token in ``--resume-at`` for tables ordered by key."""
POSITION_BYTES: Final = 64


@dataclass(slots=True)
class TableWork:
    """A table whose rows are to be sent.

    Attributes:
        keyspace: its keyspace's name in the cluster.
        scans: gives its records from a position on, as sorted runs that are to be merged.
        saved_us: when they were saved.
        incarnation: the table's incarnation in the cluster.
        adapter: converts the rows for a table that was created separately.
        rename_shards: see ``storage.read.unload``.
        counted_in: as for ``encode_rows``, if the nodes name the shards.
        start: the position to start from.
        records, record_bytes: the number of its records, and their size.
    """

    keyspace: str
    table: Table
    scans: Callable[[bytes], list[Iterator[tuple[bytes, bytes]]]]
    saved_us: int
    incarnation: int = 0
    adapter: Adapter | None = None
    rename_shards: bool = False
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
    """

    def __init__(self, asked: Asked, *, by_names: bool = False) -> None:
        """
        Args:
            by_names: match existing tables by their names, even if the options name no table.
        Raises:
            RestoreError, AdminError, OuroError: an option is wrong.
        """
        self.asked = asked
        self.warnings: list[str] = []
        self.same_source = ""
        self._by_names = by_names or asked.target is not None or bool(asked.tables)
        self._began_s = time.monotonic()
        self._level = level_of(asked.consistency)
        self._replication = parse_replication(asked.replication)
        self._resume_at = parse_place(asked.resume_at)
        self._addresses = addresses_of(asked.into)

    def warn_of_roles(self, names: Sequence[str]) -> None:
        """Name the source's roles if the operator asks for everything."""
        if names and self.asked.is_everything:
            self.warnings.append(
                f"this leaves out the roles {listed(names)} and their grants; only a restore from a backup without"
                " --merge creates roles"
            )

    def run(
        self,
        bar: Progress,
        chosen: Mapping[str, Keyspace],
        work: list[TableWork],
        is_origin: Callable[[Mapping[str, Any]], bool],
    ) -> dict[str, Any]:
        """Bring the keyspaces, send the rows, and return the report.

        Args:
            chosen: by the name that each gets.
            is_origin: whether a status report is that of the cluster in which they were saved.
        """
        if self._resume_at is not None:
            work = _resumed(work, *self._resume_at)
        statuses = answering(self._addresses, self.warnings)
        addresses = list(statuses)
        courier = Courier(addresses)
        self._bring(courier, chosen, check_only=True)
        self._count(bar, work)
        brought = self._bring(courier, chosen, check_only=False)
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
            if one.table.is_counter and there.get("names_shards"):
                one.counted_in = SAME_TABLE if is_same else one.table.incarnation
            elif one.table.is_counter:
                one.rename_shards = not is_same
                if there["exists"]:
                    self.warnings.append(
                        f"not all nodes run this release, so what {one.name} has counted itself counts twice if these"
                        " rows are of a restored copy of it"
                    )
        sent, retries = self._send(bar, addresses, work)
        report: dict[str, Any] = {
            "keyspaces": {
                target: {"from": keyspace.name, "created": brought[target]["created"], "tables": {}}
                for target, keyspace in chosen.items()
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

    def _bring(
        self, courier: Courier, chosen: Mapping[str, Keyspace], *, check_only: bool
    ) -> dict[str, dict[str, Any]]:
        """Create the keyspaces in the cluster, or only check that it can; returns the answers of ``bring_keyspace``."""
        brought = {}
        asked = self.asked
        for target, keyspace in chosen.items():
            body = BringKeyspace(
                definition_of(keyspace, target),
                asked.consistency,
                self._replication,
                add=asked.add or asked.resume_at is not None,
                check_only=check_only,
                by_names=self._by_names,
            )
            try:
                answer = courier.send("/restore/keyspace", encode_keyspace(body))
            except RetryError as error:
                raise RestoreError(str(error)) from error
            if check_only and asked.resume_at is not None and not answer["exists"]:
                raise RestoreError(
                    f"--resume-at: the cluster has no keyspace {target}, so what came before that place isn't there;"
                    " restore from the beginning"
                )
            if check_only and asked.tables and asked.target is None and not body.add and answer["exists"]:
                # A node of an older release doesn't say which.
                present = [name for name in keyspace.tables if name in answer.get("tables_there", [name])]
                if present:
                    raise RestoreError(
                        f"the cluster has a table {qualified(target, present[0])}; add the snapshot's rows to it with"
                        f" --merge, or restore it beside that with --keyspace {keyspace.name}=NEW"
                    )
            brought[target] = answer
            self.warnings += answer["warnings"]
        return brought

    def _count(self, bar: Progress, work: Sequence[TableWork]) -> None:
        task = bar.add_task("reading", total=None, figures="")
        for one in work:
            for scan in one.scans(one.start):
                for key, record in scan:
                    one.records += 1
                    one.record_bytes += len(key) + len(record)
                    if not one.records % RECORDS_PER_STEP:
                        bar.update(task, completed=sum(other.record_bytes for other in work))
        total = sum(one.record_bytes for one in work)
        bar.update(task, total=total, completed=total)

    def _send(self, bar: Progress, addresses: Sequence[str], work: Sequence[TableWork]) -> tuple[int, int]:
        """Send all rows; return the number of records sent, and the number of retried batches.

        It sends fewer records than it read: a record's replicas are merged, and deleted ones are skipped.
        """
        sent = 0
        # Where to go on if all that was put in has arrived, but there is more to read.
        place = self.asked.resume_at
        figures = _Figures(bar, work)
        delivery = Delivery(addresses, "/restore/rows", figures.add, patience_s=self.asked.patience_s)
        try:
            for batch in batches(work, self._level):
                place = batch.place
                delivery.put(batch)
                sent += batch.written
            delivery.finish()
        except KeyboardInterrupt:
            raise RestoreError(f"interrupted{self._how_to_go_on(delivery.resume_at or place)}") from None
        except (AdminError, OuroError) as error:
            raise RestoreError(f"{error}{self._how_to_go_on(delivery.resume_at or place)}") from error
        finally:
            delivery.stop()
        return sent, delivery.retries

    def _how_to_go_on(self, place: str | None) -> str:
        if place is None:
            return ""
        return f"; go on from there with the same command and {self.same_source}--resume-at {place}"


class _Figures:
    """The bar of rows that have arrived."""

    def __init__(self, bar: Progress, work: Sequence[TableWork]) -> None:
        self._bar = bar
        self._total = sum(one.records for one in work)
        self._records = 0
        self._lock = threading.Lock()
        total_bytes = sum(one.record_bytes for one in work)
        self._task: TaskID = bar.add_task("sending", total=total_bytes, figures=self._text())

    def add(self, batch: Batch) -> None:
        """Called on any thread."""
        with self._lock:
            self._records += batch.records
            self._bar.update(self._task, advance=batch.bytes, figures=self._text())

    def _text(self) -> str:
        return f"{self._records:,} of {self._total:,} records"


def batches(work: Sequence[TableWork], level: int) -> Iterator[Batch]:
    """Yield the tables' rows as request bodies."""
    for counted_in, tables in groupby(work, lambda one: one.counted_in):
        yield from _batches(tables, partial(encode_rows, level, counted_in=counted_in))


def _batches(work: Iterable[TableWork], encode: Callable[[list[bytes]], bytes]) -> Iterator[Batch]:
    gathered: list[Piece] = []
    encoded: list[bytes] = []
    size = 0
    place = ""
    for one in work:
        keys = TableKeys(one.table)
        records = unshadowed(merged(one.scans(one.start)), keys)
        counted_in = one.table.incarnation if one.rename_shards else None
        record_bytes_max = limits.RESTORE_RECORD_BYTES if one.adapter is None else limits.MIB
        for piece in pieces(
            records, one.incarnation, counted_in=counted_in, keys=keys, record_bytes_max=record_bytes_max
        ):
            position = piece.mutation.position
            if one.adapter is not None:
                piece = replace(piece, mutation=one.adapter.adapted(piece.mutation))
            body = piece.mutation.encode() if piece.mutation.writes else b""
            if gathered and size + len(body) > limits.RESTORE_BATCH_BYTES:
                yield _batch(encode(encoded), place, gathered)
                gathered, encoded, size = [], [], 0
            if not gathered:
                place = f"{one.keyspace}.{one.table.name}:{_place_in(one.table, position)}"
            gathered.append(piece)
            encoded.append(body)
            size += len(body)
    if gathered:
        yield _batch(encode(encoded), place, gathered)


def _batch(body: bytes, place: str, gathered: list[Piece]) -> Batch:
    return Batch(
        body,
        place,
        records=sum(one.records for one in gathered),
        bytes=sum(one.bytes for one in gathered),
        written=sum(len(one.mutation.writes) for one in gathered),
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


def sent_text(asked: Asked, report: Mapping[str, Any]) -> str:
    """The last line of a run that sent rows."""
    tables = [qualified(name, table) for name, one in report["keyspaces"].items() for table in one["tables"]]
    names = ", ".join(tables if asked.tables else report["keyspaces"]) or "no keyspace"
    read = f"{report['records']:,} records, {size(report['bytes'])}"
    return f"restored {names}: sent {report['sent']:,} of {read}, in {report['seconds']:.1f} s"
