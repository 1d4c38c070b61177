/* Row locks, loads and commits at the gateway. */

#pragma once

#include "moments.h"

#include "nodes/lockoptions.h"

/* Raises 55P03 once lock_timeout has passed. */
void gateway_check_lock_timeout(TimestampTz since);

/* Locks distinct keys for the current subtransaction, and fills in their newest values. False: FLAG_NO_WAIT failed. */
bool gateway_lock(Connection connection, Pair *pairs, int count, LockTupleMode mode, int flags);

/* Like gateway_lock on the main connection. With FLAG_FIRST_FREE, a `free_count` other than 0 asks for so many keys. */
bool gateway_lock_some(Pair *pairs, int count, LockTupleMode mode, int flags, int free_count);

/* Releases the locks of the subtransactions from one on. InvalidSubTransactionId ends the store's transaction. */
void gateway_unlock(Connection connection, SubTransactionId first);

/* How often this backend has heard that a lock makes it wait. */
uint64 gateway_wait_count(void);

/* Undoes what the last lock of the main connection took of these keys. */
void gateway_give_back(const Pair *pairs, int count);

/* Flushes ascending writes of the coming commit, or without any the locks of the main connection. */
void gateway_flush(const Pair *writes, int count);

/* Whether some locks of the main connection were flushed, perhaps because a node was short of room. */
bool gateway_has_flushed(void);

bool gateway_has_locks(Connection connection);

/* Writes ascending keys of one new space. The next request waits for that, and raises its error. */
void gateway_load(const Pair *pairs, int count);

/* Has the next commit of the main connection check that no key of these ascending spans has changed since a moment.
 * With FLAG_EARLY it also waits for such a check now, and raises 40001 if that fails.
 */
void gateway_send_reads(Moment moment, const Span *spans, int count, int flags);

/* Commits spaces' `fates` and ascending `writes`, and returns the time. No interrupt ends the wait for the outcome.
 * A commit of the main connection includes the writes of gateway_flush.
 */
Moment gateway_commit(Connection connection, const Pair *fates, int fate_count, const Pair *writes, int write_count);
