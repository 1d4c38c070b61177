/* The process ids that clients see. The server's number stands above the operating system's id.
 *
 * PostgreSQL itself goes on using the operating system's ids, so they are translated wherever they reach a client.
 */

#pragma once

#include "postgres.h"

#include "protocol.h"

/* This server's number, unique among the running ones (server_numbers.py). */
extern int server_number;

/* ourodb.local_views: the session gets PostgreSQL's own functions for sessions, locks and counters. */
extern bool local_views;

/* Translate process ids, and also the backend numbers with which virtual transaction ids begin. */
static inline int32 cluster_pid(int32 local) { return server_number << LOCAL_PID_BITS | local; }
static inline int32 local_pid(int32 pid) { return pid & ((1 << LOCAL_PID_BITS) - 1); }
static inline int server_of_pid(int32 pid) { return Max(pid, 0) >> LOCAL_PID_BITS; }

/* Shows clients the cluster's process ids, in place of the operating system's. */
void process_ids_init(void);
