/* With ourodb.as_of a transaction reads the rows of an earlier moment, under today's catalog, and writes nothing. */

#pragma once

#include "../base/gateway.h"

#include "utils/relcache.h"

/* Defines ourodb.as_of. */
void as_of_init(void);

/* Whether ourodb.as_of is set, or the running transaction has already taken its moment from that setting. */
extern bool is_as_of;

/* Returns the past timestamp (from ourodb.as_of) as of which the transaction reads, or NULL if it reads the present.
 * The transaction's first call decides that.
 */
Moment *as_of_moment(void);

/* Called before each statement with a snapshot. Makes a transaction that reads the past read-only, and refuses a change
 * of the setting after its first query.
 */
void as_of_begin_statement(void);

/* Returns the past timestamp that the setting ourodb.as_of names now. */
Moment as_of_named(void);

/* Lets the transaction work on the present, whatever the setting says. */
void as_of_suspend(void);

/* Lets a parallel worker read at its leader's past timestamp. A distance such as '-10 min' would name a later one now. */
void as_of_follow(Moment moment);

/* Keeps the transaction's plans from relying on today's CHECK constraints. A leader calls this before it launches
 * workers, since a function may plan its queries while they run.
 */
void as_of_disable_exclusion(void);

/* Returns the key prefix that the key's relation had at the past timestamp as of which the transaction reads. NULL: the
 * relation didn't exist then, or today's catalog can't decode what it stored.
 */
const char *as_of_space(Bytes key);
pg_noreturn void as_of_refuse(Oid relation, const char *change);

void as_of_end(void);

/* Whether the transaction reads a past in which the rows didn't lie under a primary key's present keys. */
bool as_of_had_other_keys(Relation index);
