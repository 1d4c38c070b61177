/* The statement that runs now, which is the innermost if functions or triggers nest them. */

#pragma once

#include "ctids.h"

typedef struct Statement {
    struct Statement *outer;
    Node *utility;         /* NULL for a plan. */
    NodeTag kind;          /* Of the utility statement. */
    MemoryContext memory;  /* Lasts at least as long as the statement. */
    Keeping keeping;       /* For scans without advice. */
    uint64 sought_version; /* Of the row that the plan has found by one value of its primary key. */
    bool defers_claims;
    struct Claim *claims;
    int claim_count;
    int claim_room;
    MemoryContext batch_memory; /* Of the rows that COPY has on display. */
    List *rekeyed;              /* The OIDs of the tables whose rows got new keys. */
    List *probed;               /* Those of the tables that COPY has tested for being empty. */
} Statement;

/* Never NULL. */
extern Statement *current_statement;

static inline bool statement_is(NodeTag kind) { return current_statement->kind == kind; }

void statement_init(void);
