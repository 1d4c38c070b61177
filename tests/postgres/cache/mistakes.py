"""A mistake against each rule of the cache, and the schedule that shows it."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from tests.postgres.cache import schedules

CACHE, MAP, PAGES = "base/cache.c", "base/cache_map.c", "base/cache_pages.c"
MOMENTS = "base/moments.c"
READS, NEIGHBOURS = "transaction/cached_reads.c", "transaction/neighbours.c"
SKIPPED, ALWAYS, NEVER = "if (!PLANTED) @", "(PLANTED || @)", "(!PLANTED && @)"


class Mistake(NamedTuple):
    """As in differential/mistakes.py, but with a schedule in place of a seed."""

    name: str
    schedule: Callable[..., None]
    file: str
    right: str
    wrong: str


MISTAKES = (
    Mistake("flight_makes_no_holes", schedules.hit_during_a_flight, CACHE, "apply_commit(0);", SKIPPED),
    Mistake(
        "miss_ignores_pending_writes",
        schedules.fill_during_a_flight,
        CACHE,
        "!is_changing(pair.key, pair.key)",
        "((PLANTED && !own.pending) || @)",
    ),
    Mistake(
        "scanned_row_ignores_pending_writes",
        schedules.scan_during_a_flight,
        MAP,
        "!is_changing(ascending[i].key, ascending[i].key)",
        ALWAYS,
    ),
    Mistake(
        "absent_key_ignores_pending_writes",
        schedules.scan_during_a_flight,
        MAP,
        "is_changing(key, key)",
        NEVER,
    ),
    Mistake(
        "gap_ignores_pending_writes", schedules.scan_during_a_flight, MAP, "is_changing(key, next)", NEVER
    ),
    Mistake(
        "pending_writes_lack_keys",
        schedules.scan_during_a_flight,
        CACHE,
        "spans[count - 1].high = stem;",
        "if (!PLANTED || is_apart) @",
    ),
    Mistake(
        "wide_commit_keeps_the_lock", schedules.wide_commit, CACHE, "(i + 1) % BATCH_KEYS_MAX > 0", ALWAYS
    ),
    Mistake(
        "pending_writes_follow_their_holes",
        schedules.wide_commit,
        CACHE,
        "list_pending_writes(spans, count);",
        "if (PLANTED) apply_commit(0);\n@\nif (!PLANTED)",
    ),
    Mistake(
        "pending_writes_end_before_their_values",
        schedules.wide_commit,
        CACHE,
        "if (time > 0) apply_commit(time);",
        "if (PLANTED) own.pending->count = 0;\n@",
    ),
    Mistake(
        "full_pending_writes_drop_spans",
        schedules.commit_of_many_spaces,
        CACHE,
        "compare_stems(&last->high, &spans[i].high) < 0",
        NEVER,
    ),
    Mistake(
        "racing_miss_fills",
        schedules.racing_miss,
        MAP,
        "!entry->knows_key && entry->key_time <= moment",
        "(PLANTED ? !entry->knows_key : @)",
    ),
    Mistake(
        "old_snapshot_fills",
        schedules.old_snapshot_scans,
        MAP,
        "!entry->knows_gap && entry->gap_time <= moment",
        "(PLANTED ? !entry->knows_gap : @)",
    ),
    Mistake(
        "old_snapshot_hits",
        schedules.old_snapshot_meets_a_later_row,
        MAP,
        "if (!is_known(entry, is_gap, moment))",
        "if (PLANTED) moment = MOMENT_NEWEST;\n@",
    ),
    Mistake(
        "insert_leaves_gap_known",
        schedules.phantom,
        MAP,
        "*(is_gap ? &entry->knows_gap",
        "if (!PLANTED || !is_gap) @",
    ),
    Mistake("gap_covers_long_row", schedules.phantom, MAP, "at < count ? pairs[at].key", "!PLANTED && @"),
    Mistake(
        "abort_stores_values",
        schedules.abort,
        "base/gateway_writes.c",
        "cache_end_commit(",
        "@PLANTED ? gateway_last_heard() : ",
    ),
    Mistake("last_to_end_wins", schedules.commits_end_out_of_order, MAP, "*own >= time", NEVER),
    Mistake(
        "commit_ignores_pending_writes",
        schedules.commit_ends_during_the_next,
        CACHE,
        "other != own.pending",
        "!(PLANTED && own.pending) && @",
    ),
    Mistake(
        "successor_unlists_the_dead",
        schedules.death_during_a_flight,
        CACHE,
        "has_lost_commit = true",
        "@ && !PLANTED",
    ),
    Mistake(
        "fate_makes_no_hole",
        schedules.space_is_made_anew,
        CACHE,
        "map_forget_span(map, own.whole",
        "if (!PLANTED || time > 0) @",
    ),
    Mistake(
        "fate_leaves_no_time",
        schedules.space_is_made_anew,
        MAP,
        "entry->key_time = entry->gap_time = map->latest;",
        SKIPPED,
    ),
    Mistake(
        "pending_writes_lack_fate",
        schedules.space_is_made_anew,
        CACHE,
        "own.whole[i].end",
        "PLANTED ? own.whole[i].first : @",
    ),
    Mistake(
        "flushed_writes_stay_cached",
        schedules.flushed_writes,
        "base/gateway_writes.c",
        "has_flushed_writes |= count > 0;",
        SKIPPED,
    ),
    Mistake(
        "eviction_joins_gaps",
        schedules.eviction_from_a_known_span,
        PAGES,
        "before->knows_gap = false;",
        SKIPPED,
    ),
    Mistake(
        "eviction_loses_times", schedules.eviction_of_a_later_row, PAGES, "before->gap_time = Max", SKIPPED
    ),
    Mistake(
        "tidying_loses_times", schedules.old_snapshot_after_tidying, MAP, "before->gap_time = Max", SKIPPED
    ),
    Mistake(
        "run_takes_any_row",
        schedules.old_snapshot_passes_a_later_row,
        MAP,
        "!is_known(row, false, moment)",
        NEVER,
    ),
    Mistake(
        "run_fills_any_gap",
        schedules.old_snapshot_scans_from_a_known_row,
        MAP,
        "!takes_fill(pages_entry(&map->pages, first.place), true, moment)",
        NEVER,
    ),
    Mistake(
        "run_ignores_pending_writes",
        schedules.scan_from_a_known_row_during_a_flight,
        MAP,
        "!is_changing && i + 1",
        "(PLANTED || !is_changing) && i + 1",
    ),
    Mistake(
        "joining_loses_times",
        schedules.old_snapshot_after_many_deletions,
        MAP,
        "hole->gap_time = Max",
        SKIPPED,
    ),
    Mistake("run_passes_holes", schedules.phantom, MAP, "!is_known(next, true, moment)", NEVER),
    Mistake(
        "neighbours_ignore_pending_writes",
        schedules.neighbours_during_a_flight,
        CACHE,
        "is_changing);\n    closed",
        "PLANTED ? NULL : @",
    ),
    Mistake(
        "old_neighbours_fill",
        schedules.neighbours_of_an_old_snapshot,
        NEIGHBOURS,
        "cache_close_holes(",
        "@PLANTED ? gateway_last_heard() : ",
    ),
    Mistake(
        "busy_means_empty",
        schedules.neighbours_are_busy,
        "base/gateway_reads.c",
        "answer.status != ANSWER_OK",
        NEVER,
    ),
    Mistake(
        "neighbours_cover_their_span",
        schedules.neighbours_stop_early,
        NEIGHBOURS,
        "span.end = found.reached;",
        SKIPPED,
    ),
    Mistake("catalog_is_cached", schedules.other_writers, CACHE, "OidIsValid(space[1])", ALWAYS),
    Mistake("newest_is_cached", schedules.other_writers, READS, "moment != MOMENT_NEWEST", ALWAYS),
    Mistake(
        "hit_needs_no_gateway",
        schedules.seat_may_be_deposed,
        READS,
        "moment_resolve(moment);",
        "if (PLANTED) *moment = gateway_last_heard();\n@",
    ),
    Mistake(
        "commit_is_not_heard",
        schedules.commit_during_a_statement,
        MOMENTS,
        "needed_commit(moment))",
        "PLANTED ? 0 : @",
    ),
    Mistake(
        "confirmation_outlasts_statement",
        schedules.seat_may_be_deposed,
        MOMENTS,
        "confirmed.statement != GetCurrentStatementStartTimestamp()",
        NEVER,
    ),
    Mistake(
        "confirmation_never_ages",
        schedules.seat_may_be_deposed,
        MOMENTS,
        "< CONFIRMED_US",
        "@ * (PLANTED ? 1000 : 1)",
    ),
    Mistake(
        "moment_precedes_invalidations",
        schedules.commit_elsewhere,
        MOMENTS,
        "Moment time = word_in(take_cell(&answer), 0);",
        "if (PLANTED) pg_atomic_write_u64(last_heard, answer.moment);\n@",
    ),
    Mistake(
        "invalidation_leaves_no_time",
        schedules.racing_miss_of_a_commit_elsewhere,
        MOMENTS,
        "apply_piece(time, ",
        "apply_piece(PLANTED ? 0 : time, ",
    ),
    Mistake(
        "values_count_as_of_their_timestamp",
        schedules.late_values_from_elsewhere,
        MOMENTS,
        "word_in(value, 0)",
        "PLANTED ? time : @",
    ),
    Mistake(
        "invalidation_lacks_spans",
        schedules.wide_invalidation_from_elsewhere,
        CACHE,
        "if (invalidation[i].value.data)",
        "if (!PLANTED && invalidation[i].value.data)",
    ),
)
