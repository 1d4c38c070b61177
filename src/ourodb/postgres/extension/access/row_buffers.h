/* A *row buffer* stands between a plan's node and its parent, and holds rows that the node has given early. The parent
 * then gets them one by one, in their order. run_ahead.h says when that is allowed.
 */

#pragma once

#include "../base/bytes.h"

#include "nodes/execnodes.h"

/* The row that an upsert's locked batch (upserts.c) has found in a new row's way. */
typedef struct {
    Oid table;
    Bytes key; /* It has none if there is no such row, or if that is an earlier row of the batch. */
} UpsertOutcome;

typedef struct RowBuffer {
    dlist_node link;
    MemoryContextCallback on_free;
    PlanState *node;
    ExecProcNodeMtd own_function; /* The node's function for its next row, which `stand_in` has replaced. */
    ExecProcNodeMtd stand_in;
    TupleTableSlot *slot;
    MemoryContext memory; /* Holds the rows, and lasts until the buffer is filled again. */
    MinimalTuple *rows;
    UpsertOutcome *outcomes; /* For each row of an upsert's input; or NULL. */
    int count;
    int count_max;    /* Where the filling ends. An observer may lower it. */
    int position;     /* The position of the next row. */
    bool has_ended;   /* The node has no rows after these. */
    bool is_wanted;   /* A scan needs the coming rows for its keys, even if the buffer's owner doesn't. */
    ErrorData *error; /* What the node has raised after these rows, or NULL. */
} RowBuffer;

/* Sees each row before it joins the buffer, in the buffer's memory. An error counts as an error of the node. */
typedef void (*RowObserver)(RowBuffer *buffer, TupleTableSlot *row);

/* Gives a node a buffer, in a zeroed structure of this size that begins with the RowBuffer. */
void *row_buffer_create(PlanState *node, Size size);

/* Returns a node's buffer, or NULL. */
RowBuffer *row_buffer_of(const PlanState *node);

/* Has the parent call `stand_in` for the node's next rows, until row_buffer_detach. */
void row_buffer_attach(RowBuffer *buffer, ExecProcNodeMtd stand_in);
void row_buffer_detach(RowBuffer *buffer);

static inline bool row_buffer_is_empty(const RowBuffer *buffer) { return buffer->position == buffer->count; }

/* Asks a buffer's owner to fill it, if that is harmless. False: it has rows already, or was asked before. */
bool row_buffer_want(RowBuffer *buffer);

/* Goes on after the rows of an empty buffer: returns the node's next row, or NULL at its end, or raises its error. */
TupleTableSlot *row_buffer_pull(RowBuffer *buffer);

/* Fills an empty buffer with the row that was just pulled, and with the next ones. `observe` may be NULL. */
void row_buffer_fill(RowBuffer *buffer, TupleTableSlot *first, int count_max, RowObserver observe);

/* Takes the next row from a buffer that isn't empty. */
TupleTableSlot *row_buffer_take(RowBuffer *buffer);

/* In PG_CATCH, after work that the plan would have done later: returns the error if the statement can go on without an
 * abort, and else raises it again. It switches to `memory`, which gets the error.
 */
ErrorData *error_catch_early(MemoryContext memory);
