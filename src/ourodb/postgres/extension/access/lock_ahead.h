/* Locks the rows of an UPDATE or a DELETE in batches, and the first free ones for SKIP LOCKED, before the executor asks for each. */

#pragma once

#include "../scan/cursor.h"

/* Locks those of a scan's next rows that its plan is going to change, and takes the values from those that it rejects.
 */
void lock_rows_ahead(Cursor *cursor, Row *rows, int count);

/* Locks the first of a scan's next rows that its plan accepts and nobody holds, as many as the plan is sure to want. It
 * takes the values from the rejected, held and deleted ones before them. Returns how many rows it has judged, at least
 * 1. It leaves any other case to the lock buffer and the executor.
 */
int lock_first_free(Cursor *cursor, Row *rows, int count);
