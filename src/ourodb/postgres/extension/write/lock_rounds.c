/* Takes the row locks that a plan is about to ask for, many with each request.
 *
 * When PostgreSQL waits for a row, it holds the plan's earlier rows, and none of the later ones. If a batch held later
 * rows too, it could deadlock with a session that locks in the same order. So a request locks all its rows or none.
 * After a refusal, the next requests halve the results until the held row comes first. The executor waits for that row
 * alone, and the batches then go on.
 */

#include "lock_rounds.h"

#include "../scan/prefetch.h"
#include "../transaction/buffer.h"
#include "taken_rows.h"

#include "access/xact.h"
#include "utils/snapmgr.h"

/* A request has one mode, and only the last successful request can be given back. So a round has at most two. */
enum { ROUND_MODES_MAX = 2 };

/* Held rows often come together, and a refused request costs as much as it has rows. So after a held row, the rounds
 * begin small, and each is this many times as large as the last.
 */
enum { ROUND_GROWTH = 8 };

bool row_lock_is_missing(const RowLock *lock) {
    if (!lock->row.value.data || space_is_private(buffer_space(lock->row.key))) return false;
    BufferItem *item = buffer_find(lock->row.key);
    /* An own insert needs no lock, and the plan skips a version that the transaction has ended. */
    if (item && item->write && (!item->grant || !row_is_version(lock->row, item->write->value))) return false;
    return !item || !item->grant || item->grant->mode < lock->mode;
}

/* The locks of one key keep the plan's order. */
static int compare_locks(const ListCell *left, const ListCell *right) {
    const RowLock *first = lfirst(left);
    const RowLock *second = lfirst(right);
    int order = bytes_compare(first->row.key, second->row.key);
    return order != 0 ? order : (first > second) - (first < second);
}

/* Returns the missing ones among every `step`th lock, in the order of their keys. */
static List *missing_locks(RowLock *locks, int count, int step) {
    List *missing = NIL;
    for (int i = 0; i < count * step; i += step) {
        if (locks[i].verdict == ROW_IS_UNJUDGED && row_lock_is_missing(&locks[i]))
            missing = lappend(missing, &locks[i]);
    }
    list_sort(missing, compare_locks);
    return missing;
}

/* Returns the distinct keys of sorted locks, each with the version that its first lock has read. */
static Rows rows_of(List *locks) {
    Rows rows = {0};
    foreach_ptr(RowLock, lock, locks) {
        if (rows.count == 0 || !bytes_equal(rows.rows[rows.count - 1].key, lock->row.key)) rows_add(&rows, lock->row);
    }
    return rows;
}

static Row *row_of(Rows rows, const RowLock *lock) {
    return bsearch(&lock->row, rows.rows, rows.count, sizeof(Row), compare_first_keys);
}

/* A join may find a row twice. The first result changes it, and PostgreSQL ignores the new values of the second. */
static void follow_first_modes(List *locks) {
    const RowLock *last = NULL;
    foreach_ptr(RowLock, lock, locks) {
        if (last && bytes_equal(last->row.key, lock->row.key)) lock->mode = last->mode;
        last = lock;
    }
}

/* Returns how many of the first results can share a round, and lists their modes in the order of their first use. */
static int count_certain(ComingLocks coming, List **modes) {
    for (int i = 0; i < coming.count * coming.width; i++) {
        const RowLock *lock = &coming.locks[i];
        if (lock->is_uncertain) return i / coming.width;
        if (!lock->row.value.data || list_member_int(*modes, lock->mode)) continue;
        if (list_length(*modes) == ROUND_MODES_MAX) return i / coming.width;
        *modes = lappend_int(*modes, lock->mode);
    }
    return coming.count;
}

/* LockRows gives a result up at its first row that is gone, and leaves the result's later rows unlocked. */
static bool follows_lost_row(ComingLocks coming, const RowLock *lock) {
    const RowLock *first = lock - (lock - coming.locks) % coming.width;
    for (const RowLock *earlier = first; earlier < lock; earlier++) {
        if (earlier->verdict != ROW_IS_UNJUDGED) return true;
    }
    return false;
}

/* Notes which rows are gone, and gives back the locks of the last request that the executor won't take. */
static void judge_answer(ComingLocks coming, List *locks, Rows answer) {
    foreach_ptr(RowLock, lock, locks) {
        Bytes stored = row_of(answer, lock)->value;
        if (!row_lives_in(lock->row, stored)) lock->verdict = stored.data ? ROW_IS_REPLACED : ROW_IS_DELETED;
    }
    bool *is_needed = palloc0_array(bool, answer.count);
    foreach_ptr(RowLock, lock, locks) {
        Row *now = row_of(answer, lock);
        bool is_outdated = lock->is_for_this_version && !row_is_version(lock->row, now->value);
        is_needed[now - answer.rows] |=
            lock->verdict == ROW_IS_UNJUDGED && !is_outdated && !follows_lost_row(coming, lock);
    }
    Rows needless = {0};
    for (int i = 0; i < answer.count; i++) {
        if (!is_needed[i]) rows_add(&needless, answer.rows[i]);
    }
    transaction_give_back(needless.rows, needless.count);
}

static List *with_mode(List *locks, LockTupleMode mode) {
    List *chosen = NIL;
    foreach_ptr(RowLock, lock, locks) {
        if (lock->mode == mode) chosen = lappend(chosen, lock);
    }
    return chosen;
}

/* Locks the rows of all results, or none if one is held. */
static bool lock_all(ComingLocks coming, List *modes) {
    List *missing = missing_locks(coming.locks, coming.count * coming.width, 1);
    if (coming.is_changed) follow_first_modes(missing);
    Rows earlier = {0};
    foreach_int(mode, modes) {
        List *locks = with_mode(missing, mode);
        Rows rows = rows_of(locks);
        if (rows.count == 0) continue;
        if (!transaction_lock_stored(rows.rows, rows.count, mode, FLAG_NO_WAIT | FLAG_IF_PRESENT)) {
            transaction_give_back(earlier.rows, earlier.count);
            return false;
        }
        judge_answer(coming, locks, rows);
        earlier = rows;
    }
    return true;
}

static int lock_first_results(ComingLocks coming, Contention *contention) {
    List *modes = NIL;
    int certain_count = count_certain(coming, &modes);
    for (;;) {
        bool is_halving = contention->suspect_count > 0;
        coming.count = Min(certain_count, is_halving ? contention->suspect_count / 2 : contention->count_max);
        if (coming.count * coming.width < 2) return 1;
        if (lock_all(coming, modes)) return coming.count;
        contention->suspect_count = coming.count;
    }
}

int lock_round_until_held(ComingLocks coming, Contention *contention) {
    if (contention->count_max == 0) contention->count_max = BATCH_KEYS_MAX;
    scratch_begin();
    int count = lock_first_results(coming, contention);
    scratch_end();
    bool was_halving = contention->suspect_count > 0;
    contention->suspect_count = Max(0, contention->suspect_count - count);
    contention->count_max = Min(ROUND_GROWTH * (was_halving ? 1 : contention->count_max), BATCH_KEYS_MAX);
    return count;
}

/* At REPEATABLE READ, a row that has changed since the snapshot is an error, even if it is held or deleted now. Such a
 * row isn't skipped here, so that the executor meets it.
 */
static void keep_outdated(List *skipped) {
    Rows now = rows_of(skipped);
    transaction_get(view_of(SnapshotSelf), now.rows, now.count);
    foreach_ptr(RowLock, lock, skipped) {
        if (!row_is_version(lock->row, row_of(now, lock)->value)) lock->verdict = ROW_IS_REPLACED;
    }
}

/* Locks the free ones among the rows of one table of the plan. The answer doesn't tell held rows from deleted ones. */
static bool lock_free_rows(ComingLocks coming, int place) {
    List *locks = NIL;
    foreach_ptr(RowLock, lock, missing_locks(coming.locks + place, coming.count, coming.width)) {
        if (!follows_lost_row(coming, lock)) locks = lappend(locks, lock);
    }
    if (!locks) return true;
    LockTupleMode mode = ((RowLock *)linitial(locks))->mode;
    locks = with_mode(locks, mode);
    Rows rows = rows_of(locks);
    if (!transaction_lock_first_free(rows.rows, rows.count, mode, rows.count)) return false;
    judge_answer(coming, locks, rows);
    List *skipped = NIL;
    foreach_ptr(RowLock, lock, locks) {
        if (lock->verdict != ROW_IS_DELETED) continue;
        lock->verdict = ROW_IS_SKIPPED;
        skipped = lappend(skipped, lock);
    }
    if (skipped && IsolationUsesXactSnapshot()) keep_outdated(skipped);
    return true;
}

bool lock_round_skipping_held(ComingLocks coming) {
    for (int i = 0; i < coming.count * coming.width; i++) {
        if (coming.locks[i].is_uncertain) return false;
    }
    scratch_begin();
    bool is_done = true;
    for (int place = 0; place < coming.width && is_done; place++) is_done = lock_free_rows(coming, place);
    scratch_end();
    return is_done;
}
