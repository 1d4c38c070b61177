/* The transactions that write before they have a global id, or never get one. A snapshot's xmin must not pass them. */

#pragma once

#include "../base/gateway.h"

/* The least and the greatest bound of some writers; 0 if there are none. */
typedef struct {
    uint64 least;
    uint64 greatest;
} WriterBounds;

void writers_init(void);

/* Notes that all global ids before this one have been given out. */
void writers_note_next_xid(uint64 next);

/* Whether this server has heard of any global id. */
bool writers_know_xids(void);

/* Counts the transaction as a writer from now on. */
void writer_begin(void);

/* Notes that the transaction shows its local id. False: it must not, since global ids are in use. */
bool writer_try_local_xid(void);

void writer_end(bool is_in_store);

/* Asks all servers for the writing transactions that may have been open at the timestamp `moment`, at which `next` was
 * the next xid.
 */
WriterBounds writers_at(Moment moment, uint64 next);

/* The next global id as far as this server knows, or 0 if it knows of none. */
uint64 writers_next_xid(void);

/* Tells all servers the next global id, so that no later bound is lower. */
void writers_announce(uint64 next);
