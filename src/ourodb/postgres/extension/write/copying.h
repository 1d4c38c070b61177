/* COPY of any size. */

#pragma once

#include "../transaction/ctids.h"

/* Makes room in the buffer. The caller fills in `rows`, which keep their ctids until the next batch. */
BorrowedRows *copying_begin_batch(Relation table, int count, Row **rows);

/* After the last batch and its triggers. */
void copying_finish(bool commits_next);
