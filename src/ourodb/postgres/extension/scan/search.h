/* From the conditions of an index scan to the keys that can meet them. */

#pragma once

#include "../format/layouts.h"

#include "access/skey.h"

/* Keeps the keys on one side of those that begin with `key`. */
typedef struct {
    Bytes key;
    bool keeps_later;
    bool includes;
    Bytes value; /* If `key` is that of an entry: its value, which leads to the row. */
} Edge;

/* What runs.c needs to give the entries of a span in the order of their values. */
typedef struct {
    IndexLayout *layout;
    int pinned_count; /* How many first columns have one value in each span. */
    List *edges;      /* The bounds that lie within runs. Their keys begin after the pinned columns. */
} Sorting;

typedef struct SkipScan SkipScan;

typedef struct {
    Span *spans; /* They ascend, and don't overlap. */
    int count;
    bool is_of_points;      /* Each span can hold only its first key. */
    bool is_exact;          /* All rows that it finds meet the conditions. */
    bool is_spread;         /* The spans have search keys (keys.c), which stand for all buckets. */
    const Sorting *sorting; /* NULL if the store's order will do. */
    IndexLayout *layout;    /* What search_for has searched; else NULL. */
    SkipScan *skip_scan;    /* NULL if it finds all keys in the spans. */
} Search;

/* The conditions on the columns after those that give a search its spans (skip_scans.h). */
struct SkipScan {
    const IndexLayout *layout;
    int first_position;
    int column_count;
    int page_rows; /* The size of the next page; 0: as many as the reader wants. */
    int seek_count;
    Search columns[FLEXIBLE_ARRAY_MEMBER]; /* From search_for_column. */
};

void edges_add(List **edges, Edge edge);
/* Narrows a span to one side of an edge, by the order of bytes. */
void span_narrow(Span *span, Edge edge);

Search search_under(Bytes prefix);

/* The layout that a search takes if it has equalities just on the columns in `pinned`, by their positions. */
IndexLayout *search_layout_for_pins(IndexLayout *layout, const Bitmapset *pinned);

/* Chooses between an index's own keys and its order entries, as planner.c expects. */
IndexLayout *search_layout(IndexLayout *layout, ScanKey conditions, int count);

Search search_for(IndexLayout *layout, ScanKey conditions, int count);

/* Returns the spans of one column's values that can meet the conditions on it. Their keys begin with that column. */
Search search_for_column(IndexLayout *layout, int position, ScanKey conditions, int count);

/* Returns the spans of stored keys that a batch can read for a search. For wide spans of search keys it has none. */
Search search_for_batch(Search search);

/* The position of the span that holds a key, or -1. */
int search_span_of(const Search *search, Bytes key);

/* Whether equality with a value of this type gives the bytes of the column. */
bool search_can_pin(const KeyColumn *column, Oid type);
