/* Lets backends share one request for a moment. */

#pragma once

#include "postgres.h"

void ticks_init(void);

/* Calls `ask`, or waits until another backend's call has begun and returned. */
void ticks_share(void (*ask)(uint64 *moment), uint64 *moment);
