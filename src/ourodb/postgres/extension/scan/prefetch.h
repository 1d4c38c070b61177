/* Brings the rows of many searches into the cache with two requests. Each search still reads for itself afterwards. */

#pragma once

#include "../transaction/transaction.h"
#include "search.h"

/* Searches in one space, in any order and perhaps equal. */
typedef struct {
    Span *spans;
    int count;
    bool has_wide_spans; /* Else each holds only its first key. */
    Bytes row_space;     /* The table's space, if the searches find entries. */
    bool skips_rows;     /* Only the entries are needed. */
} Batch;

typedef struct {
    Row *rows;
    int count;
} Rows;

/* A search of one table or index among many. */
typedef struct {
    Search search;
    Bytes row_space; /* The table's space, if the search finds entries, and needs their rows. */
} TableSearch;

/* Tells a scan when a batch is worth its cost. */
typedef struct {
    bool has_missed;        /* The cache has missed since the scan last asked. */
    bool has_guessed_wrong; /* The cache has once missed long before a batch was used up (pace_hurry). */
    int debt;               /* What the last batch has read, and the scan hasn't used. */
    int searches;           /* The searches in the last batch. */
    int searches_left;      /* Those that are yet to come, if that batch has needed a request (pace_hurry). */
    int64 search_count;     /* All searches so far, and the keys that they have found. */
    int64 key_count;
} Pace;

/* The row that an entry names. Until it is read, its value is the entry's key. */
static inline Row row_of_entry(Bytes row_space, Pair entry) {
    return (Row){bytes_join(row_space, entry.value), entry.key};
}

/* Appends a row to a list that began empty. */
void rows_add(Rows *rows, Row row);

/* Orders keys, spans or pairs by their first key. */
int compare_first_keys(const void *left, const void *right);

/* Sorts one or more spans, joins those that overlap, and returns how many are left. */
int spans_join_overlaps(Span *spans, int count);

/* Whether the transaction's reads of a key's space at this moment would find what a prefetch has put into the cache. */
bool prefetch_is_possible(Moment moment, Bytes key);

/* Copies as many of the spans as there is room for. */
void batch_add(Batch *batch, Search search);
void batch_add_prefix(Batch *batch, Bytes prefix, bool is_whole_key);
/* Returns the first of the store's rows, without the transaction's own writes; perhaps none. `pace` may be NULL. */
Rows batch_fetch(Batch batch, Moment *moment, Pace *pace);
/* Brings ascending spans of one space into the cache, as far as a batch may. Returns how many it has finished. */
int spans_prefetch(Moment *moment, const Span *spans, int count);
/* The same with a limit on the rows in place of the bytes. Returns -1 if the cache doesn't serve the spans. */
int spans_prefetch_rows(Moment *moment, const Span *spans, int count, int64 rows_max);
/* Reads parts of `part_spans` ascending spans side by side, and brings up to `rows_max` rows of each into the cache.
 * Returns whether that was all.
 */
bool parts_prefetch(Moment *moment, const Span *spans, int part_count, int part_spans, int rows_max);
/* Before a read of more than one batch of a table's rows: brings these into the cache with one request, if they fit. */
void rows_prefetch(Moment *moment, Rows rows);
/* Brings the first rows in each span of each TableSearch into the cache. */
void table_searches_fetch(List *searches, Moment moment, bool is_backward, int rows_each);
/* Locks the keys that the transaction hasn't written, and gives only these values. False: one is held; it
 * locks none.
 */
bool rows_lock_if_free(Rows rows, LockTupleMode mode, int flags);

/* Before a search: how many searches to fetch now, or 0. */
int pace_next(Pace *pace);
/* Before pace_next, in a statement that locks or writes, once the scan has had a batch. */
void pace_hurry(Pace *pace);
/* Notes that the scan has used so many keys. */
static inline void pace_note(Pace *pace, int count) {
    pace->debt = Max(0, pace->debt - count);
    pace->key_count += count;
}
