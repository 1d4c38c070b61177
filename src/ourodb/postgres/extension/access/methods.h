/* What the access methods of tables and of indexes share. An index scan has its cursor in `opaque`. */

#pragma once

#include "../scan/cursor.h"
#include "../scan/samples.h"

#include "access/relscan.h"

typedef struct {
    TableScanDescData base;
    Cursor *cursor;
    List *branches; /* A bitmap scan's branches, and the position of the running one. */
    int branch;
    struct Candidates *candidates; /* The candidates from GIN indexes, or NULL. */
    Sample *sample;
    struct Analysis *analysis;
} TableScan;

typedef struct {
    IndexFetchTableData base;
    const Row *found;            /* The row that an index scan has found, if any. */
    bool is_shown;               /* That scan has put it into its node's slot. */
    MemoryContext values_memory; /* For an index-only scan. */
} IndexFetch;

/* What the nodes of index scans, index-only scans and bitmap index scans all have, under different names. */
typedef struct {
    Relation index;
    IndexScanDesc *scan;
    IndexScanInstrumentation *counts;
    ScanKey keys;
    int key_count;
    IndexRuntimeKeyInfo *computed;
    int computed_count;
} IndexNode;

static inline bool is_index_node(const void *node) {
    return IsA(node, IndexScanState) || IsA(node, IndexOnlyScanState);
}

static inline IndexNode index_node_of(ScanState *node) {
    if (IsA(node, IndexOnlyScanState)) {
        IndexOnlyScanState *only = (IndexOnlyScanState *)node;
        return (IndexNode){only->ioss_RelationDesc,  &only->ioss_ScanDesc,   &only->ioss_Instrument,
                           only->ioss_ScanKeys,      only->ioss_NumScanKeys, only->ioss_RuntimeKeys,
                           only->ioss_NumRuntimeKeys};
    }
    if (IsA(node, BitmapIndexScanState)) {
        BitmapIndexScanState *bitmap = (BitmapIndexScanState *)node;
        return (IndexNode){bitmap->biss_RelationDesc,  &bitmap->biss_ScanDesc,   &bitmap->biss_Instrument,
                           bitmap->biss_ScanKeys,      bitmap->biss_NumScanKeys, bitmap->biss_RuntimeKeys,
                           bitmap->biss_NumRuntimeKeys};
    }
    IndexScanState *scan = castNode(IndexScanState, node);
    return (IndexNode){scan->iss_RelationDesc, &scan->iss_ScanDesc,   &scan->iss_Instrument,   scan->iss_ScanKeys,
                       scan->iss_NumScanKeys,  scan->iss_RuntimeKeys, scan->iss_NumRuntimeKeys};
}
