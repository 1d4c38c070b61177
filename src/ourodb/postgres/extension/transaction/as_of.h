/* With ourodb.as_of a transaction reads the rows of an earlier moment, under today's catalog, and writes nothing. */

#pragma once

#include "../base/gateway.h"

/* Defines ourodb.as_of. */
void as_of_init(void);

/* Whether the setting has a value, or the transaction a moment from it. */
extern bool is_as_of;

/* The transaction's moment, or NULL if it reads the present. The first call decides that. */
Moment *as_of_moment(void);

/* Called before each statement with a snapshot. */
void as_of_begin_statement(void);

/* The moment that the setting names now. */
Moment as_of_named(void);

/* Lets the transaction work on the present, whatever the setting says. */
void as_of_suspend(void);

/* The space that a key's relation had at the transaction's moment. NULL: none that today's catalog describes. */
const char *as_of_space(Bytes key);
pg_noreturn void as_of_refuse(Oid relation, const char *change);

void as_of_end(void);

/* Whether the transaction reads a past in which a primary key had FORMAT_SECONDARY, and so didn't hold the rows. */
bool as_of_was_secondary(Oid index);
