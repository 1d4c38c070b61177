/* PostgreSQL's functions of sequences, with the numbers of the sequences' leaders. */

#pragma once

#include "../base/bytes.h"

#include "executor/execdesc.h"
#include "fmgr.h"

void counted_sequences_init(void);

/* Our versions of PostgreSQL's nextval_internal, nextval_oid, nextval, and setval_oid or setval3_oid. */
int64 sequence_next(Oid sequence, bool checks_rights);
Datum sequence_nextval(PG_FUNCTION_ARGS);
Datum sequence_nextval_by_name(PG_FUNCTION_ARGS);
Datum sequence_setval(PG_FUNCTION_ARGS);

/* The expression with calls of nextval in place of its identities' own nodes. */
Node *sequences_with_calls(Node *expression);

/* Has a started plan read the sequences that it scans from their leaders. */
void sequences_prepare_query(QueryDesc *query);

/* After a utility statement, drops the cached numbers that PostgreSQL has dropped. */
void sequences_after_statement(Node *statement);

/* The value that a new database gets for a stored pair of its template's catalog. */
Bytes sequence_copied_value(Oid template, Pair pair);

/* Brings a sequence's page up to date. No other relation is touched, and none is locked. */
void sequence_refresh(Oid relation);
