/* A server with another ICU can neither find nor write the entries of an index with weights. It writes the table all
 * the same, and the index *lapses*: the same commit leaves a mark in it, for the servers that still have the index's
 * ICU.
 */

#pragma once

#include "../format/layouts.h"
#include "../transaction/transaction.h"

static inline bool layout_has_lapsed(const IndexLayout *layout) {
    return layout->may_lapse && layout->has_other_weights;
}

/* Marks an index as lapsed, in place of any change of its entries. */
void lapse_mark(IndexLayout *layout);

/* Raises 40001 before a search of an index that has lapsed. Later plans do without the index. */
void lapse_check(Relation index, const IndexLayout *layout, ReadView view);
