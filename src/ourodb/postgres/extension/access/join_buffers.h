/* A *join buffer* holds the coming outer rows of a nested loop, so that its inner scan can fetch exactly their keys. */

#pragma once

#include "postgres.h"

#include "nodes/execnodes.h"

typedef struct JoinBuffer JoinBuffer;

/* Has a running join buffer its outer rows from the next on. False: it does so already, or that could be noticed. */
bool join_buffer_start(PlanState *root, NestLoopState *join);

/* Returns the buffer that holds a node's rows, or NULL. */
JoinBuffer *join_buffer_of(const PlanState *outer);

/* Gives the current row and the later ones, and returns their count. */
int join_buffer_rows(const JoinBuffer *buffer, MinimalTuple **rows);
