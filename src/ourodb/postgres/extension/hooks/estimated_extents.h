/* PostGIS's ST_EstimatedExtent for stored tables. */

#pragma once

#include "postgres.h"

#include "fmgr.h"

/* Takes the place of ST_EstimatedExtent([schema,] table, column [, parent_only]). */
Datum estimated_extent(PG_FUNCTION_ARGS);
