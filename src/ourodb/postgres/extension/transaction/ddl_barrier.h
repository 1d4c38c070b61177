/* Keeps a transaction's rows from other backends until they have its DDL too. */

#pragma once

#include "../base/bytes.h"

void ddl_barrier_init(void);

/* For each space that a transaction with DDL writes, before the store's commit. It ends with the transaction. */
void ddl_barrier_raise(Bytes prefix);

/* After a moment or the store's answer, waits until the space of the key has no barrier. */
void ddl_barrier_wait(Bytes key);
