/* Trims the feed. Each server that meets a slot runs a trimmer, and a lock spares them each other's work. */

#include "trimmer.h"

#include "../base/activity.h"
#include "../base/servers.h"
#include "../base/workers.h"
#include "../format/rows.h"
#include "slots.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "postmaster/interrupt.h"
#include "storage/ipc.h"
#include "storage/latch.h"
#include "tcop/tcopprot.h"
#include "utils/guc.h"
#include "utils/wait_event.h"

/* Writers notice a dropped slot within the idle turns. */
enum { TURN_MS = 5000, IDLE_TURNS_MAX = 4, FULL_DISK_SECONDS = 60, FULL_DISK_SHARE = 10 };

static int timeout_s;

void trimmer_init(void) {
    DefineCustomIntVariable("ourodb.slot_timeout", "Invalidates a replication slot that lags by more than this time.",
                            "With 0, only a full disk does.", &timeout_s, 0, 0, PG_INT32_MAX, PGC_SIGHUP, GUC_UNIT_S,
                            NULL, NULL, NULL);
}

static bool fills_disk(const Slot *slot) {
    if (!gateway_cluster().has_full_disk) return false;
    int64 feed_bytes = gateway_size(CONNECTION_SIDE, (Bytes){feed_prefix(FEED_RECORD).data, SPACE_BYTES}, 1);
    return feed_bytes >
           gateway_size(CONNECTION_SIDE, (Bytes){space_of(slot->database, 0).data, sizeof(Oid)}, 1) / FULL_DISK_SHARE;
}

/* About the time of the first commit that the slot needs. A quiet database gives its readers nothing to confirm. */
static Moment oldest_needed(const Slot *slot, Moment now) {
    FeedPlace passed = {.after = time_before(slot->confirmed)};
    Span rest = span_under(feed_prefix_in(FEED_RECORD, slot->database));
    for (Pair first; (first = feed_first_in(&rest, 1)).key.data;) {
        FeedRecord record = feed_record_in(first);
        if (record.time > passed.after) now = Min(now, record.time);
        rest.first = feed_record_key(slot->database, record.seat + (record.time > passed.after), passed);
    }
    return now;
}

static int64 seconds_behind(const Slot *slot, Moment now) { return (now - oldest_needed(slot, now)) / USECS_PER_SEC; }

static bool is_too_far_behind(const Slot *slot, int64 behind_s) {
    return (timeout_s > 0 && behind_s >= timeout_s) || (behind_s >= FULL_DISK_SECONDS && fills_disk(slot));
}

/* No slot of the database needs the commits up to the result. One that the list lacks begins after `now`. */
static Moment passed_in(Oid database, List *slots, Moment now) {
    foreach_ptr(Slot, slot, slots) {
        if (slot->database == database && !slot->is_lost) now = Min(now, time_before(slot->confirmed));
    }
    return now;
}

/* Deletes a record's pieces one at a time, since each goes to the history. */
static void delete_pieces(const FeedRecord *record) {
    for (uint32 number = 0; number < record->head.piece_count; number++)
        gateway_commit(CONNECTION_SIDE, NULL, 0, &(Pair){.key = feed_piece_key(record, number)}, 1);
}

static void delete_passed(FeedKeyKind kind, Span span, Moment passed) {
    MemoryContext caller = CurrentMemoryContext;
    while (!span_is_empty(span)) {
        scratch_begin();
        Scanned page = gateway_scan_timed(&span, 1, false, FEED_PAGE_RECORDS);
        int count = 0;
        for (int i = 0; i < page.count; i++) {
            FeedRecord record = kind == FEED_RECORD ? feed_record_in(page.pairs[i]) : (FeedRecord){0};
            if (record.time > passed) continue;
            delete_pieces(&record);
            page.pairs[count++] = (Pair){.key = page.pairs[i].key};
        }
        if (count > 0) gateway_commit(CONNECTION_SIDE, NULL, 0, page.pairs, count);
        span.first = bytes_copy(caller, page.reached);
        scratch_end();
    }
}

static void delete_records(List *slots, Moment now) {
    Span rest = span_under(feed_prefix(FEED_RECORD));
    for (Pair first; (first = feed_first_in(&rest, 1)).key.data;) {
        FeedRecord record = feed_record_in(first);
        Moment passed = passed_in(record.database, slots, now);
        Bytes end = feed_record_key(record.database, record.seat, (FeedPlace){.after = passed});
        delete_passed(FEED_RECORD, (Span){first.key, end}, passed);
        rest.first = feed_record_key(record.database, record.seat + 1, (FeedPlace){0});
    }
}

/* Deletes the pieces that failed commits have left without a record. */
static void delete_orphans(List *slots, Moment now) {
    Span rest = span_under(feed_prefix(FEED_PIECE));
    for (Pair first; (first = feed_first_in(&rest, 1)).key.data;) {
        FeedRecord bound = {.database = feed_database_of(first.key)};
        Moment passed = passed_in(bound.database, slots, MOMENT_NEWEST);
        bound.head.pieces.after = passed == MOMENT_NEWEST ? now : passed - USECS_PER_DAY;
        delete_passed(FEED_PIECE, (Span){first.key, feed_piece_key(&bound, 0)}, now);
        rest.first = span_under(feed_prefix_in(FEED_PIECE, bound.database)).end;
    }
}

/* Trims the feed once, and returns whether any slot lives. Each server measures the lag, for its own node's metrics. */
static bool trim(void) {
    Pair turn = {.key = feed_prefix(FEED_TRIMMER)};
    bool has_turn = gateway_lock(CONNECTION_REPAIRS, &turn, 1, LockTupleExclusive, FLAG_NO_WAIT);
    Moment now = moment_durable();
    List *slots = slots_read();
    bool is_needed = false;
    int64 longest_s = 0;
    foreach_ptr(Slot, slot, slots) {
        if (slot->is_lost) continue;
        is_needed = true;
        int64 behind_s = seconds_behind(slot, now);
        longest_s = Max(longest_s, behind_s);
        if (has_turn && is_too_far_behind(slot, behind_s)) slot_lose(slot);
    }
    activity_note_slot_lag(longest_s);
    if (!has_turn) return true;
    delete_records(slots, now);
    delete_orphans(slots, now);
    return is_needed;
}

void ourodb_trimmer(Datum argument) {
    on_shmem_exit(slots_forget_trimmer, 0);
    pqsignal(SIGTERM, die);
    pqsignal(SIGHUP, SignalHandlerForConfigReload);
    BackgroundWorkerUnblockSignals();
    worker_connect(InvalidOid);
    for (int idle_turns = 0; idle_turns < IDLE_TURNS_MAX;) {
        WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, TURN_MS, PG_WAIT_EXTENSION);
        ResetLatch(MyLatch);
        CHECK_FOR_INTERRUPTS();
        worker_follow_settings();
        StartTransactionCommand();
        idle_turns = trim() ? 0 : idle_turns + 1;
        CommitTransactionCommand();
    }
}
