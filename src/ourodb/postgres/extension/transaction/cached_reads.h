/* Reads of the store that take from the cache what it has, and ask the gateway once for the rest. */

#pragma once

#include "../base/gateway.h"

/* Defines ourodb.use_cache. */
void cached_reads_init(void);
/* Whether a read of this key at this snapshot timestamp goes through the server's row cache. */
bool cached_reads_serve(Moment moment, Bytes key);
/* The bytes of the cache that a statement may fill. */
Size cached_reads_share(void);
/* Lets the statement fill its share of the cache once more, for rows that it will read again at once. */
void cached_reads_renew_share(void);
/* Fills a hole with all its pairs, which a scan in this direction has given. The caller minds the share. */
void cached_reads_fill(Moment moment, Span hole, const Pair *pairs, int count, bool is_backward);

/* Like gateway_get_some, gateway_scan and gateway_scan_spans. The last needs the cache, and gives no row outside the
 * spans.
 */
int cached_get_some(Moment *moment, Pair *pairs, int count);
int cached_scan(Moment *moment, Span *span, bool is_backward, int count_max, Pair **pairs);
Scanned cached_scan_spans(Moment *moment, const Span *spans, int count, bool is_backward, int count_max);

/* Like gateway_scan_each, for spans that the cache serves. It asks only for those whose first pairs the cache lacks. */
Scanned *cached_scan_each(Moment moment, const Span *spans, int count, bool is_backward, int count_max);

/* Brings up to BATCH_CLAIMS_MAX keys into the cache with one request, if it lacks more than a batch of them. The answer
 * may leave some out.
 */
void cached_fetch_keys(Moment moment, Pair *pairs, int count);
/* Brings the first pairs of each part into the cache, as gateway_scan_parts reads them. Returns whether that was all. */
bool cached_fetch_parts(Moment moment, const Span *spans, int part_count, int part_spans, int count_max);
