/* A *lock buffer* holds the coming input of a node that locks rows, so that one request can lock many of them. */

#pragma once

#include "row_buffers.h"

typedef struct LockingBuffer LockingBuffer;

/* Gives a LockRows node, or a ModifyTable that changes existing rows, a buffer. Returns NULL for any other node. */
LockingBuffer *lock_buffer_create(PlanState *root, PlanState *node);

/* For a scan right below the buffer, which may be NULL: whether the buffer already holds rows that aren't locked yet.
 * The scan must not lock later rows before those.
 */
bool lock_buffer_is_filling(const LockingBuffer *buffer);

/* For the same scan: whether each row has to be locked in its turn (lock_order.h). */
bool lock_buffer_keeps_order(const LockingBuffer *buffer);

/* For the same scan: how many of its next rows the plan is sure to try to lock, at least 1. */
int lock_buffer_wanted_rows(LockingBuffer *buffer);
