/* Joins the cache's rows with the gateway's answer for its holes, and fills these.
 *
 * A hit counts only under a moment that was closed before the look: a commit that begins afterwards is then later. A
 * read that finds nothing lets its request close the moment.
 */

#include "cached_reads.h"

#include "../base/activity.h"
#include "../base/cache.h"
#include "../base/spill.h"
#include "../format/rows.h"
#include "neighbours.h"

#include "access/xact.h"
#include "optimizer/cost.h"
#include "utils/guc.h"

enum { SHARES = 4 };

static bool uses_cache;
static TimestampTz filling_statement;
static Size filled_bytes;

void cached_reads_init(void) {
    DefineCustomBoolVariable("ourodb.use_cache", "Lets reads use and fill the cache of rows.", NULL, &uses_cache, true,
                             PGC_USERSET, 0, NULL, NULL, NULL);
    neighbours_init();
}

bool cached_reads_serve(Moment moment, Bytes key) {
    return uses_cache && moment != MOMENT_NEWEST && !moment_is_past(moment) && cache_covers(key);
}

/* The processes of a parallel plan divide their statement's share. */
Size cached_reads_share(void) {
    return cache_bytes() / SHARES / (IsInParallelMode() ? 1 + max_parallel_workers_per_gather : 1);
}

void cached_reads_renew_share(void) { filled_bytes = 0; }

/* Whether these fetched pairs may enter the server's shared row cache; if so, counts their bytes. One client statement
 * may fill only a share of the cache, so that a large scan doesn't evict everybody else's rows. A transaction so large
 * that it spills to a file is probably about to overwrite what it scans, so it gets only as much as a prefetch needs.
 */
static bool may_fill(const Pair *pairs, int count) {
    if (filling_statement != GetCurrentStatementStartTimestamp()) filled_bytes = 0;
    filling_statement = GetCurrentStatementStartTimestamp();
    if (filled_bytes >= cached_reads_share() || (is_spilling && filled_bytes >= PREFETCH_BYTES_MAX)) return false;
    for (int i = 0; i < count; i++) filled_bytes += sizeof(Pair) + pairs[i].key.length + pairs[i].value.length;
    return true;
}

/* Picks a pseudo-random index among the `count` cache misses of a request, around which to read ahead. The misses are
 * sorted by key, so always picking the first would favour the low keys of the table.
 */
static int any_of(int count) { return gateway_request_count() % count; }

static void fetch_neighbours(Moment moment, Bytes key, int hole_count) {
    if (may_fill(NULL, 0) && cache_covers(key) && key.length >= SPACE_BYTES)
        filled_bytes += neighbours_fetch(moment, key, hole_count);
}

static int fetch_keys(Moment *moment, Pair *pairs, int count) {
    count = gateway_get_some(CONNECTION_MAIN, moment, pairs, count);
    cache_counts.misses += count;
    if (may_fill(pairs, count)) cache_fill_keys(*moment, pairs, count);
    fetch_neighbours(*moment, pairs[any_of(count)].key, count);
    return count;
}

int cached_get_some(Moment *moment, Pair *pairs, int count) {
    if (!cached_reads_serve(*moment, pairs->key)) return gateway_get_some(CONNECTION_MAIN, moment, pairs, count);
    int missed[BATCH_KEYS_MAX];
    int missed_count = 0;
    moment_resolve(moment);
    count = cache_get(*moment, pairs, Min(count, BATCH_KEYS_MAX), missed, &missed_count);
    int filled = 0;
    if (missed_count > 0) {
        Pair *asked = palloc_array(Pair, missed_count);
        for (int i = 0; i < missed_count; i++) asked[i] = pairs[missed[i]];
        filled = fetch_keys(moment, asked, missed_count);
        for (int i = 0; i < filled; i++) pairs[missed[i]] = asked[i];
        if (filled < missed_count) count = missed[filled];
    }
    cache_counts.hits += count - filled;
    return count;
}

/* Moves the leading pairs of `from` that a scan in this direction meets before `bound` to `into`. Returns their count.
 */
static int take_before(Scanned *from, Bytes bound, bool is_backward, Pair *into) {
    int count = 0;
    for (int end = from->count; count < end;) {
        int middle = (count + end) / 2;
        if ((bytes_compare(from->pairs[middle].key, bound) >= 0) == is_backward) count = middle + 1;
        else end = middle;
    }
    if (count == 0) return 0;
    memcpy(into, from->pairs, count * sizeof(Pair));
    from->pairs += count;
    from->count -= count;
    return count;
}

void cached_reads_fill(Moment moment, Span hole, const Pair *pairs, int count, bool is_backward) {
    if (is_backward) {
        Pair *ascending = palloc_array(Pair, count);
        for (int i = 0; i < count; i++) ascending[i] = pairs[count - 1 - i];
        pairs = ascending;
    }
    cache_fill_span(moment, hole, pairs, count);
}

static void fill_hole(Moment moment, Span hole, const Pair *pairs, int count, bool is_backward) {
    cache_counts.misses++;
    if (!span_is_empty(hole) && may_fill(pairs, count)) cached_reads_fill(moment, hole, pairs, count, is_backward);
}

/* Completes a scan that the cache could answer only in part. Fetches the holes (the key spans that the cache lacks) in
 * one request, caches their rows, and merges them with the cached rows in `known`. The gateway may stop early, at its
 * limit. The result then ends there too, since later cached rows would follow a gap.
 */
static Scanned fetch_holes(Moment *moment, const MapRead *read, Scanned known) {
    bool is_backward = read->is_backward;
    Scanned stored =
        gateway_scan_spans(CONNECTION_MAIN, moment, read->holes, read->hole_count, is_backward, read->count_max);
    Scanned all = {palloc_array(Pair, known.count + stored.count), 0, known.reached};
    uint64 earlier_misses = cache_counts.misses;
    for (int i = 0; i < read->hole_count; i++) {
        Bytes near = is_backward ? read->holes[i].end : read->holes[i].first;
        Bytes far = is_backward ? read->holes[i].first : read->holes[i].end;
        int sign = is_backward ? -1 : 1;
        bool is_finished = sign * bytes_compare(far, stored.reached) <= 0;
        if (!is_finished) all.reached = far = sign * bytes_compare(near, stored.reached) < 0 ? stored.reached : near;
        all.count += take_before(&known, near, is_backward, all.pairs + all.count);
        /* The gateway may also return rows that lie between two holes. The cache has already supplied that stretch, so
         * skip them: `all.count` doesn't advance, and the next copy overwrites them.
         */
        take_before(&stored, near, is_backward, all.pairs + all.count);
        int count = take_before(&stored, far, is_backward, all.pairs + all.count);
        fill_hole(*moment, is_backward ? (Span){far, near} : (Span){near, far}, all.pairs + all.count, count,
                  is_backward);
        all.count += count;
        if (!is_finished) break;
    }
    all.count += take_before(&known, all.reached, is_backward, all.pairs + all.count);
    int hole_count = cache_counts.misses - earlier_misses;
    fetch_neighbours(*moment, read->holes[any_of(hole_count)].first, hole_count);
    return all;
}

/* Replaces a scan's many holes (key spans that the cache lacks) with a single one, from the first hole to where the
 * scan has stopped, and drops the cached rows within it. Reading these rows again costs the store much less than
 * seeking to each hole.
 */
static void join_holes(MapRead *read, Scanned *known) {
    Span *hole = read->holes;
    *(read->is_backward ? &hole->first : &hole->end) = known->reached;
    while (known->count > 0 && span_has(*hole, known->pairs[known->count - 1].key)) known->count--;
    read->hole_count = 1;
}

Scanned cached_scan_spans(Moment *moment, const Span *spans, int count, bool is_backward, int count_max) {
    Assert(cached_reads_serve(*moment, spans->first));
    moment_resolve(moment);
    MapRead read = {.moment = *moment, .is_backward = is_backward, .count_max = count_max};
    Bytes reached = cache_read(&read, spans, count);
    Scanned known = {read.pairs, read.count, reached};
    if (count == 1 && read.hole_count >= Max(CACHE_HOLE_ROWS, read.count / CACHE_HOLE_ROWS)) join_holes(&read, &known);
    cache_counts.hits += Max(known.count, read.hole_count == 0);
    return read.hole_count > 0 ? fetch_holes(moment, &read, known) : known;
}

Scanned *cached_scan_each(Moment moment, const Span *spans, int count, bool is_backward, int count_max) {
    Scanned *all = palloc_array(Scanned, count);
    Span *asked = palloc_array(Span, count);
    int *positions = palloc_array(int, count);
    int asked_count = 0;
    for (int i = 0; i < count; i++) {
        MapRead read = {.moment = moment, .is_backward = is_backward, .count_max = count_max};
        Bytes reached = cache_read(&read, &spans[i], 1);
        all[i] = (Scanned){read.pairs, read.count, reached};
        if (read.hole_count == 0) continue;
        positions[asked_count] = i;
        asked[asked_count++] = spans[i];
    }
    if (asked_count == 0) return all;
    Scanned *stored = gateway_scan_each(moment, asked, asked_count, is_backward, count_max);
    for (int i = 0; i < asked_count; i++) {
        all[positions[i]] = stored[i];
        if (!stored[i].reached.data) continue;
        *(is_backward ? &asked[i].first : &asked[i].end) = stored[i].reached;
        fill_hole(moment, asked[i], stored[i].pairs, stored[i].count, is_backward);
    }
    return all;
}

void cached_fetch_keys(Moment moment, Pair *pairs, int count) {
    Pair *asked = palloc_array(Pair, count);
    int asked_count = 0;
    for (int at = 0; at < count;) {
        int missed[BATCH_KEYS_MAX];
        int missed_count;
        scratch_begin();
        int passed = cache_get(moment, pairs + at, Min(count - at, BATCH_KEYS_MAX), missed, &missed_count);
        scratch_end();
        for (int i = 0; i < missed_count; i++) asked[asked_count++] = (Pair){.key = pairs[at + missed[i]].key};
        at += passed;
    }
    if (asked_count <= BATCH_KEYS_MAX) return;
    int filled = gateway_get_parts(moment, asked, asked_count);
    cache_counts.misses += filled;
    /* Each fill keeps the other backends out of the cache. */
    for (int at = 0; at < filled; at += BATCH_KEYS_MAX) {
        int some = Min(filled - at, BATCH_KEYS_MAX);
        if (may_fill(asked + at, some)) cache_fill_keys(moment, asked + at, some);
    }
}

static void fill_part(Moment moment, const Span *spans, int count, Scanned stored) {
    Pair *pairs = palloc_array(Pair, stored.count);
    for (int i = 0; i < count && bytes_compare(spans[i].first, stored.reached) < 0; i++) {
        Span span = spans[i];
        if (bytes_compare(stored.reached, span.end) < 0) span.end = stored.reached;
        /* These lie between two spans. */
        take_before(&stored, span.first, false, pairs);
        fill_hole(moment, span, pairs, take_before(&stored, span.end, false, pairs), false);
    }
}

bool cached_fetch_parts(Moment moment, const Span *spans, int part_count, int part_spans, int count_max) {
    Span *asked = palloc_array(Span, part_count * part_spans);
    int asked_count = 0;
    bool is_whole = true;
    for (const Span *part = spans; part < spans + part_count * part_spans; part += part_spans) {
        scratch_begin();
        MapRead read = {.moment = moment, .count_max = count_max};
        Bytes reached = cache_read(&read, part, part_spans);
        if (read.hole_count > 0) memcpy(asked + asked_count++ * part_spans, part, part_spans * sizeof(Span));
        else is_whole &= bytes_compare(part[part_spans - 1].end, reached) <= 0;
        scratch_end();
    }
    if (asked_count == 0) return is_whole;
    Scanned *stored = gateway_scan_parts(moment, asked, asked_count, part_spans, count_max);
    for (int i = 0; i < asked_count; i++) {
        const Span *part = asked + i * part_spans;
        if (stored[i].reached.data) fill_part(moment, part, part_spans, stored[i]);
        is_whole &= stored[i].reached.data && bytes_compare(part[part_spans - 1].end, stored[i].reached) <= 0;
    }
    return is_whole;
}

int cached_scan(Moment *moment, Span *span, bool is_backward, int count_max, Pair **pairs) {
    if (!cached_reads_serve(*moment, span->first))
        return gateway_scan(CONNECTION_MAIN, moment, span, is_backward, count_max, pairs);
    return scanned_take(cached_scan_spans(moment, span, 1, is_backward, count_max), span, is_backward, pairs);
}
