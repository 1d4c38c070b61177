/* A large transaction *flushes* its row locks, and before its commit its writes: the nodes then keep them on disk
 * instead of in memory. See docs/internals/large-transactions.md.
 */

#pragma once

#include "buffer.h"

/* Defines ourodb.escalation_keys. */
void flushes_init(void);

/* Before these keys are locked, moves (flushes) the transaction's earlier locks to the nodes' disks if there are many.
 * Returns whether it has.
 */
bool flushes_before_lock(const Pair *pairs, int count);

/* If the transaction has written many rows and index entries, sends them ahead to the nodes' disks as intents, and
 * notes their tables and indexes as flushed. Only the catalog may change later.
 */
void flushes_before_commit(void);

void flushes_end(void);
