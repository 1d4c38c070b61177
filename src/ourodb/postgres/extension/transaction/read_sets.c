/* Keeps the spans that a serializable transaction has read, within a bound. A wider span only fails more commits. */

#include "read_sets.h"

#include "storage/lmgr.h"
#include "utils/memutils.h"
#include "utils/relfilenumbermap.h"

/* Longer keys count by their first bytes, so that all spans fit one request. */
enum { BOUND_BYTES_MAX = 256 };

/* A page of a scan may have passed deleted keys, so it counts for more than its rows. */
enum { KEYS_OF_PAGE = 32 };

static struct {
    MemoryContext memory;
    Span *spans;
    int count;
    int room;
    int64 keys;      /* About so many lie in the spans, */
    bool is_widened; /* or else any number. */
} reads;

static int compare_firsts(const void *left, const void *right) {
    return bytes_compare(((const Span *)left)->first, ((const Span *)right)->first);
}

/* Sorts the key spans that the transaction has read, and merges those that overlap or touch. With `widens`, it also
 * merges every second span with its predecessor in the same table or index, gap included. That about halves their
 * number, at the price of false serialization failures.
 */
static void join_spans(bool widens) {
    reads.is_widened |= widens;
    qsort(reads.spans, reads.count, sizeof(Span), compare_firsts);
    int kept = 1;
    for (int i = 1; i < reads.count; i++) {
        Span *last = &reads.spans[kept - 1], next = reads.spans[i];
        bool is_near = (widens && i % 2 == 1) || bytes_compare(next.first, last->end) <= 0;
        if (!is_near || memcmp(next.first.data, last->first.data, SPACE_BYTES) != 0) {
            reads.spans[kept++] = next;
            continue;
        }
        bool is_longer = bytes_compare(next.end, last->end) > 0;
        pfree((char *)next.first.data);
        pfree((char *)(is_longer ? last->end : next.end).data);
        if (is_longer) last->end = next.end;
    }
    reads.count = kept;
}

static void make_room(void) {
    if (!reads.memory) {
        reads.memory = AllocSetContextCreate(TopTransactionContext, "OuroDB reads", ALLOCSET_DEFAULT_SIZES);
        reads.spans = MemoryContextAlloc(reads.memory, 0);
    }
    if (reads.count >= 2 * READ_SPANS_MAX) {
        join_spans(false);
        if (reads.count > READ_SPANS_MAX) join_spans(true);
    }
    if (reads.count <= reads.room / 2 && reads.room > 0) return;
    reads.spans = repalloc_array(reads.spans, Span, 2 * reads.count + 4);
    reads.room = 2 * reads.count + 4;
}

static void add_span(Span span, int keys) {
    if (span_is_empty(span)) return;
    reads.keys += keys;
    if (reads.count == reads.room) make_room();
    span.first.length = Min(span.first.length, BOUND_BYTES_MAX);
    if (span.end.length > BOUND_BYTES_MAX) span.end = span_under((Bytes){span.end.data, BOUND_BYTES_MAX}).end;
    reads.spans[reads.count] = span_copy(reads.memory, span);
    reads.count++;
}

void read_set_add_page(Span span, int rows) { add_span(span, rows + KEYS_OF_PAGE); }

void read_set_add_key(Bytes key) { add_span((Span){key, bytes_join(key, (Bytes){"", 1})}, 1); }

bool read_set_has(Bytes key) {
    for (int i = 0; i < reads.count; i++) {
        if (span_has(reads.spans[i], key)) return true;
    }
    return false;
}

void read_set_lock_relations(bool (*is_own_drop)(Bytes space)) {
    if (reads.count > 0) join_spans(false);
    for (int i = 0; i < reads.count; i++) {
        Bytes space = {reads.spans[i].first.data, SPACE_BYTES};
        if ((i > 0 && memcmp(space.data, reads.spans[i - 1].first.data, SPACE_BYTES) == 0) || is_own_drop(space))
            continue;
        RelFileNumber number = (RelFileNumber)bytes_word(space, 0);
        Oid relation = RelidByRelfilenumber(InvalidOid, number);
        if (OidIsValid(relation)) LockRelationOid(relation, AccessShareLock);
        if (OidIsValid(RelidByRelfilenumber(InvalidOid, number))) continue;
        ereport(ERROR, errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
                errmsg("could not serialize access, because a table that was read has been emptied or rewritten"),
                errhint("The transaction might succeed if retried."));
    }
}

static void send_spans(Moment moment, int flags) {
    join_spans(false);
    gateway_send_reads(moment, reads.spans, reads.count, flags);
}

void read_set_check_early(Moment *moment) {
    if (reads.keys <= EARLY_CHECK_KEYS && !reads.is_widened) return;
    moment_resolve(moment);
    send_spans(*moment, FLAG_EARLY);
}

void read_set_send(Moment moment) {
    if (reads.count > 0) send_spans(moment, 0);
}

void read_set_end(void) { memset(&reads, 0, sizeof reads); }
