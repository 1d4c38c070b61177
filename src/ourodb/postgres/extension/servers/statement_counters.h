/* Sums pg_stat_statements over all servers. */

#pragma once

#include "postgres.h"

#include "fmgr.h"

void statement_counters_init(void);

/* Returns what takes the place of a function of pg_stat_statements, by its name in the library. NULL: this session
 * gets the library's own.
 */
PGFunction statement_counters_replacement(const char *symbol);
