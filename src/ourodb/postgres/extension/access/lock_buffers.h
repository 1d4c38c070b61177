/* A *lock buffer* holds the coming input of a node that locks rows, so that one request can lock many of them. */

#pragma once

#include "foreseen_locks.h"
#include "row_buffers.h"

typedef struct LockingBuffer LockingBuffer;

/* Gives a LockRows node, or a ModifyTable that changes existing rows, a buffer. Returns NULL for any other node.
 * `foreseen` begins as NIL, and is the same for all nodes of a plan.
 */
LockingBuffer *lock_buffer_create(PlanState *root, PlanState *node, List **foreseen);

/* For a scan right below the buffer, which may be NULL: whether the buffer already holds rows that aren't locked yet.
 * The scan must not lock later rows before those.
 */
bool lock_buffer_is_filling(const LockingBuffer *buffer);

/* For the same scan: whether it is read before anybody knows how many of its rows will be locked. */
bool lock_buffer_is_exploring(const LockingBuffer *buffer);

/* For the same scan: how many of its next rows the plan is sure to try to lock, at least 1. */
int lock_buffer_wanted_rows(LockingBuffer *buffer);
