/* Serves clients that read a table in ranges of pages, as Airbyte, DuckDB and pgcopydb do. */

#pragma once

void ctid_ranges_init(void);
