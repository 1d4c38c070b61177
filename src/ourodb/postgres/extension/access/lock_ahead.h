/* Locks the rows of an UPDATE or a DELETE in batches, before the executor asks for each. */

#pragma once

#include "../scan/cursor.h"

/* Locks those of a scan's next rows that its plan is going to change, and takes the values from those that it rejects.
 */
void lock_rows_ahead(Cursor *cursor, Row *rows, int count);
