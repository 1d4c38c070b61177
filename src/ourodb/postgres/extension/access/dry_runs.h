/* A *dry run* executes a running plan a second time, or a change's expressions early, without locking or changing a row. */

#pragma once

#include "../transaction/statement.h"
#include "dry_changes.h"

#include "executor/execdesc.h"

/* The part of a plan that a dry run executes. */
typedef struct {
    PlanState *root;
    PlanState *reader; /* The change that reads that part, or NULL if the part is the whole query. */
    int64 row_count;   /* So many of the part's rows are sure to be read. 0: no dry run is possible. */
    bool is_of_change; /* The part is no node, but the reader's own expressions. */
} DryRunExtent;

/* What a dry run asks of its caller. */
typedef struct {
    LockForeseer foresee_lock; /* Answers the plan's requests for row locks (statement.h). */
    TargetForeseer finds_target;
    void (*on_page)(void); /* Called for each page that a scan reads. */
} Foreseers;

void dry_runs_init(void);

/* Finds a part that runs this LockRows node, and that would come to the same rows in a second execution. */
DryRunExtent dry_run_extent(PlanState *root, PlanState *node);

/* The same while a change computes its own expressions. */
DryRunExtent dry_run_extent_of_change(PlanState *root, ModifyTableState *change);

/* An error of the plan only ends the dry run, since the real run is going to raise it in its turn. */
void dry_run(DryRunExtent extent, Foreseers foreseers);

/* Ends the dry run from one of those functions. */
pg_noreturn void dry_run_stop(void);

/* Whether a query that is starting is that of a dry run. Its scans then get dry_run_note_page, and lock nothing. */
bool dry_run_has_query(const QueryDesc *query);

struct Cursor;
void dry_run_note_page(struct Cursor *cursor, Row *rows, int count);
