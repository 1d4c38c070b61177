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

/* Whether this session could have given a ctid to a row of these catalogs. */
bool object_ctid_names_row(ItemPointer ctid);

ItemPointerData object_ctid_of(Oid catalog, Bytes key);
Bytes object_ctid_key(Oid catalog, ItemPointer ctid);

/* C code reads a row, modifies a copy, and writes that by its ctid, which names no version. It must not overwrite a change
 * that it hasn't seen. So a tuple gets a checksum of its value along with its ctid. One that was formed anew has none, and
 * is never outdated.
 */
void object_tuple_mark(Oid catalog, Pair pair, HeapTuple tuple);
bool object_tuple_is_outdated(HeapTuple tuple, ItemPointer ctid, Bytes newest);
