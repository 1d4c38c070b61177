/* Memory in a mapped temporary file, for a transaction that has outgrown the backend's own. Pointers stay valid.
 *
 * The file's pages belong to the kernel's page cache, which writes them out and evicts them when memory is short. They
 * stay mapped until then, so `top` counts them for the backend. Unmapping them would free no memory, and index keys in
 * random order would then each cost a page fault when they are added, and another when the commit reads them.
 */

#pragma once

#include "postgres.h"

#include "bounds.h"

/* Whether the transaction has outgrown the backend's memory. */
extern bool is_spilling;

/* Returns zeroed and aligned memory. It lasts until the transaction ends. */
void *spill_allocate(Size bytes);

/* Allocates from the other end of the room, so that whole pages stay aligned. */
void *spill_allocate_page(Size bytes);

void spill_end(void);
