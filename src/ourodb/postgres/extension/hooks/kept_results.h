/* Gives functions and the leaders of parallel plans the bytes of long values, in place of pointers. */

#pragma once

#include "postgres.h"

#include "tcop/dest.h"

typedef struct {
    DestReceiver base;
    DestReceiver *next;
} FetchingReceiver;

/* Whether a column that the slot has deformed, counted from 0, is a pointer to a long value. */
bool slot_has_pointer(TupleTableSlot *slot, int column);

/* The receiver for one run of a plan: `next` itself, or one in `room` that leads to it. */
DestReceiver *kept_results_receiver(DestReceiver *next, FetchingReceiver *room);
