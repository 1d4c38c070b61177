/* What a plan will do with the rows of its scans. Advice saves memory and requests; a scan is right without it. */

#pragma once

#include "../scan/cursor.h"

#include "executor/execdesc.h"

/* Opens the plan's scans of stored tables, and advises them. `owns_moment`: the plan has just taken its moment. */
void advice_give(QueryDesc *query, bool owns_moment);

/* Answers a started search of one row with the lock that the plan would ask for next, where that is allowed. */
void advice_read_by_lock(Cursor *cursor);
