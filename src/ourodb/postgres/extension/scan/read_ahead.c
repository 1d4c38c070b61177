/* Reads ahead of a statement that keeps missing the cache, as a file system does for a program's small reads.
 *
 * No batch is possible if the coming keys are unknown, as when a function runs a query for each row. But they often lie
 * near the past ones. So once the misses in a space have cost more than a *window* of rows would, the statement *probes*:
 * it reads a window at the missing key. Each request that a window saves earns credit for further ones. If the keys are
 * scattered over a huge table, no window earns anything, and the probes become rare.
 *
 * A window only fills the cache. It waits for no writer, and is no part of a serializable transaction's reads.
 */

#include "read_ahead.h"

#include "../format/keys.h"
#include "../transaction/cached_reads.h"
#include "prefetch.h"

#include "access/xact.h"
#include "common/hashfn.h"
#include "utils/guc.h"
#include "utils/memutils.h"

/* Costs are counted in scanned rows. A wide row counts once for each ROW_BYTES. */
enum { WINDOW_ROWS = PAGE_ROWS_MAX, REQUEST_ROWS = BOUND(256, 2), ROW_BYTES = 256, CREDIT_MAX = 4 * WINDOW_ROWS };

/* The misses before a first probe, and how often useless probes may double that number. */
enum { PROBE_MISSES = BOUND(32, 2), DOUBLINGS_MAX = BOUND(5, 1) };

/* A hit justifies the room that so many rows take in the cache. */
enum { USED_ROWS = 16 };

enum { WINDOWS_MAX = BOUND(1024, 4), SEEN_BITS = BOUND(1 << 16, 64), ACCOUNTS = 509 };

typedef struct {
    Span span;
    Size row_bytes;
    Size unused_bytes;
} Window;

/* Several spaces of one statement may share an account. */
typedef struct {
    TimestampTz statement;
    uint64 space;   /* The first of these. */
    int miss_count; /* Since the last probe. */
    int credit;
    int doublings; /* This outlasts the statement, or each of many short ones would repeat the useless probes. */
} Account;

static bool reads_ahead;
static Account accounts[ACCOUNTS];
static MemoryContext memory;

/* What the client's statement has read ahead, including the queries of its functions. */
static struct {
    TimestampTz statement;
    Window *windows; /* They ascend, and don't overlap. */
    int count;
    Size unused_bytes;
    bits8 *seen; /* A bit for the hash of each key that has hit in a window. */
    int seen_count;
} ahead;

void read_ahead_init(void) {
    DefineCustomBoolVariable(
        "ourodb.read_ahead",
        "Lets a statement that looks up many rows one by one read their neighbours into the cache.", NULL, &reads_ahead,
        true, PGC_USERSET, 0, NULL, NULL, NULL);
    memory = AllocSetContextCreate(TopMemoryContext, "OuroDB read-ahead", ALLOCSET_START_SMALL_SIZES);
}

static void forget_windows(void) {
    ahead.count = ahead.seen_count = 0;
    ahead.windows = NULL;
    MemoryContextReset(memory);
}

static Account *account_of(Bytes key) {
    TimestampTz statement = GetCurrentStatementStartTimestamp();
    if (ahead.statement != statement) {
        forget_windows();
        ahead.statement = statement;
        ahead.unused_bytes = 0;
    }
    uint64 space = bytes_word(key, 0);
    Account *account = &accounts[space % ACCOUNTS];
    if (account->statement != statement)
        *account = (Account){
            .statement = statement, .space = space, .doublings = account->space == space ? account->doublings : 0};
    return account;
}

static int count_windows_before(Bytes key) {
    int count = 0;
    for (int end = ahead.count; count < end;) {
        int middle = (count + end) / 2;
        if (bytes_compare(ahead.windows[middle].span.end, key) <= 0) count = middle + 1;
        else end = middle;
    }
    return count;
}

static Window *window_with(Bytes key) {
    int at = count_windows_before(key);
    return at < ahead.count && span_has(ahead.windows[at].span, key) ? &ahead.windows[at] : NULL;
}

/* Returns the keys of a space's rows or entries between the windows on either side of a key. */
static Span gap_around(Bytes key) {
    Bytes space = {key.data, SPACE_BYTES};
    Span gap = span_under(space);
    int at = count_windows_before(key);
    if (at > 0 && span_has(gap, ahead.windows[at - 1].span.end)) gap.first = ahead.windows[at - 1].span.end;
    if (at < ahead.count && span_has(gap, ahead.windows[at].span.first)) gap.end = ahead.windows[at].span.first;
    Bytes first_row = key_after_long_values(space);
    if (bytes_compare(gap.first, first_row) < 0) gap.first = first_row;
    return span_copy(CurrentMemoryContext, gap);
}

static void add_window(Window window) {
    if (ahead.count == WINDOWS_MAX) forget_windows();
    if (!ahead.windows) {
        ahead.seen = MemoryContextAllocZero(memory, SEEN_BITS / BITS_PER_BYTE);
        ahead.windows = MemoryContextAlloc(memory, WINDOWS_MAX * sizeof(Window));
    }
    window.span = span_copy(memory, window.span);
    int at = count_windows_before(window.span.first);
    memmove(ahead.windows + at + 1, ahead.windows + at, (ahead.count++ - at) * sizeof(Window));
    ahead.windows[at] = window;
    ahead.unused_bytes += window.unused_bytes;
}

/* Reads a window at one end of a span, and adds to `cost`. Returns whether that was the whole span. */
static bool read_window(Moment moment, Span span, bool is_backward, int *cost) {
    if (span_is_empty(span)) return true;
    Scanned found = gateway_try_scan(moment, span, FLAG_PATIENT | (is_backward ? FLAG_BACKWARD : 0), WINDOW_ROWS);
    Bytes *far = is_backward ? &span.first : &span.end;
    bool is_whole = found.reached.data && bytes_equal(found.reached, *far);
    Size bytes = 0;
    for (int i = 0; i < found.count; i++)
        bytes += sizeof(Pair) + found.pairs[i].key.length + found.pairs[i].value.length;
    /* A scan that has stopped early may have waited for a writer, or spent its limit on deleted keys. */
    *cost += REQUEST_ROWS + Max(is_whole ? found.count : WINDOW_ROWS, (int)(bytes / ROW_BYTES));
    if (!found.reached.data) return false;
    *far = found.reached;
    if (span_is_empty(span)) return false;
    cached_reads_fill(moment, span, found.pairs, found.count, is_backward);
    add_window((Window){span, bytes / Max(found.count, 1), bytes});
    return is_whole;
}

/* Descending keys have an earlier window above them, so they come to read backward. Returns the cost. */
static int read_around(Moment moment, Bytes key) {
    int cost = 0;
    scratch_begin();
    Span gap = gap_around(key);
    if (read_window(moment, (Span){key, gap.end}, false, &cost))
        read_window(moment, (Span){gap.first, key}, true, &cost);
    scratch_end();
    return cost;
}

void read_ahead_after_miss(Moment moment, const Pair *pairs, int count) {
    if (!reads_ahead || moment_is_open(moment) || !prefetch_is_possible(moment, pairs->key)) return;
    Account *account = account_of(pairs->key);
    /* A key that misses within a window has changed since, or has been evicted. A second read would fare no better. */
    int at = 0;
    while (at < count && window_with(pairs[at].key)) at++;
    if (at == count || ahead.unused_bytes >= cached_reads_share()) return;
    if (account->credit >= WINDOW_ROWS) {
        account->credit -= read_around(moment, pairs[at].key);
    } else if (++account->miss_count >= PROBE_MISSES << account->doublings) {
        account->miss_count = 0;
        account->doublings = Min(account->doublings + 1, DOUBLINGS_MAX);
        read_around(moment, pairs[at].key);
    }
}

/* A key's second lookup would have hit without any window, so one popular key must not pay for useless windows. */
static bool is_first_hit(Bytes key) {
    uint32 bit = hash_bytes((const unsigned char *)key.data, key.length) % SEEN_BITS;
    bits8 mask = 1 << bit % BITS_PER_BYTE;
    if (ahead.seen[bit / BITS_PER_BYTE] & mask) return false;
    if (++ahead.seen_count % (SEEN_BITS / 4) == 0) memset(ahead.seen, 0, SEEN_BITS / BITS_PER_BYTE);
    ahead.seen[bit / BITS_PER_BYTE] |= mask;
    return true;
}

void read_ahead_after_hit(Bytes key) {
    if (ahead.count == 0) return;
    Account *account = account_of(key);
    Window *window = window_with(key);
    if (!window || !is_first_hit(key)) return;
    Size used_bytes = Min(window->unused_bytes, USED_ROWS * window->row_bytes);
    window->unused_bytes -= used_bytes;
    ahead.unused_bytes -= used_bytes;
    account->credit = Min(account->credit + REQUEST_ROWS, CREDIT_MAX);
    if (account->credit >= WINDOW_ROWS) account->doublings = 0;
}
