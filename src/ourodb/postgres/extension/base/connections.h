/* A backend's connections to its gateway, each of which has its own transaction in the store. */

#pragma once

#include "errors.h"
#include "lines.h"

/* Each connection of a backend has its own transaction in the store. */
typedef enum {
    CONNECTION_MAIN,    /* PostgreSQL's transaction: only transaction.c locks and commits here. */
    CONNECTION_SIDE,    /* For what no rollback undoes. An abort of any (sub)transaction releases its locks. */
    CONNECTION_REPAIRS, /* Holds locks while an index's functions run, which may use the side or catch errors. */
    CONNECTION_NOTIFY,  /* Holds locks from before a commit until all servers have queued its notifications. */
    CONNECTION_SERVERS, /* For the requests that concern the other servers. Each cancels the one before. */
} Connection;

/* Whether ourodb.socket is set. */
bool gateway_is_configured(void);

/* The number of this server's seat. */
uint64 gateway_seat(void);
/* How many requests this backend has sent for PostgreSQL's transactions. It wraps. */
uint32 gateway_request_count(void);
/* Waits for the last load. A statement does so at its end, so that an error meets the right savepoint. */
void gateway_await_load(void);

/* What follows is for the gateway's client alone. */
void connections_init(void);
extern Line gateway_lines[CONNECTION_SERVERS + 1];
/* How many requests for PostgreSQL's transaction took the side connection, or were sent by parallel workers. */
extern uint32 other_request_count;
Line *connection_open(Connection connection);
/* Closes the main connection to an extra gateway, which has no transaction. The next one leads to the first gateway. */
void connection_leave_extra(void);
/* Returns an open line that is ready for a request: loads have ended, and its gateway hears the server's moment. */
Line *connection_line(Connection connection);
/* Notes that the last request was a load, or that a rollback to a savepoint may have dropped its space. */
void connection_note_load(void);
void connection_forget_load(SubTransactionId first);
