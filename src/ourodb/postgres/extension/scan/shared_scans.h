/* Divides the keys of one search among the processes of a parallel plan. */

#pragma once

#include "../transaction/transaction.h"
#include "search.h"

/* What the processes of a scan have in common. It lies in the plan's shared memory. */
typedef struct SharedScan SharedScan;

/* One process's state in a shared scan. */
typedef struct ScanShare ScanShare;

Size shared_scan_bytes(void);

/* Prepares a shared scan, or starts it again. No process may be reading it. */
void shared_scan_init(SharedScan *shared);

/* Joins a shared scan, and returns the process's share, in the current memory context. `is_ordered`: each process has
 * to get its rows in the order of their keys.
 *
 * Only one span without a sorting can be divided. For any other search the result is NULL: the first process then reads
 * it as usual, and the later ones get an empty `search`.
 */
ScanShare *shared_scan_join(SharedScan *shared, Search *search, bool is_ordered);

/* Reads a page that no other process gets, which may be empty. False: nothing is left for this process. */
bool shared_scan_read(ScanShare *share, ReadView view, int count_max, Pair **pairs, int *count);
