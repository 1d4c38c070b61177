/* What a serializable transaction has read, or found absent. Its commit has that checked (kv/gateway/read_sets.py). */

#pragma once

#include "../base/gateway.h"

/* Notes a read. Notes outlast ROLLBACK TO, since the client has seen the rows. */
void read_set_add_page(Span span, int rows);
void read_set_add_key(Bytes key);

bool read_set_has(Bytes key);

/* Locks the read relations again after ROLLBACK TO. A TRUNCATE changes no key, so only a lock keeps it away. */
void read_set_lock_relations(bool (*is_own_drop)(Bytes space));

/* Has a large read set checked while nobody waits for the transaction, which makes the commit's own check short. */
void read_set_check_early(Moment *moment);

/* Sends the read set to the gateway, before a commit with writes. */
void read_set_send(Moment moment);

void read_set_end(void);
