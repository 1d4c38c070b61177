/* The table access method's part in ANALYZE and VACUUM. */

#pragma once

#include "postgres.h"

#include "access/tableam.h"

bool analyze_next_block(TableScanDesc scan, ReadStream *pages);
bool analyze_next_row(TableScanDesc scan, TransactionId oldest, double *live, double *dead, TupleTableSlot *slot);

/* Renews a table's estimates. There is nothing to clean. */
void vacuum_table(Relation table, struct VacuumParams *parameters, BufferAccessStrategy strategy);
