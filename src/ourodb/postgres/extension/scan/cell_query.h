/* The conditions on a GiST index of cells, and what both kinds of search do with them. */

#pragma once

#include "../format/cells.h"
#include "../transaction/transaction.h"

typedef struct {
    IndexLayout *layout;
    Bytes pins[INDEX_MAX_KEYS]; /* The bytes that a hashed column must have, if any. */
    bool is_pinned;             /* All hashed columns have a pin. */
    Span span;                  /* It holds all entries that may match. */
    List *conditions;           /* The ScanKeys on boxes with sides. */
    Extent reach;               /* A matching extent ends at `first` or later, and begins at `last` or earlier. */
    bool tests_boxes;
    int first_level; /* The levels that may match. */
    int last_level;
} CellQuery;

/* The unread entries of a group (cells.h). */
typedef struct {
    Bytes group;
    Span span;
} GroupRest;

/* A skip scan over the groups that an index has. */
typedef struct {
    Span rest;
    int page_rows;
} GroupScan;

/* Returns the query for some conditions. It points into their arguments. */
CellQuery *cell_query_of(IndexLayout *layout, ScanKey conditions, int count);

/* Whether an operator's strategy and right type pin a column. */
bool cell_query_can_pin(const IndexLayout *layout, int position, StrategyNumber strategy, Oid type);

/* Copies a condition or an order on the boxes, with an argument that is cheap to read many times. */
ScanKey cell_query_prepare_key(const CellQuery *query, const ScanKeyData *key);

/* Whether a value within a box, or the row of an entry, may meet all conditions. */
bool cell_query_admits_box(const CellQuery *query, const Box *box);
bool cell_query_admits_entry(const CellQuery *query, Pair entry);

/* Reads the next entries of a scan. If they end in a group that may be large, the scan skips the rest of it. `skipped`
 * gets that rest if it may match, and else no group. All new keys lie in the current memory context.
 */
int cell_query_read_groups(const CellQuery *query, ReadView view, GroupScan *scan, Pair **entries, GroupRest *skipped);

static inline Span span_intersection(Span one, Span other) {
    return (Span){bytes_compare(one.first, other.first) > 0 ? one.first : other.first,
                  bytes_compare(one.end, other.end) < 0 ? one.end : other.end};
}
