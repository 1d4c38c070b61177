/* From the conditions of an index scan to the keys that can meet them. */

#pragma once

#include "../format/layouts.h"

#include "access/skey.h"

typedef struct {
    Span *spans; /* They ascend, and don't overlap. */
    int count;
    bool is_of_points; /* Each span can hold only its first key. */
    bool is_exact;     /* All rows in the spans meet the conditions. */
} Search;

Search search_under(Bytes prefix);

Search search_for(IndexLayout *layout, ScanKey conditions, int count);

/* The position of the span that holds a key, or -1. */
int search_span_of(const Search *search, Bytes key);

/* Whether equality with a value of this type gives the bytes of the column. */
bool search_can_pin(const KeyColumn *column, Oid type);
