/* What the access methods of tables and of indexes share. An index scan has its cursor in `opaque`. */

#pragma once

#include "../scan/cursor.h"
#include "../scan/samples.h"

#include "access/relscan.h"

typedef struct {
    TableScanDescData base;
    Cursor *cursor;
    List *branches; /* Of a bitmap scan, and the position of the one that runs. */
    int branch;
    Sample *sample;
    double row_weight; /* For ANALYZE. */
} TableScan;

typedef struct {
    IndexFetchTableData base;
    const Row *found; /* By the index scan, if the fetch belongs to one. */
} IndexFetch;
