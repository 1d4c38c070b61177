/* Serves clients that copy a table out in ranges of pages, as DuckDB does once relpages exceeds a thousand. */

#pragma once

void ctid_ranges_init(void);
