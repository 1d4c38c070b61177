/* Gives functions the bytes of long values, in place of pointers. */

#pragma once

#include "postgres.h"

#include "tcop/dest.h"

typedef struct {
    DestReceiver base;
    DestReceiver *next;
} FetchingReceiver;

/* The receiver for one run of a plan: `next` itself, or one in `room` that leads to it. */
DestReceiver *kept_results_receiver(DestReceiver *next, FetchingReceiver *room);
