/* The locks with which the writers of a guarded index keep conflicting rows out. */

#pragma once

#include "../format/layouts.h"

/* Waits for all transactions that have added or deleted a row that may conflict with these values, and keeps later
 * ones waiting until this one ends.
 */
void guard_lock(IndexLayout *layout, const Datum *values, const bool *nulls);

/* Takes the locks for both versions of a row at once, where taking them in turn could deadlock. */
void guard_lock_update(IndexLayout *layout, TupleTableSlot *before, TupleTableSlot *after);
