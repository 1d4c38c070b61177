/* Lets COPY FROM load a new or empty table. */

#pragma once

#include "../transaction/ctids.h"

/* Makes room in the buffer. The caller fills in `rows`, which keep their ctids until the next batch. */
BorrowedRows *copying_begin_batch(Relation table, int count, Row **rows);

/* Finishes a COPY, after the last batch and its triggers. */
void copying_finish(bool commits_next);
