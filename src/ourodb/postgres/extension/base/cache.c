/* Shares the cache's map between the backends, and keeps it true through their commits.
 *
 * A commit in flight has no time yet. So it makes holes of its keys, and lists its *pending writes*: a few spans around
 * them, which nobody fills. Once it has its time, the holes get that time and the new values.
 */

#include "cache.h"

#include "huge_memory.h"
#include "shared_memory.h"

#include "lib/ilist.h"
#include "miscadmin.h"
#include "storage/ipc.h"
#include "storage/lwlock.h"

#define LOCK_NAME "OuroDBCache"

/* A span of stems that includes both ends. */
typedef struct {
    Stem low;
    Stem high;
} Stems;

typedef struct {
    dlist_node link;
    bool is_listed;
    int count;
    Stems spans[PENDING_SPANS_MAX]; /* They ascend, and don't overlap. */
} PendingWrites;

static struct Shared {
    dlist_head in_flight;
    bool has_lost_commit;                         /* A committing backend has died, so the server is about to end. */
    PendingWrites pending[FLEXIBLE_ARRAY_MEMBER]; /* By the numbers of the backends. */
} *shared;

static struct {
    const Span *whole;
    int whole_count;
    const Pair *writes;
    int write_count;
    PendingWrites *pending; /* NULL if the cache has none of these keys. */
} own;

static Map *map;
static LWLock *lock;
static shmem_request_hook_type next_request;
static shmem_startup_hook_type next_startup;

/* PostgreSQL's own buffers hold only the catalog, and the system gives them no memory for the rest. */
Size cache_bytes(void) {
    Size pages = (Size)NBuffers * BLCKSZ / CACHE_PAGE_BYTES;
    return Max(CACHE_PAGES_MIN, Min(pages, CACHE_PAGES_MAX)) * CACHE_PAGE_BYTES;
}

static void on_request(void) {
    if (next_request) next_request();
    RequestNamedLWLockTranche(LOCK_NAME, 1);
}

static void on_startup(void) {
    if (next_startup) next_startup();
    shared = shared_memory(sizeof *shared + MaxBackends * sizeof(PendingWrites));
    map = map_create(huge_memory(cache_bytes()), cache_bytes());
    lock = &GetNamedLWLockTranche(LOCK_NAME)->lock;
}

void cache_init(void) {
    next_request = shmem_request_hook;
    next_startup = shmem_startup_hook;
    shmem_request_hook = on_request;
    shmem_startup_hook = on_startup;
}

bool cache_covers(Bytes key) {
    Oid space[2] = {InvalidOid};
    memcpy(space, key.data, Min(key.length, SPACE_BYTES));
    return OidIsValid(space[0]) && OidIsValid(space[1]);
}

/* Orders two spans, and returns 0 if they overlap. */
static int compare_spans(const void *left, const void *right) {
    if (compare_stems(&((Stems *)left)->high, &((Stems *)right)->low) < 0) return -1;
    return compare_stems(&((Stems *)left)->low, &((Stems *)right)->high) > 0;
}

static bool is_changing(Bytes low, Bytes high) {
    Assert(LWLockHeldByMe(lock));
    Stems span = {stem_of(low, 0), stem_of(high, 0)};
    dlist_iter each;
    dlist_foreach(each, &shared->in_flight) {
        PendingWrites *other = dlist_container(PendingWrites, link, each.cur);
        if (other != own.pending && bsearch(&span, other->spans, other->count, sizeof(Stems), compare_spans))
            return true;
    }
    return shared->has_lost_commit;
}

int cache_get(uint64 moment, Pair *pairs, int count, int *missed, int *missed_count) {
    *missed_count = 0;
    int at = 0;
    LWLockAcquire(lock, LW_SHARED);
    for (int bytes = 0; at < count && bytes < CACHE_READ_BYTES_MAX; at++) {
        if (at % CACHE_EXPECTED_KEYS_MAX == 0) map_expect(map, pairs + at, Min(count - at, CACHE_EXPECTED_KEYS_MAX));
        if (map_get(map, moment, &pairs[at])) bytes += pairs[at].value.length;
        else missed[(*missed_count)++] = at;
    }
    LWLockRelease(lock);
    return at;
}

Bytes cache_read(MapRead *read, const Span *spans, int count) {
    Assert(count > 0);
    Span rest;
    int at = 0;
    LWLockAcquire(lock, LW_SHARED);
    do {
        rest = spans[at++];
        map_read(map, read, &rest);
    } while (at < count && span_is_empty(rest));
    LWLockRelease(lock);
    if (count == 1 && read->idle_count >= CACHE_IDLE_KEYS_MAX) {
        LWLockAcquire(lock, LW_EXCLUSIVE);
        map_tidy(map, read->is_backward ? (Span){rest.end, spans->end} : (Span){spans->first, rest.first},
                 read->moment);
        LWLockRelease(lock);
    }
    return read->is_backward ? rest.end : rest.first;
}

static void end_fill(void) {
    Size used_bytes = map_used_bytes(map);
    LWLockRelease(lock);
    huge_memory_note_use(used_bytes);
}

static void fill_key(uint64 moment, Pair pair) {
    if (cache_covers(pair.key) && !is_changing(pair.key, pair.key)) map_fill_key(map, moment, pair);
}

void cache_fill_keys(uint64 moment, const Pair *pairs, int count) {
    LWLockAcquire(lock, LW_EXCLUSIVE);
    for (int i = 0; i < count; i++) fill_key(moment, pairs[i]);
    end_fill();
}

void cache_fill_span(uint64 moment, Span span, const Pair *ascending, int count) {
    LWLockAcquire(lock, LW_EXCLUSIVE);
    map_fill_span(map, moment, span, ascending, count, is_changing);
    end_fill();
}

Span cache_holes_near(uint64 moment, Bytes key) {
    LWLockAcquire(lock, LW_SHARED);
    Span holes = map_holes_near(map, moment, key);
    LWLockRelease(lock);
    return holes;
}

int cache_close_holes(uint64 moment, Span span, const Pair *ascending, int count) {
    LWLockAcquire(lock, LW_EXCLUSIVE);
    int closed = map_count_holes(map, span);
    map_fill_span(map, moment, span, ascending, count, is_changing);
    closed -= map_count_holes(map, span);
    end_fill();
    return Max(closed, 0);
}

void cache_forget(uint64 time, const Pair *invalidation, int count) {
    LWLockAcquire(lock, LW_EXCLUSIVE);
    for (int i = 0; i < count; i++) {
        if (invalidation[i].value.data) map_forget_span(map, (Span){invalidation[i].key, invalidation[i].value}, time);
        else if (cache_covers(invalidation[i].key)) map_forget_key(map, invalidation[i].key, time);
    }
    end_fill();
}

/* Ascending spans around all that the commit changes. Many keys of one space share a span. Returns their count. */
static int list_spans(Stems *spans) {
    int count = 0;
    int keys_each = 1 + 2 * own.write_count / PENDING_SPANS_MAX;
    for (int i = 0; i < own.write_count; i++) {
        if (!cache_covers(own.writes[i].key)) continue;
        Stem stem = stem_of(own.writes[i].key, 0);
        bool is_apart = count == 0 || i % keys_each == 0 || memcmp(&stem, &spans[count - 1].high, SPACE_BYTES) != 0;
        if (is_apart && count < PENDING_SPANS_MAX) spans[count++].low = stem;
        spans[count - 1].high = stem;
    }
    for (int i = 0; i < own.whole_count; i++)
        spans[count++] = (Stems){stem_of(own.whole[i].first, 0), stem_of(own.whole[i].end, 0)};
    qsort(spans, count, sizeof(Stems), compare_stems);
    return count;
}

static void list_pending_writes(const Stems *spans, int count) {
    Assert(MyProcNumber < MaxBackends);
    PendingWrites *pending = own.pending = &shared->pending[MyProcNumber];
    if (pending->is_listed) shared->has_lost_commit = true;
    else dlist_push_tail(&shared->in_flight, &pending->link);
    pending->is_listed = true;
    pending->spans[0] = spans[0];
    pending->count = 1;
    for (int i = 1; i < count; i++) {
        Stems *last = &pending->spans[pending->count - 1];
        if (pending->count < PENDING_SPANS_MAX && compare_spans(last, &spans[i]) < 0)
            pending->spans[pending->count++] = spans[i];
        else if (compare_stems(&last->high, &spans[i].high) < 0) last->high = spans[i].high;
    }
}

/* Writes a commit into the cache, or with the time 0 only makes its holes. A large one yields the lock in between. */
static void apply_commit(uint64 time) {
    for (int i = 0; i < own.whole_count; i++) map_forget_span(map, own.whole[i], time);
    for (int i = 0; i < own.write_count; i++) {
        if (cache_covers(own.writes[i].key) && map_forget_key(map, own.writes[i].key, time)) {
            fill_key(time, own.writes[i]);
            /* A scan would pass all these keys, and still have to ask for the holes. */
            if (own.writes[i].value.length == 0 && own.write_count >= BATCH_KEYS_MAX)
                map_join_holes(map, own.writes[i].key);
        }
        if ((i + 1) % BATCH_KEYS_MAX > 0) continue;
        LWLockRelease(lock);
        LWLockAcquire(lock, LW_EXCLUSIVE);
    }
}

void cache_begin_commit(const Span *whole, int whole_count, const Pair *writes, int write_count) {
    Assert(!own.pending && InterruptHoldoffCount > 0);
    own.whole = whole;
    own.whole_count = whole_count;
    own.writes = writes;
    own.write_count = write_count;
    Stems *spans = palloc_array(Stems, Min(write_count, PENDING_SPANS_MAX) + whole_count);
    int count = list_spans(spans);
    if (count > 0) {
        LWLockAcquire(lock, LW_EXCLUSIVE);
        list_pending_writes(spans, count);
        apply_commit(0);
        LWLockRelease(lock);
    }
    pfree(spans);
}

void cache_end_commit(uint64 time) {
    if (!own.pending) return;
    LWLockAcquire(lock, LW_EXCLUSIVE);
    if (time > 0) apply_commit(time);
    dlist_delete(&own.pending->link);
    own.pending->is_listed = false;
    own.pending = NULL;
    end_fill();
}
