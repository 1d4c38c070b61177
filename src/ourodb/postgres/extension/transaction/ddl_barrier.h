/* Keeps a transaction's rows from other backends until they have its DDL too. */

#pragma once

#include "../base/bytes.h"

void embargo_init(void);

/* For each space that a transaction with DDL writes, before the store's commit. It ends with the transaction. */
void embargo_impose(Bytes prefix);

/* After a moment or the store's answer, waits until the space of the key is under no embargo. */
void embargo_wait(Bytes key);
