/* The rows that this server's workers have taken with SKIP LOCKED, so that the others skip them without a request. */

#pragma once

#include "../format/rows.h"

#include "access/tableam.h"

void taken_rows_init(void);

/* Notes a row before its lock is requested. TM_WouldBlock: another transaction holds this version of the row, or is
 * asking for it. TM_Deleted: that one has deleted it, and committed.
 */
TM_Result taken_rows_add(Relation table, Row row, LockTupleMode mode);

/* Called after the delete of any row. */
void taken_rows_note_delete(Relation table, Row row);

/* Removes a row's note, after a request that hasn't got the lock. */
void taken_rows_remove(Row row);
