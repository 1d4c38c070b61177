/* Sequences count on a local page, and have a key in the store that keeps servers from repeating a number. */

#pragma once

#include "counters.h"

#include "storage/smgr.h"

/* Adds a sequence's state to the commit, if the transaction has given it new storage. */
void sequence_publish(Oid sequence);

/* Fills an empty file with a stored state. */
void sequence_adopt(SMgrRelation file, Bytes value);

SequenceValue sequence_read_page(Relation sequence);
/* `logged` numbers count as logged already, so nextval writes nothing to the local log for them. */
void sequence_set_page(Relation sequence, SequenceValue value, int64 logged);

/* False for a temporary sequence, and for one to which this transaction has given new storage. */
bool sequence_is_in_store(Relation sequence);
/* Commits the sequence's key, outside the transaction. */
void sequence_store_value(Relation sequence, int64 last_value, bool is_called);
/* Lets this server's backends take turns while the page and the key disagree. */
void sequence_lock_value(Relation sequence);
void sequence_unlock_value(Relation sequence);
