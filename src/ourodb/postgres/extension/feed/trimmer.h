/* The worker that deletes what no slot needs, and gives up the slots that are too far behind. */

#pragma once

#include "postgres.h"

/* Defines ourodb.slot_timeout. */
void trimmer_init(void);

PGDLLEXPORT void ourodb_trimmer(Datum argument);
