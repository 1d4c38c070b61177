"""Takes one backup of a cluster, and then prunes the target.

A run begins in the metadata log, has the cluster take a cut, uploads its copies, writes the manifest, and ends in the
log. The end makes the nodes give their copies back, so the runner reports a failure and Ctrl-C there, too.

If a node fails meanwhile, the runner takes a new cut, without that node if it can. What has arrived in the target isn't
uploaded again (``backup.targets.upload``). A run belongs to the node that began it, so with another coordinator the
runner begins a new one.
"""

from __future__ import annotations

import secrets
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final
from uuid import UUID

import msgspec

from ourodb import __version__
from ourodb.backup.clients import last_restored, lineage_of
from ourodb.backup.manifest import Backup, Cut
from ourodb.backup.runner.upload_job import Progress
from ourodb.backup.runner.uploads import CopyLost, Uploads
from ourodb.backup.targets import ownership, publication
from ourodb.backup.targets.publication import Displaced, Incomplete
from ourodb.backup.targets.retention import Pruned, prune
from ourodb.backup.targets.target import NOT_MOUNTED, Target, TargetError
from ourodb.base.limits.backup import BACKUP_CUTS_MAX, BACKUP_HEARTBEAT_SECONDS
from ourodb.client.admin import AdminClient, AdminError, NoAnswerError
from ourodb.cluster.metadata.snapshot import decode_view
from ourodb.cluster.metadata.standby_rules import PRIMARYS_TARGET
from ourodb.cql.schema.describe import schema_text
from ourodb.cql.schema.model import Schema
from ourodb.cql.schema.names import is_system_keyspace
from ourodb.errors import InvalidRequest, OuroError, StoreError

CUTTING: Final = "cutting"
FINISHING: Final = "finishing"
CUT_SECONDS_MAX: Final = 900.0
"""The coordinator gives up long before; this ends the wait for one that hangs."""
RETAKE_PAUSE_SECONDS: Final = 1.0
FAREWELL_SECONDS_MAX: Final = 5.0


@dataclass(slots=True)
class Outcome:
    """A backup that is complete.

    Attributes:
        pruned: None if the prune failed; a warning then says why.
    """

    backup: Backup
    pruned: Pruned | None
    warnings: list[str]


def now_us() -> int:
    return time.time_ns() // 1000


def cluster_clock(client: AdminClient) -> Callable[[], int]:
    """Return a clock that goes on from the cluster's time, since this machine's may have stepped.

    It is this machine's clock if the node doesn't answer.
    """
    try:
        time_us = int(client.ask("/clock")["time_us"])
    except AdminError:
        return now_us
    asked_ns = time.monotonic_ns()
    return lambda: time_us + (time.monotonic_ns() - asked_ns) // 1000


def being_restored(client: AdminClient) -> set[str]:
    """The names of the backups that a restore into this cluster reads. Raises AdminError."""
    restore = client.call("/restore/state", {}).get("restore")
    return {one["backup"] for one in restore["keyspaces"]} if restore else set()


@dataclass
class Runner:
    """Takes one backup.

    Attributes:
        client: its current node coordinates the run, and passes requests on to the others.
        keep_s: as for ``prune``.
        without: keyspaces to leave out.
        rate: bytes a second for each node; 0: any number.
        run: the run that the schedule has begun; 0: begin one, which ends any other.
        recipients: the public keys to encrypt to, if any.
        continues: the schedule has succeeded before, so the target must have backups.
    """

    client: AdminClient
    target: Target
    keep_s: int = 0
    without: Sequence[str] = ()
    rate: int = 0
    on_progress: Callable[[Progress], None] = lambda progress: None
    run: int = 0
    recipients: Sequence[str] = ()
    continues: bool = False

    def __post_init__(self) -> None:
        self.warnings: list[str] = []
        self._is_scheduled = bool(self.run)
        self._began_at = self.client.address if self.run else ""
        self._attempts = 0
        self._names: list[str] = []
        """Of this runner's attempts in the target."""
        self._failed: list[int] = []
        """Nodes whose copies were lost."""

    def take(self) -> Outcome:
        """Take the backup, and prune. Raises OuroError or AdminError if there is no new backup."""
        try:
            backup = self._back_up()
        except OuroError, AdminError:
            # The target may be full, and then only a prune lets a later run succeed.
            if self._names:
                self._prune()
            raise
        return Outcome(backup, self._prune(), self.warnings)

    def claim(self, *, takes_over: bool = False) -> None:
        """Note in the target that it is this cluster's. Raises TargetError if it is another's, and AdminError."""
        cluster_id = UUID(self.client.cluster_id)
        if takes_over:
            self._check_is_no_standby()
            publication.check_may_take_over(self.target, cluster_id, last_restored(self.client))
        else:
            publication.check_owner(self.target, cluster_id)
        publication.check_kind(self.target, encrypts=bool(self.recipients))
        if takes_over:
            publication.take_over(self.target, cluster_id)
        owner, lineage = ownership.owner_of(self.target), lineage_of(self.client)
        if lineage != owner:
            if not takes_over:
                ownership.check_continues(self.target, owner, lineage)
            ownership.note_owner(self.target, lineage)

    def _check_is_no_standby(self) -> None:
        """The cluster would refuse the backup, but only after the take-over has stopped its primary's change log."""
        standby, address = self.client.call("/status").get("standby"), self.target.address
        if standby is not None and standby["target"] in (address, f"file://{address}"):
            raise AdminError(PRIMARYS_TARGET.format(address))

    def _prune(self) -> Pruned | None:
        try:
            self.claim()
            return prune(self.target, self.keep_s, cluster_clock(self.client), being_restored(self.client))
        except (StoreError, AdminError) as error:
            self.warnings.append(f"the target wasn't pruned: {error}")
            return None

    def _send_heartbeats(self, is_over: threading.Event) -> None:
        """Tell the coordinator that this process is alive (``backup.taking.schedule``); runs on a thread."""
        while not is_over.wait(BACKUP_HEARTBEAT_SECONDS):
            # The runner finds out by itself that the node is gone.
            with suppress(AdminError):
                self.client.call("/backup/alive", {"run": self.run}, BACKUP_HEARTBEAT_SECONDS)

    def _back_up(self) -> Backup:
        is_over = threading.Event()
        threading.Thread(target=self._send_heartbeats, args=(is_over,), name="heartbeat", daemon=True).start()
        try:
            backup = self._try_cuts()
        except BaseException as error:
            reason = (
                "it was interrupted" if isinstance(error, KeyboardInterrupt) else str(error) or repr(error)
            )
            if self.run:
                with suppress(AdminError):
                    self.client.call("/backup/end", {"run": self.run, "error": reason}, FAREWELL_SECONDS_MAX)
            raise
        finally:
            is_over.set()
        end = {"run": self.run, "name": backup.name, "moment_us": backup.cut.moment_us, "bytes": backup.size}
        try:
            self.client.call("/backup/end", end)
        except AdminError as error:
            self.warnings.append(f"the backup is whole, but the cluster may not have noted it: {error}")
        return backup

    def _try_cuts(self) -> Backup:
        while True:
            try:
                return self._attempt()
            except (CopyLost, Incomplete, Displaced, AdminError) as error:
                self._recover(error)

    def _recover(self, error: Exception) -> None:
        """Get ready for another attempt, or raise."""
        before = self.client.address
        self.client.connect()
        is_lost = isinstance(error, NoAnswerError) or self.client.address != before
        if is_lost and self._is_scheduled:
            # Only the schedule begins its runs.
            raise error
        if is_lost:
            self._began_at = ""
        elif isinstance(error, CopyLost | Incomplete) and not self._is_current():
            raise Displaced from error
        # After a node's failure the cluster refuses until it has new leaders.
        is_passing = self._attempts > 1 if isinstance(error, AdminError) else not isinstance(error, Displaced)
        if not (is_lost or is_passing) or self._attempts >= BACKUP_CUTS_MAX:
            raise error
        if isinstance(error, CopyLost):
            self._failed.append(error.node)
        self.warnings.append(f"the backup took a new cut, because of this: {error}")
        time.sleep(RETAKE_PAUSE_SECONDS * self._attempts)

    def _attempt(self) -> Backup:
        self.on_progress(Progress(CUTTING))
        self._attempts += 1
        if self._attempts == 1:
            self._check_has_last()
        # A mistake in the target's address must not end the run of another command.
        self.claim()
        if self.recipients:
            publication.note_encrypted(self.target)
        if self._began_at != self.client.address:
            publication.check_writable(self.target, secrets.token_hex(4))
            self.run = self.client.call("/backup/begin", {"target": self.target.address})["run"]
            self._began_at = self.client.address
        name = publication.begin(self.target, secrets.token_hex(4))
        self._names.append(name)
        try:
            cut = self._cut()
            publication.check_owner(self.target, cut.cluster_id)
            publication.check_kind(self.target, encrypts=bool(self.recipients))
            schema = decode_view(cut.view).schema
            self._check_without(schema)
            uploads = Uploads(self.client, self.run, cut, self.target, name, self.rate, self.recipients)
            cut = uploads.run(self.on_progress)
            self.on_progress(Progress(FINISHING))
            backup = Backup(name, __version__, cluster_clock(self.client)(), cut, self._added(cut))
            self.claim()
            return publication.publish(
                self.target, backup, schema_text(schema), self._is_current, self.recipients
            )
        except BaseException:
            with suppress(OuroError):
                publication.abandon(self.target, name)
            raise

    def _check_has_last(self) -> None:
        """Notice a target that lacks the cluster's last backup to it, before anything is written there.

        The mount point of a share that isn't mounted looks like a new target. A schedule would fill the machine's own
        disk there, and nobody would know. So its run fails. So does an operator's run to the schedule's target, whose
        backup would pass for the last one from then on. Scripts may empty any other target, and only get a warning.
        """
        address, names = self.target.address, self.target.names()
        backups = self.client.call("/status").get("backups", {})
        last, schedule = backups.get("last"), backups.get("schedule")

        def is_here(report: dict[str, Any] | None) -> bool:
            return report is not None and report["target"].removeprefix("file://") == address.removeprefix(
                "file://"
            )

        if is_here(last) and last["name"] not in names:
            lack = f"{address} lacks the last backup, {last['name']}"
        elif self.continues and not names:
            lack = f"{address} lacks all earlier backups"
        else:
            return
        if self.continues or (is_here(schedule) and not self._is_scheduled):
            raise TargetError(
                f"{lack}. {NOT_MOUNTED}. If the backups were deleted on purpose, set the schedule again"
            )
        self.warnings.append(f"{lack}; if it is a share, check that it is mounted")

    def _cut(self) -> Cut:
        asked: dict[str, Any] = {"run": self.run, "without": self.without, "avoid": self._failed}
        if (last := self.target.newest()) is not None:
            asked |= {"preferred": [copy.node for copy in last.cut.copies], "since_us": last.cut.moment_us}
        cut = msgspec.convert(self.client.call("/backup/cut", asked, CUT_SECONDS_MAX), Cut)
        self.client.learn(cut.admins)
        return cut

    def _check_without(self, schema: Schema) -> None:
        """Refuse a misspelled keyspace. A schedule goes on when one that it leaves out is dropped."""
        unknown = [name for name in self.without if name not in schema.keyspaces]
        if unknown and not self._is_scheduled:
            names = ", ".join(sorted(name for name in schema.keyspaces if not is_system_keyspace(name)))
            raise InvalidRequest(
                f"--without: there is no keyspace {unknown[0]}; the cluster has {names or 'none'}"
            )

    def _is_current(self) -> bool:
        return bool(self.client.call("/backup/current", {"run": self.run})["is_current"])

    def _added(self, cut: Cut) -> int:
        sizes = {file.object: file.size for copy in cut.copies for file in copy.files if file.object}
        return sum(size for path, size in sizes.items() if path.split("/")[1] in self._names)
