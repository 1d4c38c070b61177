/* Global transaction ids, which rise over all servers. Only a transaction that asks for its id gets one. */

#pragma once

#include "../base/gateway.h"

#include "nodes/pg_list.h"

typedef struct {
    uint64 xmin;
    uint64 xmax;
    uint64 *open; /* Ascending. */
    int open_count;
} GlobalSnapshot;

typedef enum { XID_FORGOTTEN, XID_IN_PROGRESS, XID_COMMITTED, XID_ABORTED, XID_IN_FUTURE } XidOutcome;

void global_xids_init(void);

/* Returns the transaction's id, and takes one if it has none. */
uint64 global_xid_assign(void);

uint64 global_xid_after(uint64 id);

/* The transaction's global id, or 0. */
uint64 global_xid_if_assigned(void);

/* Returns the id of a savepoint's rows, for its local one. It takes one only if `takes`, and else may return the
 * transaction's. As in PostgreSQL, it is greater than that, and no snapshot lists it.
 */
TransactionId global_xid_of_savepoint(TransactionId local, bool takes);

/* The ids that global_xid_of_savepoint has taken. */
List *global_xids_of_savepoints(void);

/* Holds the xmin of later snapshots back, also if the transaction never asks for its id. */
void global_xid_before_write(void);

/* Returns the global writer for a new row: the transaction's id, or else a bound. That is lower than all ids that are
 * given out later, and no lower than the xmin of any snapshot that the row's commit follows.
 */
TransactionId global_xid_for_row(void);

/* Whether the transaction has written a row before it had an id. */
bool global_xid_has_stored_bounds(void);

/* Returns the lowest bound, which precedes all global ids. From now on the cluster uses these. */
uint64 global_xid_first(void);

/* Makes the bounds of all servers exceed the ids and bounds that there have been so far. */
void global_xid_pass_bounds(void);

/* Whether the last 32 bits are those of a bound, if they lie among the global ids. Only odd ids are given out. */
static inline bool global_xid_is_bound(TransactionId xid) { return xid % 2 == 0; }

/* Takes an id if the cluster uses global ones, since a slot's reader may compare it with a snapshot. */
void global_xid_prepare_feed(void);

/* Keeps the transaction from getting an id that ends in these 32 bits. Only the last call counts. */
void global_xid_avoid(TransactionId xmin);

/* The global id of a transaction that runs on this server, for its local one. Any other id stays as it is. */
TransactionId global_xid_from_local(TransactionId xid);

/* Computes age(xid): for the last 32 bits of a global id by the global counter, and else as PostgreSQL does. If
 * they could be either, `is_xmin` decides for the global id.
 */
int32 global_xid_age(TransactionId xid, bool is_xmin);

/* Reads which global xids were running at a closed moment. */
GlobalSnapshot global_snapshot_at(Moment moment);

/* Whether this transaction has called that. */
bool global_snapshot_was_shown(void);

XidOutcome global_xid_outcome(uint64 id);

/* Adds the deletion of the id's "open" key to the transaction's writes, so that the id ends with the commit. Raises
 * 40001 if another server has aborted the id.
 */
void global_xid_before_commit(void);

/* Ends the id of a transaction that has released its row locks. `is_in_store`: the store has committed it. */
void global_xid_end(bool is_in_store);
