/* The rows that any of several searches finds, for `a = 1 OR b = 2`. PostgreSQL plans this as a bitmap scan. */

#pragma once

#include "methods.h"

#include "nodes/tidbitmap.h"

/* Adds the search of an index scan to a bitmap. */
void bitmap_scan_add(IndexScanDesc scan, TIDBitmap *bitmap);

/* Moves the scan's cursor to the next row of its bitmap. False: there is none. */
bool bitmap_scan_step(TableScan *scan, bool *needs_test);

/* Frees the searches that the scan has taken from its bitmap. */
void bitmap_scan_reset(TableScan *scan);

void bitmap_scan_end(void);
