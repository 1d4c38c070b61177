"""``ouro backup --continuous`` on a real node: through an outage of the target, and through a restore in place."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest
from tests.backup.commands import answer, home, ouro_here
from tests.postgres.rings import postgres_ring

from ourodb.backup.log import segments
from ourodb.backup.log.archiver import TimelineBroken
from ourodb.backup.log.timelines import timeline_of
from ourodb.backup.targets.target import Target
from ourodb.cli.backup.keys import generate, identities_of
from ourodb.cluster.gossip import features
from ourodb.cluster.metadata.snapshot import decode_view
from ourodb.postgres.change_source import ChangeSource
from ourodb.replication.kv.messages.change_pages import changes_in
from ourodb.testing.process import until

pytestmark = pytest.mark.slow


def newest_backup(target: Target) -> tuple[str, int]:
    """Its timeline and its moment."""
    backup = target.newest()
    return (timeline_of(decode_view(backup.cut.view)), backup.cut.moment_us) if backup else ("", 0)


def is_logged(target: Target, text: bytes) -> bool:
    """Whether a row with this text is in the log that continues the newest backup."""
    timeline, moment_us = newest_backup(target)
    chain = segments.chain(target, timeline, moment_us) if timeline else []
    pages = (page for one in chain for page in segments.pages_of(target, one))
    return any(text in (value or b"") for page in pages for _, _, value in changes_in(page))


def link(path: Path, to: Path | str) -> None:
    path.with_suffix(".new").symlink_to(to)
    path.with_suffix(".new").replace(path)


def test_the_log_outlasts_an_outage_and_begins_anew_after_a_restore(postgres_programs, tmp_path):
    key, folder, share = str(tmp_path / "key"), tmp_path / "target", tmp_path / "share"
    folder.mkdir()
    share.mkdir()
    link(folder / segments.LOG, share)
    public = generate(key)
    target = Target(str(folder), identities_of([key]))
    with postgres_ring("--durability=group") as ring:
        ring.psql("CREATE TABLE notes (body text)")
        schedule = ["backup", str(folder), *home(ring), "--continuous", "--encrypt-to", public]
        assert ouro_here(*schedule).returncode == 2
        assert answer(ouro_here(*schedule, "--every", "1h", "--json"))["schedule"]["is_continuous"]
        first = until(lambda: newest_backup(target)[0])
        ring.psql("INSERT INTO notes VALUES ('before the outage')")
        until(lambda: is_logged(target, b"before the outage"))

        socket, seat = ring.psql(
            "SELECT current_setting('ourodb.socket'), current_setting('ourodb.seat')"
        ).split("|")
        with closing(ChangeSource(Path(socket), int(seat))) as source:
            end = source.segment_end()
            assert (end.feature_level, end.seat, end.postgres_format > 1) == (
                features.NEWEST,
                int(seat),
                True,
            )
            with pytest.raises(TimelineBroken, match="no longer know"):
                next(source.changes(1, end.at_us))

        # The archiver would make a missing folder anew, so the log lies behind a link, which changes in one step.
        link(folder / segments.LOG, key)
        ring.psql("INSERT INTO notes VALUES ('during the outage')")
        until(lambda: "the change log can't be archived" in ring.nodes[0].log)
        link(folder / segments.LOG, share)
        until(lambda: is_logged(target, b"during the outage"))
        assert segments.timelines_in(target) == [first]

        answer(ouro_here("restore", str(folder), *home(ring), "--replace", "--identity", key, "--json"))
        ring.wait_for_postgres()
        until(lambda: newest_backup(target)[0] not in ("", first))
        ring.psql("INSERT INTO notes VALUES ('after the restore')")
        until(lambda: is_logged(target, b"after the restore"))
        assert ring.psql("SELECT count(*) FROM notes") == "3"
        assert "timeline has ended" in ring.nodes[0].log
