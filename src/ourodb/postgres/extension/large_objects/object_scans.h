/* Gives all readers of pg_largeobject_metadata and pg_largeobject the rows of the store. */

#pragma once

#include "postgres.h"

#include "access/genam.h"

void object_scans_init(void);

/* Names the functions that an extension's library must call in place of the heap's. */
void object_scans_list_imports(void (*add)(const char *symbol, pg_funcptr_t replacement));

/* index_method.c calls these for each scan of a local index. They do nothing unless it belongs to these catalogs. */
IndexScanDesc object_search_begin(IndexScanDesc scan);
void object_search_reset(IndexScanDesc scan);

/* Whether object_search_step answers a scan, in place of the local index. */
bool object_search_is_stored(IndexScanDesc scan);
bool object_search_step(IndexScanDesc scan, ScanDirection direction);
