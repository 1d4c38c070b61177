/* Reads keys and spans from the gateway, past the cache and the transaction's own writes. */

#pragma once

#include "moments.h"

/* All pairs of some spans up to a bound. */
typedef struct {
    Pair *pairs;
    int count;
    Bytes reached;
} Scanned;

/* Shrinks a span by what was scanned of it, and returns the count of the pairs. */
static inline int scanned_take(Scanned scanned, Span *span, bool is_backward, Pair **pairs) {
    *(is_backward ? &span->end : &span->first) = scanned.reached;
    *pairs = scanned.pairs;
    return scanned.count;
}

/* Fills in the values. Like gateway_scan, it replaces an open moment by the one that the gateway took. */
void gateway_get(Connection connection, Moment *moment, Pair *pairs, int count);

/* Fills in as many of the first values as one answer holds, and returns their count. */
int gateway_get_some(Connection connection, Moment *moment, Pair *pairs, int count);

/* Reads several batches of keys side by side. Moves the pairs that it has read to the front, and returns their count. */
int gateway_get_parts(Moment moment, Pair *pairs, int count);

/* Reads the next pairs of a span, perhaps none, and shrinks the span. Returns their count. */
int gateway_scan(Connection connection, Moment *moment, Span *span, bool is_backward, int count_max, Pair **pairs);
/* Scans several spans of one space, in the order of the read. There may also be pairs from between them. */
Scanned gateway_scan_spans(Connection connection, Moment *moment, const Span *spans, int count, bool is_backward,
                           int count_max);
/* Scans the first pairs of each span, in any spaces. The result for a span that wasn't read has no bound. */
Scanned *gateway_scan_each(Moment moment, const Span *spans, int count, bool is_backward, int count_max);
/* The same, forward, for *parts* that each have `part_spans` ascending spans of one space. */
Scanned *gateway_scan_parts(Moment moment, const Span *spans, int part_count, int part_spans, int count_max);
/* Scans the newest values, each with the time of its commit (u64) behind it. */
Scanned gateway_scan_timed(const Span *spans, int count, bool is_backward, int count_max);

/* Scans rows that no statement needs. In place of a long wait or a refusal, the result has no bound. It takes
 * FLAG_BACKWARD and FLAG_PATIENT.
 */
Scanned gateway_try_scan(Moment moment, Span span, int flags, int count_max);

/* Before a process's first read: connects it to a gateway that serves another process's moment. `span` is for a trial. */
void gateway_choose_for(Moment moment, Span span);
