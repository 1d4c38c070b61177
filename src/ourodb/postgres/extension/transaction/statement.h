/* The statement that runs now, which is the innermost if functions or triggers nest them. */

#pragma once

#include "../format/rows.h"

#include "utils/snapshot.h"

/* How long the ctids of a scan's rows stay valid (ctids.h). */
typedef enum {
    KEEP_NONE,         /* The ctid lasts while its row is borrowed. */
    KEEP_ROW,          /* It lasts for the transaction. */
    KEEP_IDENTITY,     /* And the same version always gets the same ctid, which costs memory for each row. */
    KEEP_FOR_TRIGGERS, /* As KEEP_IDENTITY, but unlimited, like PostgreSQL's queue of trigger events. */
} Keeping;

typedef struct Statement {
    struct Statement *outer;
    Node *utility;          /* NULL for a plan. */
    struct PlanState *plan; /* The running plan, or NULL. */
    uint64 fetched_count;   /* The rows that the caller fetches from it in this run; 0: all. */
    NodeTag kind;           /* The kind of the utility statement. */
    MemoryContext memory;   /* Lasts at least as long as the statement. */
    Keeping keeping;        /* For scans without a ScanPlan. */
    uint64 sought_version;  /* The row that the plan has found by one value of its primary key. */
    uint64 spared_version;  /* The row that a delete has just found outdated. */
    Snapshot of_rules;      /* The snapshot that it, or an outer statement, shares with a rule's later actions. */
    Snapshot snapshot;      /* The active one at its start, or NULL. Only for comparisons. */
    bool defers_claims;
    bool lends_claims;     /* It fires AFTER triggers, and gathers the claims of their foreign keys' queries. */
    bool borrows_claims;   /* It is such a query, and has the outer statement's claims while it runs. */
    bool leaves_claims;    /* It reads no table, so the claims of the outer statement are still pending. */
    bool locks_one_by_one; /* It tries no further batch of strong locks (lock_batches.c). */
    struct ClaimList *claims;
    int claim_count;
    Oid checked_index; /* The executor's next search of this exclusion constraint is needless (entries.c). */
    Bytes spare_guard; /* The guard that ON CONFLICT has just locked, only to find a stored row under it. */
    SubTransactionId subtransaction; /* These four are as at its start, for the error of a late claim. */
    ErrorContextCallback *error_context;
    Oid user;
    int security_context;
    MemoryContext batch_memory; /* Holds COPY's current batch, or an upsert's keys. */
    List *outdated_indexes;     /* The OIDs of the indexes whose new constraints need other keys. */
    List *rekeyed;              /* The OIDs of the tables whose rows got new keys. */
    List *copied;               /* The OIDs of the tables that COPY has filled. */
    bool is_target_empty;       /* COPY has found no stored row in any partition of its table. */
    List *truncated;            /* The tables that TRUNCATE is about to empty. */

    struct BatchKey *batch_keys; /* The keys of an upsert's batch (upserts.c), ascending. */
    int batch_key_count;
    int unbatched_left; /* Searches for conflicts before the next try. */
    bool is_batch_locked;
    bool is_locked_ahead;            /* The current search for a conflict belongs to a locked batch. */
    Bytes entry_ahead;               /* The value that the batch has found for it, until that is used. */
    const struct Probe *probe_ahead; /* The same in a guarded index. */

    uint32 earlier_requests; /* The backend's counts at its start, for EXPLAIN. */
    uint32 earlier_trips;
    uint64 earlier_hits;
} Statement;

/* The innermost running statement; never NULL. */
extern Statement *current_statement;

static inline bool statement_is(NodeTag kind) { return current_statement->kind == kind; }

/* Whether this is a client's own SELECT, and not one that a function runs. */
bool statement_is_plain_query(void);

/* Whether this is PostgreSQL's own query for a foreign key, and not a statement of a trigger that it fires. */
bool statement_is_of_foreign_key(void);
/* The same for a plan in ExecutorStart, which isn't the current statement yet. */
bool statement_starts_query_of_foreign_key(void);

/* The line of input that COPY FROM is storing, or 0 if the current statement is doing something else. */
uint64 copying_line(void);
/* The table that this COPY FROM names, or NULL. */
Relation copying_target(void);
