/* Global transaction ids, which rise over all servers. Only a transaction that asks for its id gets one. */

#pragma once

#include "../base/gateway.h"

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

/* The transaction's global id, or 0. */
uint64 global_xid_if_assigned(void);

/* Holds the xmin of later snapshots back, also if the transaction never asks for its id. */
void global_xid_before_write(void);

/* Takes an id if the cluster uses global ones, since a slot's reader may compare it with a snapshot. */
void global_xid_prepare_feed(void);

/* Keeps the transaction from getting an id that ends in these 32 bits. Only the last call counts. */
void global_xid_avoid(TransactionId xmin);

/* The global id of a transaction that runs on this server, for its local one. Any other id stays as it is. */
TransactionId global_xid_from_local(TransactionId xid);

/* Computes age(xid): for the last 32 bits of a global id by the global counter, and else as PostgreSQL does. */
int32 global_xid_age(TransactionId xid);

/* Reads which global xids were running at a closed moment. */
GlobalSnapshot global_snapshot_at(Moment moment);

XidOutcome global_xid_outcome(uint64 id);

/* Adds the deletion of the id's "open" key to the transaction's writes, so that the id ends with the commit. Raises
 * 40001 if another server has aborted the id.
 */
void global_xid_before_commit(void);

/* Ends the id of a transaction that has released its row locks. `is_in_store`: the store has committed it. */
void global_xid_end(bool is_in_store);
