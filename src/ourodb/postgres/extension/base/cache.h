/* The rows and index entries that all backends share. docs/internals/cache.md has the rules. */

#pragma once

#include "cache_map.h"

void cache_init(void);
Size cache_bytes(void);
/* Whether a key is of a table or an index. The catalog has other writers too. */
bool cache_covers(Bytes key);

/* Fills in the values of the first pairs, and returns their count. `missed` gets the positions of those that it lacks.
 */
int cache_get(uint64 moment, Pair *pairs, int count, int *missed, int *missed_count);
/* Reads spans until the read is full, and returns the bound that it has reached. */
Bytes cache_read(MapRead *read, const Span *spans, int count);

/* Fill the cache with keys or a span that the gateway has answered as of a moment. */
void cache_fill_keys(uint64 moment, const Pair *pairs, int count);
void cache_fill_span(uint64 moment, Span span, const Pair *ascending, int count);

/* For neighbours: map_holes_near, and a cache_fill_span that returns by how many the span's holes have fallen. */
Span cache_holes_near(uint64 moment, Bytes key);
int cache_close_holes(uint64 moment, Span span, const Pair *ascending, int count);

/* Makes holes of what another server's commit writes at a time (kv/messages/invalidations.py). */
void cache_forget(uint64 time, const Pair *invalidation, int count);

/* Called before a commit is sent. Its keys stay holes until it ends, and so do the spans that it changes as a `whole`:
 * the spaces that it makes or drops, and those around its flushed writes.
 */
void cache_begin_commit(const Span *whole, int whole_count, const Pair *writes, int write_count);
/* Called with the commit's time, or with 0 if it has written nothing. */
void cache_end_commit(uint64 time);
