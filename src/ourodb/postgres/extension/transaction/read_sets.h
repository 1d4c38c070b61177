/* What a serializable transaction has read, or found absent. Its commit has that checked (kv/gateway/read_sets.py). */

#pragma once

#include "../base/gateway.h"

/* Notes outlast ROLLBACK TO, since the client has seen the rows. */
void read_set_add(Span span);
void read_set_add_key(Bytes key);

bool read_set_has(Bytes key);

/* Before a commit with writes. */
void read_set_send(Moment moment);

void read_set_end(void);
