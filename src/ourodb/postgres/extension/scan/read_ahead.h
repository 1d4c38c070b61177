/* Spares the requests of repeated lookups in one table or index, whatever computes their keys. */

#pragma once

#include "../transaction/transaction.h"

/* Defines ourodb.read_ahead. */
void read_ahead_init(void);

/* Called after a scan has read a few keys of one space with a request. May read the keys around one into the cache. */
void read_ahead_after_miss(Moment moment, const Pair *pairs, int count);
/* Called after the cache has answered such a read, with its first key. */
void read_ahead_after_hit(Bytes key);
