/* Decides when a vector index needs new centres. */

#pragma once

#include "postgres.h"

#include "utils/relcache.h"

/* Whether a valid index with lists should be rebuilt. It looks at a random sample, so a later call may differ. */
bool training_is_due(Relation index);
