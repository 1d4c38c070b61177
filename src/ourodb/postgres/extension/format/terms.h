/* The keys of GIN and BRIN indexes. In GIN, a *term* is what an operator class extracts from a value: a word, a trigram, an element. In BRIN it is the value itself.
 */

#pragma once

#include "layouts.h"

typedef struct {
    Bytes *keys; /* They ascend, and are distinct. */
    int count;
} Keys;

/* Returns the prefix of a term's entries. Different terms may share it. */
Bytes term_prefix(IndexLayout *layout, int position, Datum term, bool is_null);
/* Returns the prefix of the entries for the values without any term. */
Bytes term_prefix_of_empty(const IndexLayout *layout, int position);
/* Returns the prefix of all terms that begin with a text. */
Bytes term_prefix_of_beginning(IndexLayout *layout, int position, Datum beginning);

/* Returns the entries of a BRIN index that may have a column's value in a span, whose keys begin with that column. */
Span term_span(const IndexLayout *layout, int position, Span values);
/* Returns the key of a row's entry in a BRIN index, for the same column as another key; or NO_BYTES. */
Bytes term_of_same_column(IndexLayout *layout, TupleTableSlot *slot, Bytes row_key, Bytes other);

/* Whether only the sought terms have entries under such a prefix. */
bool term_prefix_is_exact(const IndexLayout *layout, int position, Bytes prefix);

/* A hash of the columns that an index reads. */
typedef uint32 Stamp;
enum { NO_STAMP = 0 };

static inline int stamp_bytes(const IndexLayout *layout) { return layout->has_stamps ? sizeof(Stamp) : 0; }
Stamp stamp_of_row(const IndexLayout *layout, Relation table, Row row);

/* The value of all entries of a row. */
Bytes terms_value(const IndexLayout *layout, Relation table, Row row);

/* The keys of the entries of a row with these values. */
Keys terms_of_values(IndexLayout *layout, const Datum *values, const bool *nulls, Bytes row_key);
Keys terms_of_row(IndexLayout *layout, TupleTableSlot *slot, Bytes row_key);

/* Sorts keys, and drops repeated ones. */
void keys_sort(Keys *keys);
bool keys_have(Keys keys, Bytes key);
