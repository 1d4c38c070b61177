/* Describes the extension's background workers. */

#pragma once

#include "postgres.h"

#include "postmaster/bgworker.h"

/* The value that the operator has given to max_worker_processes. */
extern int workers_of_users;

/* Raises max_worker_processes at the server's start, so that parallel plans leave room for the extension's workers. */
void workers_reserve(void);

/* Describes a worker that runs an exported function once. It has shared memory, and may connect to a database. */
BackgroundWorker worker_named(const char *name, const char *function);

/* Connects a worker as the first superuser, without the timeouts and defaults that users have chosen. */
void worker_connect(Oid database);

/* Reads the settings again after a SIGHUP, for a process that is outside PostgreSQL's main loop. */
void worker_follow_settings(void);
