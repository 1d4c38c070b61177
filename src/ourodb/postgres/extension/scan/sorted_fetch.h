/* Fetches the scattered rows of many index entries in the order of their keys. */

#pragma once

#include "../transaction/transaction.h"
#include "prefetch.h"

/* How many entries a scan should collect for its next page, judging by the rows of its last. 0: a usual page. */
int sorted_fetch_size(Rows last_page);

/* Whether the current memory context has room for further entries, if their rows are to fit too. */
bool sorted_fetch_has_room(void);

/* Gives each row its value. False: the rows don't fit into memory together, and some have none. */
bool sorted_fetch(ReadView view, Rows rows);
