/* The entry of a row, in the formats that give each row at most one. */

#pragma once

#include "layouts.h"

/* Returns the entry of a row with these values. It has no key if the index omits the row. Its value is the row's key
 * without its space, and then the layout's `payload_bytes`.
 */
Pair entry_of_values(IndexLayout *layout, const Datum *values, const bool *nulls, Bytes row_key);

/* The same for the row in a slot. */
Pair entry_of_slot(IndexLayout *layout, TupleTableSlot *slot, Bytes row_key);

/* Returns the row's key, without its space, from the value of an entry. */
static inline Bytes entry_without_payload(const IndexLayout *layout, Bytes value) {
    return (Bytes){value.data, value.length - layout->payload_bytes};
}
