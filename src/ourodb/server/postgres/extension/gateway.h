/* The client of the seat's gateway. replication/ranges/open_transactions/protocol.py defines the requests.
 *
 * A refusal raises an ERROR, and a lost connection is FATAL. Results lie in the current memory context, unaligned.
 */

#pragma once

#include "bytes.h"

#include "nodes/lockoptions.h"

typedef uint64 Moment;

#define MOMENT_NEW ((Moment)0)
#define MOMENT_NEWEST PG_UINT64_MAX

/* A deletion which tells later locks that the row has another key. */
#define VALUE_MOVED ((Bytes){"", 0})

#define FATE_MADE ((Bytes){"m", 1})
#define FATE_DROPPED ((Bytes){"d", 1})

/* The gateway's bounds, as in limits.py. */
enum { KEY_BYTES_MAX = 16 << 10, VALUE_BYTES_MAX = 3 << 20, COMMIT_BYTES_MAX = 64 << 20 };

enum { LOCK_NO_WAIT = 2, LOCK_IF_PRESENT = 4, LOCK_IF_ABSENT = 8 };

/* A backend has two connections, and each has its own transaction in the store. */
typedef enum {
    CONNECTION_MAIN, /* PostgreSQL's transaction: only transaction.c locks and commits here. */
    CONNECTION_SIDE, /* For what no rollback undoes. An abort of any (sub)transaction releases its locks. */
} Connection;

/* Defines ourodb.socket and ourodb.seat. */
void gateway_init(void);

/* Whether ourodb.socket is set. */
bool gateway_is_configured(void);

/* The keys that a transaction may lock and write. */
int gateway_keys_max(void);

Moment gateway_moment(void);

/* The cluster's feature level, for release.c. */
int gateway_level(void);

/* The bytes of a space, or of the live spaces under a shorter prefix, each rounded up to the unit. */
int64 gateway_size(Bytes prefix, int unit);

/* Fills in the values. Like gateway_scan, it replaces MOMENT_NEW by the moment that the gateway took. */
void gateway_get(Connection connection, Moment *moment, Pair *pairs, int count);

/* Fills in as many of the first values as one answer holds, and returns their count. */
int gateway_get_some(Connection connection, Moment *moment, Pair *pairs, int count);

/* Reads the next pairs of a span, perhaps none, and shrinks the span. Returns their count. */
int gateway_scan(Connection connection, Moment *moment, Span *span, bool is_backward, int count_max, Pair **pairs);

/* Locks distinct keys for the current subtransaction, and fills in their newest values. False: LOCK_NO_WAIT failed. */
bool gateway_lock(Connection connection, Pair *pairs, int count, LockTupleMode mode, int flags);

/* Releases the locks of the subtransactions from one on. InvalidSubTransactionId ends the store's transaction. */
void gateway_unlock(Connection connection, SubTransactionId first);

bool gateway_has_locks(Connection connection);

/* Writes distinct keys of one new space at once. */
void gateway_load(const Pair *pairs, int count);

/* `fates` pairs spaces with their fates; the keys of `writes` ascend. No interrupt ends the wait for the outcome. */
void gateway_commit(Connection connection, const Pair *fates, int fate_count, const Pair *writes, int write_count);
