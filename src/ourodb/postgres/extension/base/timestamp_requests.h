/* Lets backends share one request for a moment. */

#pragma once

#include "postgres.h"

void timestamp_requests_init(void);

/* Calls `ask`, or waits until another backend's call has begun and returned. */
void timestamp_requests_share(void (*ask)(uint64 *moment), uint64 *moment);

/* The same, but any call will do that began at `since_ns` or later, even if it has returned long ago. */
void timestamp_requests_share_since(int64 since_ns, void (*ask)(uint64 *moment), uint64 *moment);
/* The clock of `since_ns`, which all processes of the machine share. */
int64 timestamp_requests_now_ns(void);
