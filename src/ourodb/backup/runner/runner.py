"""Takes one backup of a cluster, and then prunes the target.

A run begins in the metadata log, has the cluster take a cut, uploads its copies, writes the manifest, and ends in the
log. The end makes the nodes give their copies back, so the runner reports a failure and Ctrl-C there, too.

If a node fails meanwhile, the runner takes a new cut, without that node if it can. What has arrived in the target isn't
uploaded again (``backup.targets.upload``). A run belongs to the node that began it, so with another coordinator the
runner begins a new one.
"""

from __future__ import annotations

import secrets
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final
from uuid import UUID

import msgspec

from ourodb import __version__
from ourodb.backup.manifest import Backup, Cut
from ourodb.backup.runner.cluster import Cluster
from ourodb.backup.runner.heartbeat import kept_alive
from ourodb.backup.runner.upload_job import Progress
from ourodb.backup.runner.uploads import Copies, CopyLost
from ourodb.backup.targets import ownership, publication
from ourodb.backup.targets.publication import Displaced, Incomplete
from ourodb.backup.targets.retention import Pruned, prune
from ourodb.backup.targets.target import Target
from ourodb.base.limits.backup import BACKUP_CUTS_MAX
from ourodb.client.admin import AdminError, NoAnswerError
from ourodb.cluster.metadata.snapshot import decode_view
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
    pruned: Pruned | None = None
    warnings: list[str] = field(default_factory=list)


def now_us() -> int:
    return time.time_ns() // 1000


def run_backup(
    addresses: Sequence[str],
    target: str,
    *,
    run: int | None = None,
    keep_s: int = 0,
    without: Sequence[str] = (),
    rate: int = 0,
    on_progress: Callable[[Progress], None] = lambda progress: None,
    takes_over: bool = False,
) -> Outcome:
    """Take a backup, with the credentials of this command.

    Args:
        addresses: admin ports of the cluster.
        run: the run that the schedule has begun; None: begin one, which ends any other.
        keep_s: as for ``prune``.
        without: keyspaces to leave out.
        rate: bytes a second for each node; 0: any number.
        takes_over: the target may be that of another copy of this cluster.
    Raises:
        OuroError, AdminError: there is no new backup.
    """
    place = Target(target)
    runner = _Runner(Cluster(addresses), place, run, without, rate, on_progress)
    if takes_over:
        runner.claim(takes_over=True)
    try:
        outcome = Outcome(runner.back_up(), warnings=runner.warnings)
    except (OuroError, AdminError):
        # The target may be full, and then only a prune lets a later run succeed.
        with suppress(StoreError, AdminError):
            if runner.has_named_run:
                runner.claim()
                prune(place, keep_s, now_us, being_restored(runner.cluster))
        raise
    try:
        runner.claim()
        outcome.pruned = prune(place, keep_s, now_us, being_restored(runner.cluster))
    except (StoreError, AdminError) as error:
        outcome.warnings.append(f"the target wasn't pruned: {error}")
    return outcome


def being_restored(cluster: Cluster) -> set[str]:
    """The names of the backups that a restore into this cluster reads. Raises AdminError."""
    restore = cluster.ask("/restore/state", {}).get("restore")
    return {one["backup"] for one in restore["keyspaces"]} if restore else set()


class _Runner:
    def __init__(
        self,
        cluster: Cluster,
        target: Target,
        run: int | None,
        without: Sequence[str],
        rate: int,
        on_progress: Callable[[Progress], None],
    ) -> None:
        self.cluster = cluster
        self.warnings: list[str] = []
        self._target = target
        self._run = run or 0
        self._is_scheduled = run is not None
        self._without = list(without)
        self._rate = rate
        self._on_progress = on_progress
        self._began_at = cluster.address if run else ""
        self._attempts = 0
        self._names: list[str] = []
        """Of this runner's attempts in the target."""
        self._failed: list[int] = []
        """Nodes whose copies were lost."""

    @property
    def has_named_run(self) -> bool:
        """Whether it got as far as the target."""
        return bool(self._names)

    def claim(self, *, takes_over: bool = False) -> None:
        """Note in the target that it is this cluster's. Raises TargetError if it is another's, and AdminError."""
        publication.check_owner(self._target, UUID(self.cluster.id))
        owner, lineage = ownership.owner_of(self._target), self.cluster.lineage()
        if lineage is not None and lineage != owner:
            if not takes_over:
                ownership.check_continues(self._target, owner, lineage)
            ownership.note_owner(self._target, lineage)

    def back_up(self) -> Backup:
        try:
            with kept_alive(self.cluster, lambda: self._run):
                backup = self._try_cuts()
        except BaseException as error:
            reason = (
                "it was interrupted" if isinstance(error, KeyboardInterrupt) else str(error) or repr(error)
            )
            if self._run:
                with suppress(AdminError):
                    self.cluster.ask("/backup/end", {"run": self._run, "error": reason}, FAREWELL_SECONDS_MAX)
            raise
        end = {"run": self._run, "name": backup.name, "moment_us": backup.cut.moment_us, "bytes": backup.size}
        try:
            self.cluster.ask("/backup/end", end)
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
        before = self.cluster.address
        self.cluster.turn()
        is_lost = isinstance(error, NoAnswerError) or self.cluster.address != before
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
        self._on_progress(Progress(CUTTING))
        self._attempts += 1
        # A mistake in the target's address must not end the run of another command.
        self.claim()
        if self._began_at != self.cluster.address:
            publication.check_writable(self._target, secrets.token_hex(4))
            self._run = self.cluster.ask("/backup/begin", {"target": self._target.address})["run"]
            self._began_at = self.cluster.address
        name = publication.begin(self._target, secrets.token_hex(4))
        self._names.append(name)
        try:
            cut = self._cut()
            publication.check_owner(self._target, cut.cluster_id)
            schema = decode_view(cut.view).schema
            self._check_without(schema)
            copies = Copies(self.cluster, self._run, cut, self._target, name, self._rate)
            cut = copies.upload(self._on_progress)
            self._on_progress(Progress(FINISHING))
            backup = Backup(name, __version__, now_us(), cut, self._added(cut))
            self.claim()
            publication.publish(self._target, backup, schema_text(schema), self._is_current)
        except BaseException:
            with suppress(OuroError):
                publication.abandon(self._target, name)
            raise
        return backup

    def _cut(self) -> Cut:
        asked: dict[str, Any] = {"run": self._run, "without": self._without, "avoid": self._failed}
        if (last := self._target.newest()) is not None:
            asked |= {"preferred": [copy.node for copy in last.cut.copies], "since_us": last.cut.moment_us}
        cut = msgspec.convert(self.cluster.ask("/backup/cut", asked, CUT_SECONDS_MAX), Cut)
        self.cluster.learn(cut.admins)
        return cut

    def _check_without(self, schema: Schema) -> None:
        """Refuse a misspelled keyspace. A schedule goes on when one that it leaves out is dropped."""
        unknown = [name for name in self._without if name not in schema.keyspaces]
        if unknown and not self._is_scheduled:
            names = ", ".join(sorted(name for name in schema.keyspaces if not is_system_keyspace(name)))
            raise InvalidRequest(
                f"--without: there is no keyspace {unknown[0]}; the cluster has {names or 'none'}"
            )

    def _is_current(self) -> bool:
        return bool(self.cluster.ask("/backup/current", {"run": self._run})["is_current"])

    def _added(self, cut: Cut) -> int:
        sizes = {file.object: file.size for copy in cut.copies for file in copy.files if file.object}
        return sum(size for path, size in sizes.items() if path.split("/")[1] in self._names)
