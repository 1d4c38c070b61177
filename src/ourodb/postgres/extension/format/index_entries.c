/* Asks an index's format for the entry of a row. */

#include "index_entries.h"

#include "cells.h"
#include "keys.h"
#include "vector_lists.h"

Pair entry_of_values(IndexLayout *layout, const Datum *values, const bool *nulls, Bytes row_key) {
    if (layout->boxes) return cells_entry(layout, values, nulls, row_key);
    if (layout->format == FORMAT_LISTS) return vector_entry(layout, values[0], nulls[0], row_key);
    Bytes key = key_of_entry(layout, key_of_values(layout, values, nulls), nulls, row_key);
    return (Pair){key, bytes_from(row_key, SPACE_BYTES)};
}

Pair entry_of_slot(IndexLayout *layout, TupleTableSlot *slot, Bytes row_key) {
    IndexValues own;
    return layout_values(layout, slot, &own) ? entry_of_values(layout, own.values, own.nulls, row_key) : (Pair){0};
}
