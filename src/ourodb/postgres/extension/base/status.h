/* Asks the status workers of the cluster's servers (kv/gateway/servers/status_requests.py).
 *
 * Requests and replies hold structures as they lie in memory, also PostgreSQL 18's.
 */

#pragma once

#include "bytes.h"

#include "datatype/timestamp.h"
#include "lib/stringinfo.h"

#define STATUS_WORKER_NAME "OuroDB status worker"

typedef enum {
    STATUS_SESSIONS,
    STATUS_LOCKS,
    STATUS_SIGNAL,
    STATUS_CANCEL,
    STATUS_SNAPSHOT,
    STATUS_COUNTERS,
    STATUS_RESET_COUNTERS,
    STATUS_SAVE_COUNTERS,
    STATUS_WRITERS,
    STATUS_QUEUE_USAGE,
    STATUS_TRAINING,
    STATUS_SHARE,
    STATUS_RESET_STATEMENTS,
    STATUS_XMIN_MARK,
    STATUS_CONNECTIONS,
    STATUS_WAL_SENDERS,
    STATUS_IO,
    STATUS_KINDS,
} StatusKind;

/* Runs in the status worker, which has no database and no transaction, and must not wait for a session. */
typedef void (*StatusHandler)(StringInfo request, StringInfo reply);

/* The users of a kind fill in its handler at the server's start. */
extern StatusHandler status_handlers[STATUS_KINDS];

typedef struct {
    StringInfoData replies; /* The replies of all servers that were asked, one after the other. */
    Bytes origins;
    Bytes row_waits;
} ClusterStatus;

enum { ALL_SERVERS = 0 };

/* Waits until the server with this number has replied or has ended. Results lie in the current memory context. */
ClusterStatus status_ask(int server, StatusKind kind, const void *request, int length);

/* The session for which a lock proxy holds locks, or 0 for any other process. */
int32 status_origin_of(const ClusterStatus *status, int32 pid);
/* The session whose row lock a process waits for, or 0. */
int32 status_row_holder(const ClusterStatus *status, int32 waiter, TimestampTz *since);
