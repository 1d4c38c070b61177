"""``ouro restore``: turns a snapshot into a node's data folder, or loads snapshots into a running cluster.

For a cluster, the command verifies every file against its manifest; asks the cluster whether it could take the
keyspaces; reads every record once, to count them and to find damage that file checksums miss; creates the keyspaces;
and sends the rows. So it reports any fault of a snapshot, or any mismatch with the cluster, before it changes anything.

Several snapshots of one cluster are merged as they are read. If their schemas differ, the newest one counts: rows of a
table that was dropped or truncated in between don't come back. Each range of a keyspace with leaders is read from the
snapshot with its most recent replica (``best_copies``).

The command converts rows (``backup.adapting``) if their target tables were created separately: in an existing keyspace
of either kind (``--as``), in any keyspace with leaders, whose tables are always recreated, and for single tables
(``--table``) of an existing keyspace, which it sends as a keyspace with no other tables.
"""

from __future__ import annotations

import base64
import re
import sys
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Final
from uuid import UUID

from rich.progress import (
    BarColumn,
    DownloadColumn,
    Progress,
    TaskID,
    TaskProgressColumn,
    TextColumn,
    TimeRemainingColumn,
)

from ourodb import limits
from ourodb.backup import snapshot
from ourodb.backup.adapting import Adapter
from ourodb.backup.restore import BringKeyspace, encode_keyspace, encode_rows, level_of
from ourodb.backup.snapshot import Manifest, SnapshotStore
from ourodb.cli import best_copies
from ourodb.cli.admin import AdminError, NoAnswerError, beside, call, meant, split
from ourodb.cli.console import console, size
from ourodb.cli.credentials import current
from ourodb.cli.delivery import Batch, Courier, Delivery, RetryError
from ourodb.cli.folding import refuse, say_result
from ourodb.cli.local.layout import LayoutError
from ourodb.cli.restart import how_to_restart
from ourodb.cluster.topology.model import Member
from ourodb.cluster.topology.placement import Ring
from ourodb.cluster.topology.tokens import token_of
from ourodb.config import expanded
from ourodb.cql.syntax import ast
from ourodb.cql.syntax.parser import parse
from ourodb.errors import OuroError, RequestError, StoreError
from ourodb.machine import raise_file_limit
from ourodb.ports import NodeId
from ourodb.schema.model import Keyspace, Schema, Table
from ourodb.schema.names import is_system_keyspace, qualified
from ourodb.schema.restoration import definition_of, keyspace_of, only_tables
from ourodb.storage.keys import TableKeys, token_start
from ourodb.storage.resolve import EVER
from ourodb.storage.unload import Piece, merged, pieces, unshadowed

PATIENCE_S = 60.0
"""How long the cluster may accept nothing before a restore gives up."""


RECORDS_PER_STEP = 10_000
"""Records that are read between two steps of the bar."""

TOKEN: Final = re.compile(r"-?[0-9]{1,19}")
POSITION: Final = re.compile(r"0x(?:[0-9a-f]{2}){1,64}")
"""A position's prefix, which replaces the token in ``--resume-at`` for tables ordered by key."""
POSITION_BYTES: Final = 64


class RestoreError(Exception):
    """The restore can't proceed; the message is one line for the operator."""


def into_folder(path: str, data: str, *, as_json: bool = False) -> int:
    """Restore a snapshot into an empty data folder; returns the exit code."""
    source, target = expanded(path), expanded(data)
    try:
        manifest = snapshot.read_manifest(source)
        total = manifest.size
        with _progress() as bar:
            tasks = {what: bar.add_task(what, total=total, figures="") for what in ("checking", "copying")}
            snapshot.restore(source, target, lambda what, count: bar.advance(tasks[what], count))
            for task in tasks.values():
                bar.update(task, completed=total)
    except StoreError as error:
        return refuse(f"ouro restore: {error}")
    start, remarks = how_to_restart(manifest.facts, target)
    report = {"name": manifest.name, "data": str(target), "bytes": total, "start": start}
    text = f"restored {manifest.name} into {target}; start it with:"
    say_result(report, text, f"    {start}", *remarks, as_json=as_json)
    return 0


@dataclass(frozen=True, slots=True)
class Asked:
    """The options of ``ouro restore --into``.

    Attributes:
        into: HOST:PORT of admin APIs, or folders of rings or nodes; empty: the ring in the working directory.
        keyspaces: NAME or NAME=NEW; empty: all of them.
        replication: a factor, or the map of CREATE KEYSPACE.
        tables: [KEYSPACE.]NAME, as in the snapshot; empty: all of them.
        add: add rows to keyspaces that an earlier restore created.
        target: the keyspace, of either kind, that receives one keyspace's rows; it is created if missing.
        resume_at: KEYSPACE.TABLE:TOKEN, where an earlier restore ended.
        patience_s: how long the cluster may accept nothing.
    """

    snapshots: Sequence[str]
    into: Sequence[str]
    keyspaces: Sequence[str] = ()
    replication: str | None = None
    consistency: str = "QUORUM"
    add: bool = False
    target: str | None = None
    resume_at: str | None = None
    patience_s: float = PATIENCE_S
    as_json: bool = False
    tables: Sequence[str] = ()


def into_cluster(asked: Asked) -> int:
    """Restore snapshots into a running cluster; returns the exit code."""
    raise_file_limit()
    try:
        with ExitStack() as open_stores:
            report = _Restore(asked, open_stores).run()
    except (RestoreError, AdminError, LayoutError, OuroError, OSError) as error:
        return refuse(f"ouro restore: {error}")
    warnings = [f"! {warning}" for warning in report["warnings"]]
    tables = [qualified(name, table) for name, one in report["keyspaces"].items() for table in one["tables"]]
    names = ", ".join(tables if asked.tables else report["keyspaces"]) or "no keyspace"
    read = f"{report['records']:,} records, {size(report['bytes'])}"
    text = f"restored {names}: sent {report['sent']:,} of {read}, in {report['seconds']:.1f} s"
    say_result(report, *warnings, text, as_json=asked.as_json)
    return 0


@dataclass(slots=True)
class _Source:
    """A snapshot that was checked."""

    path: Path
    manifest: Manifest
    schema: Schema
    store: SnapshotStore


@dataclass(slots=True)
class _TableWork:
    """A table whose rows are to be sent.

    Attributes:
        keyspace: its keyspace's name in the cluster.
        sources: stores and the table's incarnation there.
        stretches: the source to read for each span of positions; None: merge all sources.
        incarnation: the table's incarnation in the cluster.
        adapter: converts the rows for a table that was created separately.
        rename_shards: see ``storage.unload``.
        start: the position to start from.
        records, record_bytes: the number of its records, and their size.
    """

    keyspace: str
    table: Table
    sources: list[tuple[SnapshotStore, int]]
    stretches: Sequence[best_copies.Stretch] | None = None
    incarnation: int = 0
    adapter: Adapter | None = None
    rename_shards: bool = False
    start: bytes = b""
    records: int = 0
    record_bytes: int = 0

    def scans(self) -> list[Iterator[tuple[bytes, bytes]]]:
        if self.stretches is not None:
            return [best_copies.scan(self.stretches, self.sources, self.start)]
        return [store.scan(incarnation, self.start) for store, incarnation in self.sources]

    @property
    def name(self) -> str:
        return qualified(self.keyspace, self.table.name)


@dataclass(slots=True)
class _Restore:
    """One run of ``ouro restore --into``."""

    asked: Asked
    open_stores: ExitStack
    warnings: list[str] = field(default_factory=list)

    def run(self) -> dict[str, Any]:
        began_s = time.monotonic()
        asked = self.asked
        level = level_of(asked.consistency)
        replication = parse_replication(asked.replication)
        resume_at = parse_place(asked.resume_at)
        addresses = _addresses(asked.into)
        with _progress() as bar:
            sources = self._open(bar)
            chosen = self._choose(sources)
            work = self._plan(sources, chosen)
            if resume_at is not None:
                work = _resumed(work, *resume_at)
            addresses, cluster = self._cluster(addresses)
            courier = Courier(addresses)
            self._bring(courier, chosen, replication, check_only=True)
            self._count(bar, work)
            brought = self._bring(courier, chosen, replication, check_only=False)
            # A keyspace comes with its definition if its tables differ from the snapshot's.
            defined = {
                name: keyspace_of(base64.b64decode(there["definition"]))
                for name, there in brought.items()
                if "definition" in there
            }
            made_us = max(source.manifest.created_us for source in sources)
            for one in work:
                there = brought[one.keyspace]
                incarnation = there["incarnations"].get(one.table.name)
                if incarnation is None:
                    raise RestoreError(f"the table {one.name} was dropped just now")
                one.incarnation = incarnation
                if one.keyspace in defined:
                    cap_us = there.get("latest_us")
                    latest_us = EVER if cap_us is None else min(made_us, cap_us)
                    one.adapter = Adapter(one.table, defined[one.keyspace].tables[one.table.name], latest_us)
                one.rename_shards = one.table.is_counter and not (
                    one.incarnation == one.table.incarnation and _is_of(sources, cluster)
                )
            sent, retries = self._send(bar, addresses, level, work)
        report: dict[str, Any] = {
            "keyspaces": {
                target: {"from": keyspace.name, "created": brought[target]["created"], "tables": {}}
                for target, keyspace in chosen.items()
            },
            "sent": sent,
            "records": sum(one.records for one in work),
            "bytes": sum(one.record_bytes for one in work),
            "seconds": round(time.monotonic() - began_s, 3),
            "retries": retries,
            "warnings": list(dict.fromkeys(self.warnings)),
        }
        for one in work:
            tables = report["keyspaces"][one.keyspace]["tables"]
            tables[one.table.name] = {"records": one.records, "bytes": one.record_bytes}
        return report

    # The snapshots

    def _open(self, bar: Progress) -> list[_Source]:
        """Verify every file of every snapshot against its manifest, then open the snapshots."""
        paths = [expanded(path) for path in self.asked.snapshots]
        manifests = [snapshot.read_manifest(path) for path in paths]
        first = manifests[0]
        for path, manifest in zip(paths, manifests, strict=True):
            if _cluster_of(manifest) != _cluster_of(first):
                raise RestoreError(
                    f"{paths[0]} and {path} are snapshots of different clusters; restore one after the other"
                )
        task = bar.add_task("checking", total=sum(manifest.size for manifest in manifests), figures="")
        for path, manifest in zip(paths, manifests, strict=True):
            snapshot.verify(path, manifest, lambda what, count: bar.advance(task, count))
        files_open_max = limits.OPEN_DATA_FILES_MAX // len(paths)
        return [
            _Source(
                path,
                manifest,
                snapshot.read_schema(path),
                self.open_stores.enter_context(SnapshotStore(path, files_open_max)),
            )
            for path, manifest in zip(paths, manifests, strict=True)
        ]

    def _choose(self, sources: Sequence[_Source]) -> dict[str, Keyspace]:
        """The keyspaces to restore, as the newest snapshot has them, by the name that each gets."""
        newest = max(sources, key=lambda source: source.schema.epoch)
        there = {
            name: keyspace
            for name, keyspace in newest.schema.keyspaces.items()
            if not is_system_keyspace(name)
        }
        if self.asked.tables:
            named = [text.partition("=")[0] for text in self.asked.keyspaces]
            there = _with_tables(there, self.asked.tables, named)
        if self.asked.target is not None:
            return self._choose_one(there, self.asked.target)
        if not self.asked.keyspaces:
            return dict(sorted(there.items()))
        chosen: dict[str, Keyspace] = {}
        for text in self.asked.keyspaces:
            name, equals, new = text.partition("=")
            target = new if equals else name
            keyspace = _named(there, name)
            if is_system_keyspace(target):
                raise RestoreError(f"keyspace {target} belongs to the system")
            if target in chosen:
                raise RestoreError(f"two keyspaces can't both be called {target}")
            chosen[target] = keyspace
        return dict(sorted(chosen.items()))

    def _choose_one(self, there: Mapping[str, Keyspace], target: str) -> dict[str, Keyspace]:
        """Choose the one keyspace that ``--as`` restores."""
        if is_system_keyspace(target):
            raise RestoreError(f"keyspace {target} belongs to the system")
        names = self.asked.keyspaces or list(there)
        if len(names) != 1 or "=" in names[0]:
            raise RestoreError(
                f"--as {target} is for the rows of one keyspace; say which with --keyspace NAME: the snapshot has"
                f" {', '.join(sorted(there)) or 'none'}"
            )
        return {target: _named(there, names[0])}

    def _plan(self, sources: Sequence[_Source], chosen: Mapping[str, Keyspace]) -> list[_TableWork]:
        """The tables in the order in which they are sent, and which snapshots have rows of each."""
        work = []
        for target, keyspace in chosen.items():
            self._warn_of_gaps(sources, keyspace)
            for name, table in sorted(keyspace.tables.items()):
                one = _TableWork(target, table, [])
                manifests = []
                for source in sources:
                    older = source.schema.table(keyspace.name, name)
                    if older is None or older.id != table.id or older.incarnation != table.incarnation:
                        if older is not None:
                            self.warnings.append(
                                f"rows of {qualified(keyspace.name, name)} in {source.path} are left out: the table was"
                                " truncated or made anew since"
                            )
                        continue
                    one.sources.append((source.store, older.incarnation))
                    manifests.append(source.manifest)
                if keyspace.has_leaders:
                    one.stretches = best_copies.stretches(keyspace.name, manifests)
                work.append(one)
        return work

    def _warn_of_gaps(self, sources: Sequence[_Source], keyspace: Keyspace) -> None:
        """Warn if the snapshots don't cover the keyspace: each has only its own node's rows."""
        if keyspace.has_leaders:
            missing_ranges, ranges = best_copies.missing(
                keyspace.name, [source.manifest for source in sources]
            )
            if missing_ranges:
                self.warnings.append(
                    f"{missing_ranges} of the {ranges} ranges of keyspace {keyspace.name} aren't in what is restored:"
                    " they were on other nodes than those of which snapshots were given"
                )
            return
        members = [member for member in _members_of(sources) if member.tokens]
        if not members:
            return
        have = {str(source.manifest.facts.get("host_id")) for source in sources}
        nodes = {member.id for member in members if str(member.host_id) in have}
        placement = Ring(members).placement(keyspace.replication)
        missing = sum(
            one.share for one in placement.token_ranges() if not nodes.intersection(one.replicas.nodes)
        )
        if missing > 0:
            count = "one node" if len(nodes) == 1 else f"{len(nodes)} nodes"
            self.warnings.append(
                f"{missing:.0%} of the rows of keyspace {keyspace.name} aren't in what is restored: they were on other"
                f" nodes of the ring of {len(members)} than the {count} of which snapshots were given"
            )

    # The cluster

    def _cluster(self, addresses: Sequence[str]) -> tuple[list[str], Mapping[str, Any]]:
        """Return the addresses at which a node responds, and the first one's status report.

        Raises:
            AdminError: no node responds.
            RestoreError: the nodes belong to different clusters.
        """
        found: dict[str, Mapping[str, Any]] = {}
        failures = []
        for address in addresses:
            try:
                found[address] = call(address, "/status")
            except NoAnswerError as error:
                failures.append(error)
        if not found:
            raise failures[0]
        self.warnings += map(str, failures)
        first, *others = found
        for address in others:
            if found[address]["cluster_id"] != found[first]["cluster_id"]:
                raise RestoreError(f"{first} and {address} are nodes of different clusters")
        return [*found], found[first]

    def _bring(
        self,
        courier: Courier,
        chosen: Mapping[str, Keyspace],
        replication: dict[str, str] | None,
        *,
        check_only: bool,
    ) -> dict[str, dict[str, Any]]:
        """Create the keyspaces in the cluster, or only check that it can; returns the answers of ``bring_keyspace``."""
        brought = {}
        asked = self.asked
        for target, keyspace in chosen.items():
            body = BringKeyspace(
                definition_of(keyspace, target),
                asked.consistency,
                replication,
                add=asked.add or asked.resume_at is not None,
                check_only=check_only,
                by_names=asked.target is not None or bool(asked.tables),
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

    # The rows

    def _count(self, bar: Progress, work: Sequence[_TableWork]) -> None:
        task = bar.add_task("reading", total=None, figures="")
        for one in work:
            for scan in one.scans():
                for key, record in scan:
                    one.records += 1
                    one.record_bytes += len(key) + len(record)
                    if not one.records % RECORDS_PER_STEP:
                        bar.update(task, completed=sum(other.record_bytes for other in work))
        total = sum(one.record_bytes for one in work)
        bar.update(task, total=total, completed=total)

    def _send(
        self, bar: Progress, addresses: Sequence[str], level: int, work: Sequence[_TableWork]
    ) -> tuple[int, int]:
        """Send all rows; return the number of records sent, and the number of retried batches.

        It sends fewer records than it read: a record's replicas are merged, and deleted ones are skipped.
        """
        sent = 0
        # Where to go on if all that was put in has arrived, but there is more to read.
        place = self.asked.resume_at
        figures = _Figures(bar, work)
        delivery = Delivery(addresses, "/restore/rows", figures.add, patience_s=self.asked.patience_s)
        try:
            for batch in batches(work, level):
                place = batch.place
                delivery.put(batch)
                sent += batch.written
            delivery.finish()
        except KeyboardInterrupt:
            raise RestoreError(f"interrupted{_how_to_go_on(delivery.resume_at or place)}") from None
        except (AdminError, OuroError) as error:
            raise RestoreError(f"{error}{_how_to_go_on(delivery.resume_at or place)}") from error
        finally:
            delivery.stop()
        return sent, delivery.retries


class _Figures:
    """The bar of rows that have arrived."""

    def __init__(self, bar: Progress, work: Sequence[_TableWork]) -> None:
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


def batches(work: Sequence[_TableWork], level: int) -> Iterator[Batch]:
    """Yield the tables' rows as request bodies."""
    gathered: list[Piece] = []
    encoded: list[bytes] = []
    size = 0
    place = ""
    for one in work:
        keys = TableKeys(one.table)
        records = unshadowed(merged(one.scans()), keys)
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
                yield _batch(level, encoded, place, gathered)
                gathered, encoded, size = [], [], 0
            if not gathered:
                place = f"{one.keyspace}.{one.table.name}:{_place_in(one.table, position)}"
            gathered.append(piece)
            encoded.append(body)
            size += len(body)
    if gathered:
        yield _batch(level, encoded, place, gathered)


def _batch(level: int, encoded: list[bytes], place: str, gathered: list[Piece]) -> Batch:
    body = encode_rows(level, encoded)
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


def _how_to_go_on(place: str | None) -> str:
    return "" if place is None else f"; go on from there with the same command and --resume-at {place}"


def _resumed(work: Sequence[_TableWork], keyspace: str, table: str, start: bytes) -> list[_TableWork]:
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


def parse_replication(text: str | None) -> dict[str, str] | None:
    """The map of CREATE KEYSPACE; a plain number is SimpleStrategy's factor.

    Raises:
        RestoreError: it isn't one.
    """
    if text is None:
        return None
    if text.isdecimal():
        return {"class": "SimpleStrategy", "replication_factor": text}
    try:
        statement = parse(f"CREATE KEYSPACE k WITH replication = {text}")
    except RequestError as error:
        raise RestoreError(f"--replication {text} isn't a map of CREATE KEYSPACE: {error}") from error
    properties = statement.properties if isinstance(statement, ast.CreateKeyspace) else {}
    found = properties.get("replication")
    if not isinstance(found, dict) or len(properties) > 1:
        raise RestoreError(f"--replication {text} isn't a map of CREATE KEYSPACE")
    return found


def _named(keyspaces: Mapping[str, Keyspace], name: str) -> Keyspace:
    if name not in keyspaces:
        raise RestoreError(
            f"the snapshot has no keyspace {name}; it has {', '.join(sorted(keyspaces)) or 'none'}"
        )
    return keyspaces[name]


def _with_tables(
    keyspaces: Mapping[str, Keyspace], asked: Sequence[str], named: Sequence[str]
) -> dict[str, Keyspace]:
    """The keyspaces of the tables that were asked for, with nothing but these and the types that they use.

    Args:
        named: by ``--keyspace``; none: all.
    Raises:
        RestoreError: a table isn't there, or several are called so; or a keyspace was named for none.
    """
    among = {name: one for name, one in keyspaces.items() if not named or name in named}
    wanted: dict[str, list[str]] = {}
    for text in asked:
        keyspace, _, table = text.rpartition(".")
        places = [one for one in among.values() if keyspace in ("", one.name)]
        found = [one.name for one in places if table in one.tables]
        if len(found) > 1:
            raise RestoreError(
                f"keyspaces {', '.join(found)} each have a table {table}; say --table {found[0]}.{table}"
            )
        if not found:
            names = ", ".join(
                qualified(one.name, name) for one in places or among.values() for name in sorted(one.tables)
            )
            what = (
                "a view comes with its table"
                if any(table in one.views for one in places)
                else f"it has {names or 'none'}"
            )
            where = f" in keyspace {', '.join(named)}" if named else ""
            raise RestoreError(f"the snapshot has no table {text}{where}; {what}")
        wanted.setdefault(found[0], []).append(table)
    for name in named:
        if name not in wanted:
            raise RestoreError(f"no --table is of keyspace {name}; restore it with a command of its own")
    return {name: only_tables(keyspaces[name], tables) for name, tables in wanted.items()}


def _addresses(into: Sequence[str]) -> list[str]:
    """Admin addresses; a folder stands for all its nodes.

    Raises:
        AdminError: as ``meant``, or an address isn't one.
        RestoreError: nothing says where to.
    """
    folders = [text for text in into if expanded(text).is_dir()]
    found = [text for text in into if text not in folders]
    for text in found:
        split(text)
    if found and not folders:
        beside(None)
        return list(dict.fromkeys(found))
    nodes = [node for text in folders for node in meant(text)] if folders else meant(None)
    if not nodes:
        raise RestoreError("say where to, with --data DIR or with --into HOST:PORT")
    current.turn_to(Path(current.folder), nodes)
    return list(dict.fromkeys([*found, *(node.admin for node in nodes)]))


def _cluster_of(manifest: Manifest) -> object:
    return manifest.facts.get("cluster_id") or manifest.facts.get("cluster_name")


def _is_of(sources: Sequence[_Source], cluster: Mapping[str, Any]) -> bool:
    """Whether the snapshots were made in this very cluster."""
    facts = sources[0].manifest.facts
    known = facts.get("cluster_id")
    if known is None:
        return facts.get("host_id") in [member["host_id"] for member in cluster["members"]]
    return bool(known == cluster["cluster_id"])


def _members_of(sources: Sequence[_Source]) -> list[Member]:
    """The ring as the newest snapshot knew it; empty where it didn't say."""
    newest = max(sources, key=lambda source: source.manifest.created_us)
    return [
        Member(
            NodeId(number),
            UUID(one["host_id"]),
            ("", 0),
            ("", 0),
            one["data_center"],
            one["rack"],
            one["host"],
            tuple(one["tokens"]),
        )
        for number, one in enumerate(newest.manifest.facts.get("members", ()), 1)
    ]


def _progress() -> Progress:
    """On a terminal only: what isn't one gets the result, or one line of error."""
    shown = console(sys.stderr)
    return Progress(
        TextColumn("{task.description:>9}"),
        BarColumn(12),
        TaskProgressColumn(),
        DownloadColumn(binary_units=True),
        TextColumn("{task.fields[figures]}"),
        TimeRemainingColumn(elapsed_when_finished=True),
        console=shown,
        disable=not shown.is_terminal,
    )
