/* Warns of an hnsw or ivfflat index that works here, but that pgvector would refuse when a dump is restored. */

#pragma once

#include "postgres.h"

#include "utils/relcache.h"

/* Takes any index that has just been built, and the number of its vectors. */
void pgvector_limits_warn(Relation index, double vector_count);
