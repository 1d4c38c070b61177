/* The store commits first, and PostgreSQL afterwards. This file keeps what clients learn of the two in agreement. */

#pragma once

#include "../base/gateway.h"

#include "nodes/pg_list.h"
#include "utils/snapshot.h"

/* Commits PostgreSQL's transaction in the store, as gateway_commit. Each error afterwards ends the connection. */
Moment commit_in_store(const Pair *fates, int fate_count, const Pair *writes, int write_count);

/* After PostgreSQL's own commit or abort, and before its locks end. Returns whether the store has committed. */
bool commit_end(bool is_committed);
