/* Shows the stored pairs of large objects as tuples of pg_largeobject_metadata and pg_largeobject. */

#pragma once

#include "object_keys.h"

#include "executor/tuptable.h"
#include "utils/relcache.h"

/* Gives a slot the tuple of a pair. */
void object_tuple_show(Relation catalog, Pair pair, TupleTableSlot *slot);

/* Returns the pair for a tuple's columns. */
Pair object_tuple_pair(Oid catalog, const Datum *values, const bool *nulls);

/* Whether a ctid is that of a stored row of these catalogs. No row of a heap has such a one. */
bool object_ctid_is_stored(Relation table, ItemPointer ctid);

ItemPointerData object_ctid_of(Oid catalog, Bytes key);
Bytes object_ctid_key(Oid catalog, ItemPointer ctid);
