/* Memory in a mapped temporary file, for a transaction that has outgrown the backend's own. Pointers stay valid. */

#pragma once

#include "postgres.h"

/* Whether the transaction has outgrown it. */
extern bool is_spilling;

/* Zeroed and aligned. It lasts until the transaction ends. */
void *spill_allocate(Size bytes);

/* Notes work on about so many bytes of it. Now and then the backend leaves its pages to the kernel. */
void spill_touch(Size bytes);

void spill_end(void);
