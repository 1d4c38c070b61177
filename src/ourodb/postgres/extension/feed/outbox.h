/* The transaction's list of changes, which its commit carries as a record (records.h). */

#pragma once

#include "records.h"

#include "lib/stringinfo.h"

void outbox_init(void);

/* Begins an item, which the caller fills and then adds. */
StringInfo outbox_begin_item(ItemKind kind);
void outbox_add(StringInfo item);
/* Commits an item by itself, on the side connection. */
Moment outbox_commit_alone(StringInfo item);

/* Returns a number that is never 0, and changes whenever the list loses items. */
uint64 outbox_edition(void);

void outbox_before_commit(void);
void outbox_roll_back(SubTransactionId first);
void outbox_end(void);

/* Before the commit fixes its rows' xmin, takes the id that its record will carry. */
void outbox_take_xid(void);
