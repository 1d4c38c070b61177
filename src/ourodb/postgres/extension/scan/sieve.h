/* Tells, from a stored row alone, that a scan's conditions reject it. The executor still tests the rows that pass. */

#pragma once

#include "../format/rows.h"

#include "nodes/execnodes.h"

typedef struct Sieve Sieve;

/* NULL if none of the scan's conditions fits. */
Sieve *sieve_create(ScanState *node);

/* How many of the first rows the conditions certainly reject. */
int sieve_count_rejected(Sieve *sieve, const Row *rows, int count);
