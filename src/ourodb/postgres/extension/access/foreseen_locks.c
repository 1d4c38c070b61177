/* Lists a plan's row locks by a dry run, and takes them in rounds.
 *
 * The dry run assumes that each row can be locked in the version that it has read. So once the transaction holds the
 * first rows of the list in these versions, the real run is sure to ask for the next, wherever it is at present. A row
 * that turns out changed or deleted may give the plan another course. The rest of the list is then void, and a new dry
 * run starts from the beginning, or from a change's present row, with what is now known of that row.
 *
 * A dry run repeats the plan's work, which could cost far more than the requests that it saves. So each plan has an
 * account: its requests for locks pay in, and its dry runs pay out.
 */

#include "foreseen_locks.h"

#include <time.h>

#include "../transaction/buffer.h"
#include "../write/lock_rounds.h"
#include "../write/taken_rows.h"
#include "../write/unique_checks.h"
#include "dry_runs.h"

#include "lib/bloomfilter.h"
#include "port/pg_bitutils.h"
#include "utils/hsearch.h"

enum {
    /* A plan gets a dry run after so many requests, if they have served fewer than so many rows each. */
    REQUESTS_MIN = BOUND(8, 2),
    REQUEST_ROWS_MIN = 250,
    /* What a saved request is worth in processor time, and what a plan may spend before it has saved any. */
    REQUEST_US = 500,
    FIRST_CREDIT_US = 100 * 1000,
    /* A longer list is cut off, and the next dry run lists the rest. A file could fail the statement by temp_file_limit. */
    LIST_BYTES_MAX = BOUND(16 << 20, 400),
    /* A round has a request for each of two modes. */
    ROUND_LOCKS_MAX = 2 * BATCH_KEYS_MAX,
    /* The smallest filter that PostgreSQL makes. It has room for the keys of a full list. */
    FILTER_KB = 1024,
    FILTER_KEYS = 512 * 1024,
};

/* A lock in the list. Its key follows. */
typedef struct {
    RowHead head;
    LockTupleMode mode;
    bool is_target; /* The plan is going to change the row. */
    int key_length;
} Listed;

struct ForeseenLocks {
    PlanState *root;
    ModifyTableState *change; /* The nodes are in its own expressions. Or NULL. */
    uint32 skipped_row_count; /* As at the plan's start. */
    int64 requests_min;       /* Before the next dry run. It doubles after each one that has listed nothing. */
    int64 request_count;      /* These two count from the last round, or from the last decision on a dry run. */
    int64 row_count;
    int64 start_us; /* The processor time at the plan's start, plus that of its dry runs. */
    int64 credit_us;
    int64 last_cost_us; /* Of the last dry run. */
    bool has_list;
    uint64 listed_after; /* The rows that earlier fetches had taken when the list was made. */
    StringInfoData
        list;          /* Its cursor is at the end of the batch. Like the next two, it begins with the first dry run. */
    HTAB *deleted;     /* The versions that a round has found deleted. */
    ComingLocks batch; /* The next locks of the list. */
    int position;      /* The transaction holds those before this one, in the foreseen versions. */
    Contention contention;
};

/* The dry run that is under way. */
static struct {
    ForeseenLocks *locks;
    bloom_filter *keys;
    bloom_filter *targets; /* The keys of the rows that the change has come to. */
    int64 key_count;       /* The distinct keys in the list, each of which would take a request. */
    int64 start_us;
    uint32 earlier_requests;
    uint32 repeated_requests;
} listing;

static int64 processor_us(void) {
    struct timespec now;
    clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &now);
    return now.tv_sec * INT64CONST(1000000) + now.tv_nsec / 1000;
}

ForeseenLocks *foreseen_locks_of(PlanState *root, PlanState *node, List **all) {
    ModifyTableState *change = change_of_subquery(root, node);
    foreach_ptr(ForeseenLocks, locks, *all) {
        if (locks->change == change) return locks;
    }
    ForeseenLocks *locks = palloc_object(ForeseenLocks);
    *locks = (ForeseenLocks){
        .root = root, change, skipped_row_count, REQUESTS_MIN, .start_us = processor_us(), FIRST_CREDIT_US};
    *all = lappend(*all, locks);
    return locks;
}

/* Up to its first missing lock, a dry run repeats reads that the real run has made. Later reads fill the cache for the
 * real run, and so cost nothing.
 */
static int64 cost_of_listing_us(void) {
    if (listing.key_count == 0) listing.repeated_requests = gateway_request_count() - listing.earlier_requests;
    return processor_us() - listing.start_us + (int64)listing.repeated_requests * REQUEST_US;
}

/* The locks that are listed by then are still the plan's next ones. */
static void stop_if_too_dear(void) {
    if (cost_of_listing_us() > listing.locks->credit_us + listing.key_count * REQUEST_US) dry_run_stop();
}

static bool is_changed_by_plan(const ForeseenLocks *locks, Row row) {
    const BufferItem *item = buffer_find(row.key);
    return item && item->write && item->write->seen_from > locks->root->state->es_output_cid;
}

static void add_to_list(ForeseenLocks *locks, Row row, LockTupleMode mode, bool is_target) {
    Listed listed = {row_head(row.value), mode, is_target, row.key.length};
    if (locks->list.len > 0 && locks->list.len + sizeof listed + row.key.length >= LIST_BYTES_MAX) dry_run_stop();
    /* Room for both parts comes first, so that a lack of memory leaves no half of an entry. */
    enlargeStringInfo(&locks->list, sizeof listed + row.key.length);
    appendBinaryStringInfo(&locks->list, &listed, sizeof listed);
    appendBinaryStringInfo(&locks->list, row.key.data, row.key.length);
    unsigned char *key = (unsigned char *)row.key.data;
    listing.key_count += bloom_lacks_element(listing.keys, key, row.key.length);
    bloom_add_element(listing.keys, key, row.key.length);
}

static bool is_known_as_deleted(const ForeseenLocks *locks, Row row) {
    return hash_search(locks->deleted, &(uint64){row_head(row.value).version}, HASH_FIND, NULL);
}

static ForeseenAnswer foresee_lock(Row row, LockTupleMode mode) {
    ForeseenLocks *locks = listing.locks;
    /* The real run may have come to this row before its change, and then took another course than we would now. */
    if (is_changed_by_plan(locks, row)) dry_run_stop();
    stop_if_too_dear();
    if (!row_lock_is_missing(&(RowLock){.row = row, mode})) return FORESEEN_AS_HELD;
    if (is_known_as_deleted(locks, row)) return FORESEEN_AS_DELETED;
    add_to_list(locks, row, mode, false);
    return FORESEEN_AS_FREE;
}

/* Whether the plan has found the row in this version, or would find it so, as far as the transaction knows. */
static bool is_as_read(const ForeseenLocks *locks, Row row) {
    BufferItem *item = buffer_find(row.key);
    const Write *own = item_write_seen(item, locks->root->state->es_output_cid);
    if (own) return row_is_version(row, own->value);
    return !item || !item->grant || row_is_version(row, item->grant->stored);
}

/* A change passes a row that it has come to before, as when a join finds it twice. */
static bool finds_target(Row row, LockTupleMode mode, bool is_present) {
    ForeseenLocks *locks = listing.locks;
    stop_if_too_dear();
    unsigned char *key = (unsigned char *)row.key.data;
    if (!bloom_lacks_element(listing.targets, key, row.key.length)) return false;
    bloom_add_element(listing.targets, key, row.key.length);
    if (is_changed_by_plan(locks, row) && !is_present) return false;
    if (!is_as_read(locks, row) || is_known_as_deleted(locks, row)) dry_run_stop();
    if (row_lock_is_missing(&(RowLock){.row = row, mode})) add_to_list(locks, row, mode, true);
    return true;
}

static void make_room(ForeseenLocks *locks) {
    MemoryContext caller = MemoryContextSwitchTo(locks->root->state->es_query_cxt);
    initStringInfo(&locks->list);
    locks->batch = (ComingLocks){.locks = palloc_array(RowLock, ROUND_LOCKS_MAX), .width = 1};
    HASHCTL sizes = {.keysize = sizeof(uint64), .entrysize = sizeof(uint64), .hcxt = CurrentMemoryContext};
    locks->deleted = hash_create("OuroDB deleted rows", 64, &sizes, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
    MemoryContextSwitchTo(caller);
}

static void make_list(ForeseenLocks *locks, DryRunExtent extent) {
    if (!locks->list.data) make_room(locks);
    resetStringInfo(&locks->list);
    listing = (typeof(listing)){.locks = locks, .start_us = processor_us(), gateway_request_count()};
    listing.keys = bloom_create(FILTER_KEYS, FILTER_KB, 0);
    if (locks->change) listing.targets = bloom_create(BATCH_KEYS_MAX, FILTER_KB, 0);
    dry_run(extent, (Foreseers){foresee_lock, finds_target, stop_if_too_dear});
    locks->start_us += processor_us() - listing.start_us;
    locks->last_cost_us = cost_of_listing_us();
    locks->credit_us -= locks->last_cost_us;
    locks->requests_min = listing.key_count > 0 ? REQUESTS_MIN : 2 * locks->requests_min;
    /* A change's list ends with its buffer, so the next buffer is going to need one too. */
    if (locks->change && listing.key_count >= REQUESTS_MIN) locks->requests_min = 1;
    locks->has_list = true;
    locks->listed_after = locks->root->state->es_total_processed;
    locks->batch.count = locks->position = 0;
    locks->contention = (Contention){.count_max = 0};
}

/* False: the list is used up. */
static bool read_batch(ForeseenLocks *locks) {
    ComingLocks *batch = &locks->batch;
    StringInfo list = &locks->list;
    for (batch->count = locks->position = 0; batch->count < ROUND_LOCKS_MAX && list->cursor < list->len;) {
        const char *entry = list->data + list->cursor;
        Listed listed;
        memcpy(&listed, entry, sizeof listed);
        Row row = {{entry + sizeof listed, listed.key_length}, {entry, sizeof listed.head}};
        batch->locks[batch->count++] =
            (RowLock){.row = row, listed.mode, .is_for_this_version = listed.is_target, .steers = true};
        list->cursor += sizeof listed + listed.key_length;
    }
    return batch->count > 0;
}

static void note_deleted_rows(ForeseenLocks *locks) {
    for (const RowLock *lock = locks->batch.locks; lock < locks->batch.locks + locks->batch.count; lock++) {
        if (lock->verdict != ROW_IS_UNJUDGED)
            hash_search(locks->deleted, &(uint64){row_head(lock->row.value).version}, HASH_ENTER, NULL);
    }
}

/* Passes the locks that the transaction has got as foreseen, by a round or by the executor. False: the list is used up,
 * or its rest is void.
 */
static bool pass_held_locks(ForeseenLocks *locks) {
    for (; locks->position < locks->batch.count || read_batch(locks); locks->position++) {
        const RowLock *lock = &locks->batch.locks[locks->position];
        /* Only a change's own rows are listed for one version, and it may have got there before the list. */
        bool is_target = lock->is_for_this_version;
        if (lock->verdict != ROW_IS_UNJUDGED || (!is_target && is_changed_by_plan(locks, lock->row))) break;
        if (row_lock_is_missing(lock)) return true;
        if (is_target ? !is_as_read(locks, lock->row) : row_locks_have_changed(lock, 1)) break;
        locks->credit_us += REQUEST_US;
        locks->request_count = locks->row_count = 0;
    }
    note_deleted_rows(locks);
    return false;
}

/* A round takes a request for each mode. Only two can be given back, and only if they have no row in common. */
static int count_for_round(ComingLocks coming) {
    uint32 modes = 0;
    int counts[LockTupleExclusive + 1] = {0};
    for (int later = 0; later < coming.count; later++) {
        const RowLock *lock = &coming.locks[later];
        modes |= 1 << lock->mode;
        if (pg_popcount32(modes) > 2 || ++counts[lock->mode] > BATCH_KEYS_MAX) return later;
        for (const RowLock *earlier = coming.locks; pg_popcount32(modes) == 2 && earlier < lock; earlier++) {
            if (earlier->mode != lock->mode && bytes_equal(earlier->row.key, lock->row.key)) return later;
        }
    }
    return coming.count;
}

/* A row that another transaction holds ends the round, and is left to the executor, which waits, fails or skips it. */
static void lock_next_rows(ForeseenLocks *locks) {
    /* Between two fetches of a cursor, a rollback to a savepoint may have released rows that were passed. */
    locks->has_list = locks->listed_after == locks->root->state->es_total_processed && pass_held_locks(locks);
    if (!locks->has_list) return;
    /* A unique key of an earlier row may have to wait, which PostgreSQL does before it locks later rows. */
    claims_settle();
    ComingLocks rest = {.locks = locks->batch.locks + locks->position, 1, locks->batch.count - locks->position};
    if (locks->contention.count_max > 0) rest.count = Min(rest.count, locks->contention.count_max);
    rest.count = count_for_round(rest);
    lock_round_until_changed(rest, &locks->contention, false);
    locks->has_list = pass_held_locks(locks);
}

static void consider_dry_run(ForeseenLocks *locks, PlanState *node) {
    bool has_small_requests = locks->requests_min == 1 || locks->row_count < locks->request_count * REQUEST_ROWS_MIN;
    if (has_small_requests && locks->change && change_wants_rows(locks->root, locks->change)) return;
    /* A list whose next lock hasn't come in so many requests is of no use. */
    locks->has_list = false;
    locks->request_count = locks->row_count = 0;
    /* Before it gains anything, a dry run has to repeat what the real run has done, and can't be stopped everywhere. One
     * that follows another should also get further than that one. That of a change repeats only the present row.
     */
    int64 needed_us = Max(locks->change ? 0 : processor_us() - locks->start_us, 2 * locks->last_cost_us);
    if (!has_small_requests || locks->credit_us < needed_us) return;
    scratch_begin();
    DryRunExtent extent =
        locks->change ? dry_run_extent_of_change(locks->root, locks->change) : dry_run_extent(locks->root, node);
    if (extent.row_count > 0) make_list(locks, extent);
    scratch_end();
    if (locks->has_list) lock_next_rows(locks);
}

void foreseen_locks_count_row(ForeseenLocks *locks) { locks->row_count++; }

bool foreseen_locks_note_request(ForeseenLocks *locks, PlanState *node) {
    /* A row that SKIP LOCKED has passed may be free by now. A dry run would take it, and go on from there. */
    if (skipped_row_count != locks->skipped_row_count) return false;
    locks->credit_us += REQUEST_US;
    locks->request_count++;
    if (locks->has_list) lock_next_rows(locks);
    if (locks->request_count >= locks->requests_min) consider_dry_run(locks, node);
    return locks->has_list;
}
