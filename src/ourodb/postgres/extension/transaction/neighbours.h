/* Reads the rows between a space's misses into the cache, so that it needs no miss for each key. */

#pragma once

#include "../base/gateway.h"

void neighbours_init(void);

/* After a request for so many holes, of which one was at this key. Returns the bytes that it has read; mostly none. */
Size neighbours_fetch(Moment moment, Bytes key, int hole_count);
