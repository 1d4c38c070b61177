/* Fetches the first rows of many partitions at once, where an Append or a MergeAppend would ask for each in turn. */

#pragma once

#include "../scan/cursor.h"

typedef struct AppendScans AppendScans;

/* Returns an empty list of the scans under an Append or a MergeAppend. */
AppendScans *append_scans_create(PlanState *node);

/* Adds the scan of a cursor, which lies under the child of this number. The children must come in their order. */
void append_scans_add(AppendScans *append, int child, Cursor *cursor);

/* Before a started cursor's first step: fetches for it and the coming scans, if the earlier ones missed the cache. */
void append_scans_fetch(Cursor *cursor);
