/* Hands out the pages of a parallel scan.
 *
 * A heap's processes draw the numbers of blocks from a counter. Keys have no such numbers: only the answer for one page
 * tells where the next begins. So a process *claims* the scan's next key, reads one page, stores the key that it has
 * reached, and releases the claim before it works on the rows. That divides any keys evenly.
 *
 * With one such key, only one request would be on its way at a time. So the span is cut into *parts*, each with its own
 * next key. A process that finds all open parts claimed opens the next. The bounds between parts come from a sample of
 * the store's blocks. One sample covers at most one range, and the next is drawn only when its bounds are used up, so a
 * scan starts equally fast on any table. Any bytes make a right bound; a poor sample costs only concurrency.
 *
 * No process holds a claim while it passes rows on. Otherwise the leader could wait for the claim of a worker that in
 * turn waits for the leader to empty its queue of rows.
 *
 * In an ordered scan a process never goes back to an earlier part. No part is left behind for that reason: a process
 * always takes the first free part that it may, so it passes its former part only if another process has claimed that.
 */

#include "shared_scans.h"

#include "../format/keys.h"
#include "block_samples.h"
#include "skip_scans.h"

#include "storage/condition_variable.h"
#include "storage/spin.h"
#include "utils/memutils.h"
#include "utils/wait_event.h"

/* The first bytes of a key. With the length 0 it stands for the beginning or the end of the search. */
typedef struct {
    int length;
    char data[PART_BOUND_BYTES];
} Bound;

typedef struct {
    int64 number; /* Rises with the keys, from 1 on. 0: this place has no part. */
    bool is_claimed;
    /* The rest belongs to the process that has the claim. */
    Bound end;
    int next_length; /* 0: the beginning of the search. */
    char next[PART_KEY_BYTES];
} Part;

struct SharedScan {
    slock_t lock;
    ConditionVariable released;
    int64 part_count;
    bool has_last_part;
    bool is_opening;
    Part parts[OPEN_PARTS_MAX];
    /* The rest belongs to the process that has set `is_opening`. */
    Bound opened_end; /* Where the next part begins. */
    int bound_count;
    int used_count;
    Bound bounds[PART_BOUNDS_MAX];
};

struct ScanShare {
    SharedScan *shared;
    Search search;
    bool is_ordered;
    int64 least_number; /* The process takes no part with a lower number. */
    Span own_rest;      /* The rest of a part whose next key was too long to share, or an empty span. */
};

Size shared_scan_bytes(void) { return sizeof(SharedScan); }

void shared_scan_init(SharedScan *shared) {
    memset(shared, 0, sizeof *shared);
    SpinLockInit(&shared->lock);
    ConditionVariableInit(&shared->released);
}

ScanShare *shared_scan_join(SharedScan *shared, Search *search, bool is_ordered) {
    if (search->count == 1 && !search->is_of_points && !search->sorting) {
        ScanShare *share = palloc_object(ScanShare);
        *share = (ScanShare){shared, *search, .is_ordered = is_ordered};
        return share;
    }
    SpinLockAcquire(&shared->lock);
    if (shared->has_last_part) search->count = 0;
    shared->has_last_part = true;
    SpinLockRelease(&shared->lock);
    return NULL;
}

/* Returns what lies in a span from `first` on and before `end`. An empty `first` or `end` is no limit. */
static Span within(Span span, Bytes first, Bytes end) {
    if (first.length > 0 && bytes_compare(first, span.first) > 0) span.first = first;
    if (end.length > 0 && bytes_compare(end, span.end) < 0) span.end = end;
    return span_copy(CurrentMemoryContext, span);
}

static Bytes bytes_of(const Bound *bound) { return (Bytes){bound->data, bound->length}; }

/* Adds the first bytes of a sampled key as a bound, unless these would make an empty part. `rest` is what follows the
 * last bound, and `is_spread` says that its keys lie in the first bucket, and stand for all buckets.
 */
static void add_bound(SharedScan *shared, Span *rest, Bytes key, bool is_spread) {
    key.length = Min(key.length, PART_BOUND_BYTES);
    if (!span_has(*rest, key) || bytes_equal(key, rest->first)) return;
    rest->first = key;
    Bound *bound = &shared->bounds[shared->bound_count++];
    bound->length = key.length;
    memcpy(bound->data, (is_spread ? bound_in_any_bucket(key, 0) : key).data, key.length);
}

static void sample_bounds(SharedScan *shared, const Search *search) {
    Span rest = within(*search->spans, bytes_of(&shared->opened_end), NO_BYTES);
    if (search->is_spread) rest = span_in_bucket(rest, 0);
    Span unsampled = rest;
    Search blocks = {0};
    if (!span_is_empty(rest)) blocks = blocks_sample(&unsampled, 1.0 / PART_BLOCKS, &pg_global_prng_state).search;
    shared->bound_count = shared->used_count = 0;
    /* The last place is for the sample's end. */
    int step = blocks.count / (PART_BOUNDS_MAX - 1) + 1;
    for (int i = step - 1; i < blocks.count; i += step)
        add_bound(shared, &rest, blocks.spans[i].first, search->is_spread);
    bool is_all_sampled = span_is_empty(unsampled);
    if (!is_all_sampled) add_bound(shared, &rest, unsampled.first, search->is_spread);
    if (is_all_sampled || shared->bound_count == 0) shared->bounds[shared->bound_count++].length = 0;
}

/* Gives a new part its keys. */
static void open_part(SharedScan *shared, Part *part, const Search *search) {
    if (shared->used_count == shared->bound_count) sample_bounds(shared, search);
    part->next_length = shared->opened_end.length;
    memcpy(part->next, shared->opened_end.data, part->next_length);
    part->end = shared->opened_end = shared->bounds[shared->used_count++];
    SpinLockAcquire(&shared->lock);
    shared->has_last_part = part->end.length == 0;
    shared->is_opening = false;
    SpinLockRelease(&shared->lock);
    ConditionVariableBroadcast(&shared->released);
}

typedef struct {
    Part *part;      /* NULL if the process has got none. */
    bool is_new;     /* The process has to open it. */
    bool may_follow; /* Another process has claimed a part that this one could take afterwards. */
} Claim;

static Claim try_to_claim(SharedScan *shared, int64 least_number) {
    Claim claim = {0};
    Part *unused = NULL;
    SpinLockAcquire(&shared->lock);
    for (Part *part = shared->parts; part < shared->parts + OPEN_PARTS_MAX; part++) {
        if (part->number == 0) unused = part;
        else if (part->number < least_number) continue;
        else if (part->is_claimed) claim.may_follow = true;
        else if (!claim.part || part->number < claim.part->number) claim.part = part;
    }
    if (!claim.part && unused && !shared->has_last_part && !shared->is_opening) {
        claim = (Claim){unused, .is_new = true};
        unused->number = ++shared->part_count;
        shared->is_opening = true;
    }
    if (claim.part) claim.part->is_claimed = true;
    SpinLockRelease(&shared->lock);
    return claim;
}

/* An error in a process that has a claim ends the whole plan, and so the others' waits too. */
static Part *claim_part(ScanShare *share) {
    SharedScan *shared = share->shared;
    Claim claim;
    while (!(claim = try_to_claim(shared, share->least_number)).part && claim.may_follow)
        ConditionVariableSleep(&shared->released, PG_WAIT_EXTENSION);
    ConditionVariableCancelSleep();
    if (claim.is_new) open_part(shared, claim.part, &share->search);
    if (claim.part && share->is_ordered) share->least_number = claim.part->number;
    return claim.part;
}

static void keep_own_rest(ScanShare *share, Span rest) {
    Span former = share->own_rest;
    share->own_rest = span_is_empty(rest) ? (Span){0} : span_copy(GetMemoryChunkContext(share), rest);
    if (!former.first.data) return;
    pfree((char *)former.first.data);
    pfree((char *)former.end.data);
}

static void release_part(ScanShare *share, Part *part, Span rest) {
    bool stays_shared = !span_is_empty(rest) && rest.first.length <= PART_KEY_BYTES;
    if (stays_shared) memcpy(part->next, rest.first.data, part->next_length = rest.first.length);
    else keep_own_rest(share, rest);
    SpinLockAcquire(&share->shared->lock);
    part->is_claimed = false;
    if (!stays_shared) part->number = 0;
    SpinLockRelease(&share->shared->lock);
    ConditionVariableBroadcast(&share->shared->released);
}

bool shared_scan_read(ScanShare *share, ReadView view, int count_max, Pair **pairs, int *count) {
    Part *part = NULL;
    Span rest;
    if (share->own_rest.first.data) rest = span_copy(CurrentMemoryContext, share->own_rest);
    else if ((part = claim_part(share)))
        rest = within(*share->search.spans, (Bytes){part->next, part->next_length}, bytes_of(&part->end));
    else return false;
    *count = span_is_empty(rest) ? 0 : skip_scan_read(&share->search, view, &rest, false, count_max, pairs);
    if (part) release_part(share, part, rest);
    else keep_own_rest(share, rest);
    return true;
}
