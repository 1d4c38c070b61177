"""What a node without the archiver says of the change log. If this fails, a log that has stopped looks green."""

from __future__ import annotations

import pytest
from tests.backup.test_timelines import TARGET, Logged

from ourodb.base import limits
from ourodb.cluster.metadata.commands import ScheduleBackups
from ourodb.server.admin.backups import backups_report, schedule_command
from ourodb.server.admin.change_log import warnings_of_log, with_log

pytestmark = pytest.mark.slow


def test_only_a_young_log_with_a_backup_needs_no_attention() -> None:
    ring = Logged()
    node, writer = ring.node(2), ring.id(0)

    def warns(text: str) -> str:
        """Wait for a warning, and return the remedy."""
        ring.until(lambda: any(text in one for one in warnings_of_log(node)[0]))
        return warnings_of_log(node)[1]

    def archive() -> str:
        """Let the log catch up, and return its sentence."""
        ring.archivers[-1].progress = {"archived_us": ring.now_us()}
        ring.until(lambda: ring.state().archived_us and warnings_of_log(node) == ([], ""))
        return str(with_log(node, backups_report(node))["texts"][-1])

    assert archive().endswith(f"s old, and node {writer} writes it")
    assert schedule_command(node.view.backups.schedule).endswith("--every 1h --continuous")
    ring.archivers[-1].progress["error"] = "the bucket is gone"
    assert "once that is mended" in warns(f"node {writer} reports: the bucket is gone")
    archive()
    ring.run_for(limits.LOG_OVERDUE_SECONDS)
    assert "a large transaction" in warns(f"node {writer} hasn't finished its next segment")
    assert with_log(node, backups_report(node))["log"]["is_stopped"]

    ring.archivers[-1].state = "done"
    ring.archivers[-1].progress = {"archived_us": ring.now_us(), "ended": "the history is gone"}
    warns("has a gap")
    ring.until(lambda: len(ring.runners) == 2 and node.view.backups.run is not None)
    assert warns("can't be restored yet") == "Wait for the backup that is under way."
    ring.finish_backup(2)
    assert archive().endswith("ago, because the history is gone")

    ring.submit(ScheduleBackups(TARGET, 3_600, at_us=ring.now_us()))
    ring.until(lambda: with_log(node, backups_report(node))["log"] is None)
    assert warnings_of_log(node) == ([], "")


def test_a_log_grows_old_when_its_node_is_down() -> None:
    ring = Logged()
    ring.kill(0)
    ring.run_for(limits.LOG_OVERDUE_SECONDS + 1)
    (text,), remedy = warnings_of_log(ring.node(2))
    assert text.startswith("the change log has stopped")
    assert remedy.startswith("The log goes on when")
