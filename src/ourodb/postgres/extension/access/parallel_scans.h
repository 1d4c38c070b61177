/* Starts the scans that the processes of a parallel plan share. */

#pragma once

#include "../scan/cursor.h"

/* Keeps the ScanPlan of a parallel-aware node until its scan starts, or its query's memory goes. */
void parallel_scan_expect(const ScanPlan *plan);

/* Gives a starting scan of a table or an index its ScanPlan, if its node is parallel-aware. Returns the snapshot by
 * which the scan has to read, which is `own` for any other scan.
 */
Snapshot parallel_scan_prepare(Cursor *cursor, const void *scan, Snapshot own);
