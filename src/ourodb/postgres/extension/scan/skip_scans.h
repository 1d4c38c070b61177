/* Reads only those keys of a span whose later columns meet a search's conditions. */

#pragma once

#include "../transaction/transaction.h"
#include "search.h"

/* Whether a skip scan finds a key of its search's spans. Without one, which is NULL, a search finds all. */
bool skip_scan_finds(const SkipScan *scan, Bytes key);

/* Like transaction_scan for a span of a search, but gives only the keys that its skip scan finds, if it has one. It may
 * shrink the span by more than it has read.
 */
int skip_scan_read(const Search *search, ReadView view, Span *span, bool is_backward, int count_max, Pair **pairs);
