/* Sequences count locally, below a value in the store at which the next seat goes on. */

#pragma once

#include "../base/bytes.h"

#include "nodes/nodes.h"
#include "storage/smgr.h"

void sequences_init(void);

/* While all nodes serve, brings a sequence's page up to date. No other relation is touched, and none is locked. */
void sequence_refresh(Oid relation);

/* The expression with calls of nextval in place of its identities' own nodes. */
Node *sequences_with_calls(Node *expression);

/* COPY FROM takes the numbers of identity columns past all hooks. This reserves them before the statement ends. */
void sequences_cover_identities(Oid table);

/* Adds a sequence's state to the commit, if the transaction has given it new storage. */
void sequence_publish(Oid sequence);

/* Fills an empty file with a stored state. */
void sequence_adopt(SMgrRelation file, Bytes value);
