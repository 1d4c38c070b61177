/* Turns the changes of published tables into items of the transaction's list, while the database has a slot. */

#pragma once

#include "postgres.h"

#include "../format/rows.h"

void capture_init(void);

/* `former` is the row that an update or a delete ends, or NO_BYTES. `next` is the new row, or NULL. */
void capture_change(Relation table, Bytes former, TupleTableSlot *next);

/* When a table gets new storage. A TRUNCATE is then between its triggers. */
void capture_truncation(void);
