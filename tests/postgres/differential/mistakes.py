"""Mistakes for a copy of the extension's sources, one of each kind that the scripts are made to find.

One copy has them all, so that one build and one node serve. A session makes the mistake that its setting names.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from psycopg2.extensions import make_dsn

from ourodb.postgres.library import SOURCES

SETTING = "planted.mistake"
HEAD = f"""#include "postgres.h"
#include "utils/guc.h"
#define IS_PLANTED(name) (strcmp(GetConfigOption("{SETTING}", true, false) ?: "", name) == 0)
"""


@dataclass(frozen=True)
class Mistake:
    """Replaces each ``right`` in a file. In ``wrong``, ``@`` is that text, and ``PLANTED`` the setting's choice."""

    name: str
    seed: int | None
    file: str
    right: str
    wrong: str

    def url(self, url: str) -> str:
        return make_dsn(url, options=f"-c {SETTING}={self.name}")


MISTAKES = (
    Mistake(
        "nested_statement_precedes_claims",
        185,
        "hooks/executor_hooks.c",
        "\n    claims_settle_all();",
        "\nif (!PLANTED) @",
    ),
    Mistake(
        "later_error_hides_duplicate",
        2248,
        "write/unique_checks.c",
        "!error_is_about_a_row(geterrcode())",
        "(PLANTED || @)",
    ),
    Mistake(
        "caught_error_frees_repairs",
        1,
        "transaction/transaction.c",
        "buffer_roll_back(first);",
        "@ if (PLANTED) gateway_unlock(CONNECTION_REPAIRS, InvalidSubTransactionId);",
    ),
    Mistake(
        "full_batch_loses_a_repair",
        1,
        "write/index_validation.c",
        "if (repairs->entry_count == REPAIR_ENTRIES_MAX)",
        "@ repairs->entry_count -= PLANTED; @",
    ),
    Mistake(
        "row_in_file_gets_two_ctids", 10, "transaction/ctids.c", "keeping != KEEP_ROW", "(!PLANTED && @)"
    ),
    Mistake("current_of_stays_at_old_key", 12, "write/row_movement.c", "!write->moved_to", "(PLANTED || @)"),
    Mistake(
        "cursor_sees_later_writes",
        46,
        "transaction/buffer.c",
        "write->seen_from > command",
        "@ && !(PLANTED && write->older)",
    ),
    Mistake("rule_reads_outdated_entry", 817, "scan/cursor.c", "row->has_own_entries", "!PLANTED && @"),
    Mistake(
        "waiter_takes_delete_for_move",
        15,
        "write/row_movement.c",
        "corrections[0].value.data",
        "!PLANTED && @",
    ),
    Mistake(
        "waiter_overwrites_newer_row",
        111,
        "write/modify.c",
        "row_is_version(row, now.value)",
        "(PLANTED || @)",
    ),
    Mistake("view_locks_unchanged_rows", 329, "access/scan_plan.c", "!is_view", "(PLANTED || @)"),
    Mistake("upsert_reports_an_insert", 8, "write/modify.c", "ctid_was_locked(old)", "!PLANTED && @"),
    Mistake(
        "savepoint_keeps_a_write",
        0,
        "transaction/buffer.c",
        "set_write(space, undo->item, undo->write);",
        "if (!PLANTED || !undo->write) @",
    ),
    Mistake(
        "full_page_ends_scan",
        2,
        "transaction/transaction.c",
        "if (page.count < room)",
        "if (PLANTED || page.count < room)",
    ),
    Mistake(
        "large_copy_loses_an_index",
        6,
        "write/copying.c",
        "move_to_new_space(index);",
        "if (PLANTED) build_new_space(index); else @",
    ),
    Mistake("flush_loses_a_write", 1, "transaction/flushes.c", "gateway_flush(writes, count", "@ - PLANTED"),
)

WARM_REVOKE = Mistake(
    "rights_precede_moment",
    None,
    "transaction/catalog_version.c",
    "*moment = limit;",
    "if (!PLANTED) @",
)
"""No script has the wait between a plan's check of its rights and its moment, so this needs a schedule."""

DEADLOCK_TIMEOUTS_MS = {"release_takes_no_moment": 1001, "snapshots_take_no_moment": 1002}
OF_SERVERS = {
    name: Mistake(name, None, file, right, wrong)
    for name, file, right, wrong in (
        ("moment_precedes_entry", "base/servers.c", "!is_follower", "!PLANTED && @"),
        ("commit_precedes_entry", "base/servers.c", "servers_adopted() >= entry", "PLANTED || @"),
        ("ddl_has_no_barrier", "transaction/transaction.c", "ddl_barrier_raise()", "!PLANTED && @"),
        (
            "broadcast_takes_no_moment",
            "transaction/lock_broadcasts.c",
            "moment_refresh();",
            "if (!PLANTED) @",
        ),
        ("release_precedes_entry", "servers/lock_proxy.c", "servers_await_entry(", "if (!PLANTED) @"),
        (
            "stale_misses_commit",
            "base/moments.c",
            "moments_catch_up(servers_last_commit());",
            "if (!PLANTED) @",
        ),
        (
            "stale_moment_precedes_catalog",
            "base/moments.c",
            "timestamp_requests_share_since(since_ns",
            "static Moment first; if (PLANTED) { *moment = first = first ?: gateway_last_heard(); return; } @",
        ),
        ("stale_after_learning", "base/moments.c", "has_just_learned = true", "has_just_learned = !PLANTED"),
        (
            # The notifier has no session's setting, so the channel chooses.
            "notifier_takes_no_moment",
            "servers/notifications.c",
            "moment_refresh();",
            'if (strcmp(reply->cells[1].data, "notifier_takes_no_moment") != 0) @',
        ),
        (
            # Nor has a lock proxy. So its origin's deadlock_timeout chooses among the next two.
            "timeout_chooses",
            "servers/lock_proxy.c",
            'SetConfigOption("deadlock_timeout"',
            "".join(
                f'if (timeout_ms == {ms}) SetConfigOption("{SETTING}", "{name}", PGC_SUSET, PGC_S_SESSION); '
                for name, ms in DEADLOCK_TIMEOUTS_MS.items()
            )
            + "@",
        ),
        ("release_takes_no_moment", "servers/lock_proxy.c", "release_from(int first) {", "@ if (!PLANTED)"),
        (
            "snapshots_take_no_moment",
            "servers/lock_proxy.c",
            "await_snapshots(Oid database, bool no_wait) {",
            "@ if (!PLANTED)",
        ),
        (
            "header_of_the_next",
            "transaction/transaction.c",
            '"../base/cache.h"',
            '@\n#include "../base/activity.h"',
        ),
        (
            "hit_is_no_read",
            "transaction/transaction.c",
            "is_serializable(asked[i].key); i++",
            "!(PLANTED && cache_counts.misses == 0) && @",
        ),
    )
}
"""servers/test_planted.py has their schedules."""


def plant(folder: Path, mistakes: Iterable[Any] = (*MISTAKES, WARM_REVOKE, *OF_SERVERS.values())) -> Path:
    """Copy the sources there, with all mistakes."""
    shutil.copytree(SOURCES, folder, dirs_exist_ok=True)
    for mistake in mistakes:
        path = folder / mistake.file
        text = path.read_text().removeprefix(HEAD)
        assert mistake.right in text, f"{mistake.file} has changed, and {mistake.name} needs another place"
        wrong = mistake.wrong.replace("PLANTED", f'IS_PLANTED("{mistake.name}")').replace("@", mistake.right)
        path.write_text(HEAD + text.replace(mistake.right, wrong))
    return folder
