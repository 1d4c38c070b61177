/* Reads a table whose storage is newer than the reader's snapshot.
 *
 * The gateway refuses to read a space as of a moment before its commit. But VACUUM FULL, CLUSTER and COPY only copy a
 * table, and its former space lasts as long as the history, so an earlier moment reads there.
 *
 * After TRUNCATE, ALTER TABLE or REFRESH, PostgreSQL has no earlier rows either. READ COMMITTED then reads the table as
 * that commit left it. All other cases, and those that the journal has forgotten, get the gateway's refusal.
 */

#include "rewrites.h"

#include "../base/servers.h"
#include "../base/shared_memory.h"
#include "as_of.h"
#include "cached_reads.h"

#include "access/xact.h"
#include "utils/relfilenumbermap.h"

enum { SPACES_KEPT = 1 << 14 };

typedef struct {
    Moment time;
    Moment heard; /* No space up to this one has a later time. */
    char prefix[SPACE_BYTES];
    char source[SPACE_BYTES];
    Past past;
} MadeSpace;

static Journal *made_spaces;

void rewrites_init(void) { made_spaces = journal_create(sizeof(MadeSpace), SPACES_KEPT); }

void rewrites_note(Bytes prefix, Past past, Bytes source, Moment time) {
    MadeSpace *made = journal_begin_item(made_spaces);
    *made = (MadeSpace){time, servers_last_commit(), .past = past};
    memcpy(made->prefix, prefix.data, SPACE_BYTES);
    memcpy(made->source, source.data, SPACE_BYTES);
    journal_finish_item(made_spaces);
}

/* Finds out what a reader at the timestamp `moment` should read for a key whose table or index may have got new storage
 * since. Follows the journal of new storage backwards, from each copy to its source, and returns the earliest such
 * creation after `moment`. Its `time` is 0 if there is none, and its `past` is PAST_UNKNOWN if the journal no longer
 * reaches back that far.
 */
static MadeSpace trace_back(Bytes key, Moment moment) {
    MadeSpace found = {0};
    for (int64 number = journal_count(made_spaces) - 1; number >= 0; number--) {
        MadeSpace made;
        if (!journal_read(made_spaces, number, &made)) return (MadeSpace){.time = found.time, .past = PAST_UNKNOWN};
        if (made.heard <= moment_time(moment)) break;
        const char *sought = found.time ? found.source : key.data;
        if (made.time <= moment_time(moment) || memcmp(made.prefix, sought, SPACE_BYTES) != 0) continue;
        found = made;
        if (found.past != PAST_COPIED) break;
    }
    return found;
}

bool rewrites_exist_after(Moment moment) {
    if (moment_is_past(moment)) return true;
    MadeSpace last;
    int64 count = journal_count(made_spaces);
    return count > 0 && (!journal_read(made_spaces, count - 1, &last) || last.heard > moment_time(moment));
}

bool rewrites_is_later(Bytes prefix, Moment moment) {
    return moment_is_past(moment) ? !as_of_space(prefix) : trace_back(prefix, moment).time > 0;
}

/* Redirects a read whose relation has got new storage since the read timestamp. Returns the key prefix to read, or NULL
 * to leave the read as it is. After a mere copy, such as VACUUM FULL, that is the former storage. After TRUNCATE or the
 * like, at READ COMMITTED, it is the storage that this commit made, and `*moment` is then pointed at the commit's time
 * in `made`.
 */
static const char *divert(Bytes key, Moment **moment, MadeSpace *made) {
    if (moment_is_past(**moment)) {
        const char *former = as_of_space(key);
        if (!former) as_of_refuse(RelidByRelfilenumber(InvalidOid, (Oid)bytes_word(key, 0)), "was created or reshaped");
        return memcmp(former, key.data, SPACE_BYTES) == 0 ? NULL : former;
    }
    *made = trace_back(key, **moment);
    if (made->past == PAST_COPIED) return made->source;
    if (made->past == PAST_UNKNOWN || IsolationUsesXactSnapshot()) return NULL;
    moments_catch_up(made->time);
    *moment = &made->time;
    return made->prefix;
}

/* Replaces the key's prefix `from`, of one table's or index's storage, with the prefix `to`. A key without that prefix
 * is a span's exclusive bound just past all of `from`, and becomes the bound just past all of `to`.
 */
static Bytes transpose(Bytes key, const char *from, const char *to) {
    Bytes prefix = {to, SPACE_BYTES};
    if (key.length < SPACE_BYTES || memcmp(key.data, from, SPACE_BYTES) != 0) return span_under(prefix).end;
    return bytes_join(prefix, bytes_from(key, SPACE_BYTES));
}

static Span transpose_span(Span span, const char *from, const char *to) {
    return (Span){transpose(span.first, from, to), transpose(span.end, from, to)};
}

int rewrites_get_some(Moment *moment, Pair *pairs, int count) {
    Assert(count > 0);
    moment_resolve(moment);
    if (!rewrites_exist_after(*moment)) return cached_get_some(moment, pairs, count);
    for (int i = 1; i < count; i++) {
        if (memcmp(pairs[i].key.data, pairs->key.data, SPACE_BYTES) != 0) count = i;
    }
    MadeSpace made;
    const char *other = divert(pairs->key, &moment, &made);
    if (!other) return cached_get_some(moment, pairs, count);
    Pair *asked = palloc_array(Pair, count);
    for (int i = 0; i < count; i++) asked[i].key = transpose(pairs[i].key, pairs->key.data, other);
    count = cached_get_some(moment, asked, count);
    for (int i = 0; i < count; i++) pairs[i].value = asked[i].value;
    return count;
}

int rewrites_scan(Moment *moment, Span *span, bool is_backward, int count_max, Pair **pairs) {
    MadeSpace made;
    const char *own = span->first.data;
    moment_resolve(moment);
    const char *other = divert(span->first, &moment, &made);
    if (!other) return cached_scan(moment, span, is_backward, count_max, pairs);
    Span asked = transpose_span(*span, own, other);
    int count = cached_scan(moment, &asked, is_backward, count_max, pairs);
    for (int i = 0; i < count; i++) (*pairs)[i].key = transpose((*pairs)[i].key, other, own);
    *span = transpose_span(asked, other, own);
    return count;
}
