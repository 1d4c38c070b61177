/* The conditions on a GiST index of cells, and what both kinds of search do with them. */

#pragma once

#include "../format/windows.h"
#include "../transaction/transaction.h"

typedef struct {
    IndexLayout *layout;
    Bytes pins[INDEX_MAX_KEYS]; /* The bytes that a hashed column must have, if any. */
    bool is_pinned;             /* All hashed columns have a pin. */
    Span span;                  /* It holds all entries that may match. */
    List *conditions;           /* The ScanKeys on boxes. */
    Window window;              /* What the conditions on extents leave. */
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

/* Takes the page that a scan has just read. If that ends in a group that may be large, the scan skips the rest of the group,
 * and this returns the group. Its span is empty unless it may match. All new keys lie in the current memory context.
 */
GroupRest cell_query_skip_group(const CellQuery *query, GroupScan *scan, const Pair *entries, int count);

static inline Span span_intersection(Span one, Span other) {
    return (Span){bytes_compare(one.first, other.first) > 0 ? one.first : other.first,
                  bytes_compare(one.end, other.end) < 0 ? one.end : other.end};
}
