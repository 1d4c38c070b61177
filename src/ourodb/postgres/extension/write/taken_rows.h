/* The rows that this server's workers have taken with SKIP LOCKED, so that the others skip them without a request. */

#pragma once

#include "../format/rows.h"

#include "nodes/lockoptions.h"

void taken_rows_init(void);

/* Before the request. False: another transaction holds this version of the row, or is asking for it. */
bool taken_rows_add(Relation table, Row row, LockTupleMode mode);

/* After a request that hasn't got the lock. */
void taken_rows_remove(Row row);
