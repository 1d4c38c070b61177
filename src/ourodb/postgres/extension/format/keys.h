/* The keys of rows and of the entries of indexes. keys.c describes their format. */

#pragma once

#include "scalars.h"

enum { BUCKET_COUNT = 16 };

/* No key of values is longer. Half of the store's bound is for the values, and this adds room for their order. */
enum { VALUES_BYTES_MAX = KEY_BYTES_MAX / 4 * 3 };

/* Returns what precedes the first column: the index's space, and in a spread one the byte of a search key. */
Bytes key_root(const IndexLayout *layout);
/* Returns where an index's entries end, and so precedes its order entries. */
Bytes key_after_entries(const IndexLayout *layout);
/* Whether a key in an index's space is an order entry, or the mark of their lapse. */
bool key_is_of_order(Bytes key);
/* Translates a border among a constraint's keys, which ends with their first column, into the border at the same value
 * among its order entries. NO_BYTES if that value is unknown, or this server can't compute its weights.
 */
Bytes key_of_order_border(IndexLayout *layout, Bytes border);

/* These return copies. The first makes a stored key of a whole search key, and the second goes back. */
Bytes key_in_bucket(Bytes search_key);
Bytes key_in_any_bucket(Bytes key);
/* The part of a span of search keys that lies in one bucket, and the way back for a bound within that part. */
Span span_in_bucket(Span span, int bucket);
Bytes bound_in_any_bucket(Bytes bound, int bucket);
/* Returns where a bucket of a space begins. */
Bytes key_of_bucket(Bytes space, int bucket);
/* The bucket in which a key or a bound of a spread space lies, or -1. */
int key_bucket(Bytes key);
/* Returns a row's key as it would be after its table was spread, or no longer spread. */
Bytes key_converted(Bytes key, bool is_spread);

/* Appends a column's value to a key. The value's type is of the column's kind. */
Bytes key_with_value(Bytes key, KeyColumn *column, Oid type, Datum value);
Bytes key_with_null(Bytes key, const KeyColumn *column);

/* Returns the prefix of all keys whose next column is not null. */
Bytes key_with_any_value(Bytes key);

/* Returns the key made of an index's space and the values of its columns. In a spread index it is a search key, unless
 * it is a whole entry's key.
 */
Bytes key_of_values(IndexLayout *layout, const Datum *values, const bool *nulls);

/* The key of a row's entry, from the key of its values. */
Bytes key_of_entry(const IndexLayout *layout, Bytes of_values, const bool *nulls, Bytes row_key);

Bytes key_hidden(Relation table);

/* Returns the key of the mark in a lapsed index (lapses.h). */
Bytes key_of_lapse(Bytes space);

/* Returns an id that no other backend makes, on any server. */
LongId key_new_id(void);
Bytes key_of_long_value(Bytes space, LongId id);
bool key_is_of_long_value(Bytes key);
/* Return the prefix of a space's long values, and where its rows or entries begin. */
Bytes key_of_long_values(Bytes space);
Bytes key_after_long_values(Bytes space);

/* Whether the keys of an index give the values of a column back, and those of all columns before it. */
bool key_has_values(const IndexLayout *layout, int position);
/* Decodes the columns for which key_has_values holds. All others are null. */
void key_decode(const IndexLayout *layout, Bytes key, Datum *values, bool *nulls, int count);

/* The following also take keys that end after any column. */

/* A key up to the end of a column. */
Bytes key_through_value(const IndexLayout *layout, Bytes key, int position);
/* The first unsorted part of a key that ends after an offset. */
Unsorted key_find_unsorted(const IndexLayout *layout, Bytes key, int offset);
/* Takes the bytes of columns from a position on. Returns those before their first unsorted part, or NO_BYTES. */
Bytes key_run_of_columns(const IndexLayout *layout, int position, Bytes columns);
/* The text or the label in an unsorted part. */
Datum key_unsorted_value(const IndexLayout *layout, Bytes key, Unsorted part);
/* The enum that has a label. */
Oid key_type_of_label(Datum label);

typedef struct {
    int sign;                    /* 0: one key begins with the other. */
    const KeyColumn *cut_column; /* If not NULL, only this column's whole values can tell the order. */
} KeyOrder;

/* Compares keys in the order of the values. */
KeyOrder key_compare(const IndexLayout *layout, Bytes left, Bytes right);
