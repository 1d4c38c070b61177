/* Lets the triggers of foreign keys ask the store once for many rows. */

#pragma once

#include "postgres.h"

#include "storage/itemptr.h"
#include "utils/relcache.h"

/* Wraps PostgreSQL's triggers of foreign keys. */
void foreign_keys_init(void);

/* Notes that a version of a row has been deleted, or has lost a key to which children may refer. */
void foreign_keys_note_parent(Relation table, ItemPointer ctid);
