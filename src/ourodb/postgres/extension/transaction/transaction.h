/* PostgreSQL's transaction in the store: its reads, locks and writes. A rollback to a savepoint undoes all of them. */

#pragma once

#include "../base/gateway.h"

#include "utils/snapshot.h"

/* A read sees the store as of a moment, and over it what this transaction's commands before `command` wrote. */
typedef struct {
    Moment *moment;
    CommandId command;
} ReadView;

/* The newest values, and all writes of this transaction. */
ReadView view_newest(void);

/* What a snapshot sees. The view lasts as long as the snapshot and the current memory context. */
ReadView view_of(Snapshot snapshot);

/* Gives a view the present time as its snapshot timestamp, which it would otherwise get with its first read. False: it
 * already had one.
 */
bool view_begin(ReadView view);

/* At REPEATABLE READ, takes the transaction's read timestamp once PostgreSQL has taken its snapshot. True: it just has.
 */
bool transaction_begin_moment(void);

/* Gives a parallel worker's snapshot the moment of its leader. At REPEATABLE READ its later snapshots have that too. */
void transaction_follow(Snapshot snapshot, Moment moment);

/* Like the gateway's reads, with this transaction's writes. */
int transaction_get_some(ReadView view, Pair *pairs, int count);
Bytes transaction_get_one(ReadView view, Bytes key);
void transaction_get(ReadView view, Pair *pairs, int count);
int transaction_scan(ReadView view, Span *span, bool is_backward, int count_max, Pair **pairs);
/* Like transaction_scan for each of several spans of one space, usually in one request. */
Scanned *transaction_scan_each(ReadView view, const Span *spans, int count, bool is_backward, int count_max);

/* Returns the snapshot timestamp of the last read of rows or entries, or one just after a later lock. */
Moment transaction_last_read(void);

/* Locks a key, and returns its value in the newest view. */
Bytes transaction_lock(Bytes key, LockTupleMode mode, int flags);

/* Like gateway_lock, but asks only for what the transaction lacks. The values are the store's, without own writes. */
bool transaction_lock_stored(Pair *pairs, int count, LockTupleMode mode, int flags);

/* Locks the first `free_count` of these ascending keys that have a value and no other holder. The transaction must lack
 * all these locks. The held keys get no value, nor do those after the last locked one. False: it has locked none.
 */
bool transaction_lock_first_free(Pair *pairs, int count, LockTupleMode mode, int free_count);

/* Locks rows that the transaction has read. It keeps no lock on a key that now has another row, or none. */
bool transaction_lock_rows(Pair *rows, int count, LockTupleMode mode, int flags);

/* Undoes what the last successful transaction_lock_stored took of these keys. It overwrites `pairs`. */
void transaction_give_back(Pair *pairs, int count);

/* The same for the call before that one, once all of the last call's locks have been given back. The two calls must have
 * no key in common.
 */
void transaction_give_back_earlier(Pair *pairs, int count);

/* Copies a write into the buffer; NO_BYTES deletes. The commit locks the key if the transaction has not. */
void transaction_put(Bytes key, Bytes value);

/* The commit drops a space, or all spaces under a shorter prefix, and leaves out the writes to them. */
void transaction_drop_space(Bytes prefix);

/* From now on an error after the store's commit ends the whole server, whose catalog would be behind the store's. */
void transaction_changes_catalog(void);

/* Notes that the commit changes more of the catalog than statistics and large objects. It then raises the DDL barrier,
 * at which new statements wait until the local catalog has the change.
 */
void transaction_changes_definitions(void);

/* Does the slow part of a large commit in advance, once the rows of tables are complete. */
void transaction_flush(void);

/* Does the slow part of a serializable transaction's validation, before it takes anything that others wait for. */
void transaction_check_reads(void);

/* Commits in the store. */
void transaction_commit(void);

/* Undoes the subtransactions from `first` on. */
void transaction_roll_back(SubTransactionId first);

/* Forgets the transaction, after PostgreSQL's own commit or abort. */
void transaction_end(bool is_committed);

/* Notes that a new space was filled from the newest keys of another, and not from those of the transaction's snapshot. */
void transaction_fill_from(Bytes prefix, Bytes source);
