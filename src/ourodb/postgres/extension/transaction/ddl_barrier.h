/* Tells statements that DDL is committing, so that they bring their server's catalog up to date first. */

#pragma once

#include "../base/bytes.h"

#include "storage/lock.h"

void ddl_barrier_init(void);

/* Raises the DDL barrier on all servers until they have the transaction's DDL. A statement that finds it raised first
 * brings its server's catalog up to date. False: no lock proxy, the worker that holds it on a server, was free.
 */
bool ddl_barrier_raise(void);

/* Waits until this server's catalog has all DDL that the store has committed. */
void ddl_barrier_pass(void);

/* A lock proxy, the worker that holds a session's locks here, reports each lock that it has taken (+1) or released
 * (-1). The lock may be a DDL barrier, the sign that the session's DDL is committing, and those are counted.
 */
void ddl_barrier_count_lock(const LOCKTAG *tag, int change);
