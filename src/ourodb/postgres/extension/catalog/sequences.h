/* Sequences count locally, below a value in the store at which the next seat goes on. */

#pragma once

#include "../base/bytes.h"

#include "storage/smgr.h"

void sequences_init(void);

/* COPY FROM takes the numbers of identity columns past all hooks. This reserves them before the statement ends. */
void sequences_cover_identities(Oid table);

/* Adds a sequence's state to the commit, if the transaction has given it new storage. */
void sequence_publish(Oid sequence);

/* Fills an empty file with a stored state. */
void sequence_adopt(SMgrRelation file, Bytes value);
