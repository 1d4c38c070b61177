/* Lets queries insert, update, delete and lock the rows of pg_largeobject_metadata and pg_largeobject. */

#pragma once

#include "postgres.h"

#include "access/htup.h"
#include "utils/relcache.h"

void object_changes_init(void);

/* Replaces a stored row for C code. Without a ctid it inserts, and without a tuple it deletes. The tuple gets its ctid. */
void object_change_row(Relation catalog, ItemPointer ctid, HeapTuple tuple);
