/* Sums the counters of tables and indexes over all servers, for pg_stat_all_tables and its relatives. */

#pragma once

#include "../transaction/row_counts.h"

/* Forgets the sums, also those of databases, so that the next reader asks the servers again. */
void table_counters_clear_snapshot(void);

void table_counters_init(void);

/* Returns a table's row counts, with the latest commits of all servers. */
RowCounts table_counters_rows(Oid table);
