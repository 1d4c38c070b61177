/* A server with another ICU can neither find nor write the entries of an index with weights. It writes the table all the
 * same, and the index *lapses*: the same commit leaves a mark in it, for the servers that still have the index's ICU.
 */

#pragma once

#include "../format/layouts.h"
#include "../transaction/transaction.h"

static inline bool layout_has_lapsed(const IndexLayout *layout) {
    return layout->may_lapse && layout->has_other_weights;
}

/* In place of any change of an entry. */
void lapse_mark(IndexLayout *layout);

/* Before a search of an index that may lapse. If it has, this raises 40001, and later plans do without it. */
void lapse_check(Relation index, ReadView view);
