"""One mistake for each rule of a standby's replayer. If this fails, its tests would miss a standby with wrong rows."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from inspect import signature
from pathlib import Path
from typing import Any

import pytest
from msgspec import structs
from tests.backup import test_replayer as schedules
from tests.backup.replaying import Following
from tests.sim.planted.hunt import Mistake
from tests.sim.planted.open_cases import always, around, setting_first

from ourodb.backup.log import forks
from ourodb.backup.standby import interval, transaction
from ourodb.backup.standby.fates import Fates
from ourodb.backup.standby.interval import Interval
from ourodb.backup.standby.replayer import Replayer
from ourodb.replication.kv.gateway import gateway, session_writes
from ourodb.replication.kv.gateway.session_writes import SessionWrites
from ourodb.replication.kv.messages.protocol import ENTRIES, LOCK, MOVED
from ourodb.replication.kv.replica.timestamp_oracle import TimestampOracle

pytestmark = pytest.mark.slow


def ending_its_seat(right: Any, self: SessionWrites) -> None:
    self._may_commit = self._attempts is not None
    right(self)


def without_mode(right: Any, self: Replayer, position: Any, head: Any, level: int) -> Any:
    return right(self, position, structs.replace(head, mode_epoch=0), level)


CLEARED = partial(
    schedules.test_a_space_that_the_primary_has_cleared_is_cleared_here,
    arrived=[{schedules.STATE: schedules.BEGUN, schedules.key(1): b"row"}],
    together=[{schedules.STATE: MOVED}],
    stored=schedules.ABANDONED,
)
REUSED = partial(schedules.test_a_number_that_is_used_again_has_only_its_new_rows, prefix=schedules.DATABASE)
PAUSED = schedules.test_a_paused_replayer_commits_nothing_after_its_successor
SCHEDULES: dict[str, tuple[Mistake, Callable[..., None]]] = {
    "a mark makes its space live": (
        around(
            Fates,
            "_decide",
            lambda right, self, space, value, stored: right(self, space, value or None, stored),
        ),
        CLEARED,
    ),
    "the cleaner hears of no abandoned space": (always(session_writes, "note_ends"), CLEARED),
    "a number is used beside its old rows": (
        always(Fates, "_find_reused", {}),
        partial(REUSED, is_one_interval=True),
    ),
    "a number is used before it is cleared": (
        always(Fates, "_find_reused", {}),
        partial(REUSED, is_one_interval=False),
    ),
    "an overlap is replayed again": (
        setting_first(Interval, "add", _after_us=0),
        schedules.test_changes_up_to_the_position_are_dropped,
    ),
    "its own server gets no invalidation": (
        around(TimestampOracle, "_writer", lambda right, self, seat: seat),
        schedules.test_the_replayers_own_server_hears_what_it_writes,
    ),
    "an entry keeps its seat": (
        around(Fates, "_header", lambda right, self, at_us, piece: piece),
        schedules.test_an_entry_that_names_the_standbys_own_seat_is_adopted,
    ),
    "the primary trims the entries": (
        around(
            interval, "is_replayed", lambda right, key, value: key.startswith(ENTRIES) or right(key, value)
        ),
        schedules.test_an_entry_outlasts_the_primarys_deletion,
    ),
    "a build is an orphan": (
        lambda patch: patch.setattr(gateway, "BUILDING", b""),
        partial(schedules.test_a_build_survives_a_restart_but_not_a_promotion, is_promoted=False),
    ),
    "the position isn't checked": (always(Replayer, "_lock_position"), partial(PAUSED, paused_before=LOCK)),
    "a dying replayer ends its server": (
        around(SessionWrites, "close", ending_its_seat),
        schedules.test_a_replayer_that_dies_in_its_commit_spares_the_server,
    ),
    "flushed sequences stay unresolved": (
        always(transaction, "resolve_sequences"),
        schedules.test_a_promotion_finds_flushed_sequences_and_later_timestamps,
    ),
    "a time with one server goes unnoticed": (
        around(Replayer, "_after", without_mode),
        partial(
            schedules.test_replay_stops_right_before_a_segment_that_it_cant_take,
            fault={"mode_epoch": 5},
            error="with one server",
        ),
    ),
    "a new timeline goes unnoticed": (
        always(forks, "check_goes_on"),
        schedules.test_a_primary_that_was_restored_is_reported,
    ),
}


@pytest.mark.parametrize("name", SCHEDULES)
def test_schedules_find_mistakes(name: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    mistake, schedule = SCHEDULES[name]
    wanted = signature(schedule).parameters
    fixtures = {"monkeypatch": monkeypatch, "tmp_path": tmp_path}
    if "ring" in wanted:
        fixtures["ring"] = Following(monkeypatch, tmp_path)
    mistake(monkeypatch)
    with pytest.raises((AssertionError, pytest.fail.Exception)) as found:
        schedule(**{name: fixture for name, fixture in fixtures.items() if name in wanted})
    last = [entry for entry in found.traceback if "_pytest" not in str(entry.path)][-1]
    assert last.name.startswith("test_"), "a step on the way has failed, not a check"
