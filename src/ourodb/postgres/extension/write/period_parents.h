/* Finds the parents of many children by a foreign key with a PERIOD. */

#pragma once

#include "../scan/prefetch.h"

/* `keys` has a Sought for each child, in the index's order and with its types. Adds the keys of the stored parents that
 * overlap any of them, perhaps not all, and leaves in the cache what PostgreSQL's query for each child will read.
 */
void period_parents_add(Rows *found, Relation parents, Relation index, List *keys);
