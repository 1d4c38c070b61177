/* The rows that a search finds, in either direction. A cursor holds one page of them at a time. */

#pragma once

#include "../transaction/catalog_version.h"
#include "../transaction/ctids.h"
#include "../transaction/transaction.h"
#include "pipelines.h"
#include "prefetch.h"
#include "prefilter.h"
#include "runs.h"
#include "shared_scans.h"

#include "access/genam.h"
#include "access/sdir.h"

typedef struct Cursor Cursor;

/* What the plan tells a scan (scan_plan.c). */
typedef struct {
    Keeping keeping;
    Pipeline pipeline;
    PlanState *root;
    ScanState *node;
    struct AppendScans *append; /* The scans under the nearest Append, or NULL; and this one's place among them. */
    int append_position;
    Prefilter *prefilter; /* NULL if no condition is simple enough. */
    double expected_rows;
    LimitState *limit;                 /* The LIMIT that will end the scan, or NULL. */
    ScanState *locker;                 /* The scan's node, if the plan locks each row that the node returns. */
    struct LockingBuffer *lock_buffer; /* The buffer that gets each row that the scan returns, or NULL. */
    LockTupleMode mode;                /* The mode of those locks. */
    bool is_only_read;                 /* Nothing else reads by the statement's moment. */
    bool prefers_buffers;              /* The query only reads, needs no ctids, and calls no user's function. */
    bool only_reads;                   /* The query neither locks nor writes rows. */
    bool fills_table;                  /* Its rows go into a new table or a materialized view. */
    bool is_merged;                    /* A MergeAppend may take the LIMIT's rows from other scans. */
    bool is_only_counted;              /* The plan reads no column of the rows. */
    uint64 unread_columns; /* A bit for each of the first 64 that nothing reads. Their long values need no handles. */
    /* The UPDATE, if it may set a unique column. Then only a row's new values tell the mode of its lock. */
    ModifyTableState *key_update;
    struct NewKeys *new_keys; /* Those values, from the first batch on (lock_ahead.c). */
    CatalogVersion catalog;
    /* Gets each batch of rows before the plan does; or NULL. */
    void (*lock_ahead)(Cursor *cursor, Row *rows, int count);
    ScanState *skipper; /* The scan's node, if the plan locks its rows with SKIP LOCKED. */
    /* Gets the next rows of such a plan, and takes the values from those that it skips. Returns how many it has judged. */
    int (*skip_locked)(Cursor *cursor, Row *rows, int count);
} ScanPlan;

/* Finds entries for a cursor, in an order of its own. It lies in the cursor's `search_memory`. */
typedef struct EntrySource EntrySource;
struct EntrySource {
    /* Gives the next entries, about as many as wanted, without their payloads. Returns their count, and 0 after the
     * last. They must last until the next call, as the current memory context does. If the source has read their rows,
     * it sets `rows`.
     */
    int (*read)(EntrySource *source, int wanted, Pair **entries, Row **rows);
    /* Tells the executor more of the entry at a position of the last page, such as its distance. May be NULL. */
    void (*show)(EntrySource *source, int position, IndexScanDesc scan);
};

struct Cursor {
    Relation table;
    ScanPlan plan;
    MemoryContext memory;
    MemoryContext search_memory; /* Each of these three lives shorter than the one before. */
    MemoryContext page_memory;
    MemoryContext rows_memory;
    BorrowedRows *borrowed;
    ReadView view;
    Search search;
    EntrySource *source; /* Finds the entries in place of the search; or NULL. */
    ScanShare *share;    /* Gives the search's pages, if other processes read some of them; or NULL. */
    Bytes row_space;     /* The table's space, if the search finds entries, and not rows. */
    bool skips_rows;     /* An index-only scan: in place of its value, each row has its entry's key. */
    bool has_own_rows;   /* The buffer may have rows that the page's entries name. If not, skipped rows get no keys. */
    Pace pace;
    ScanDirection direction;
    int span; /* Where the next page begins: in `rest`, which is a part of this span. */
    Span rest;
    Runs *runs; /* In place of `rest`, once a search with a sorting has begun the span. */
    int page_rows;
    int64 found_count; /* The rows or entries in all pages so far. */
    Pair *page;        /* What the search found. */
    Row *rows;         /* The row for each pair of the page. */
    int count;
    int fetched;       /* How many of the rows have been read. */
    int kept_from;     /* The values of earlier rows are freed. */
    int position;      /* The position of the next row. */
    int judged;        /* The rows before this position have passed `skip_locked`. */
    int64 cache_hits;  /* How many of the rows have come from the cache. */
    bool has_all_rows; /* The whole page's rows were read ahead, in key order (sorted_fetch.h). */
    const Row *current;
    bool is_provisional; /* The current row is kept after this mark, unless its pipeline rejects it. */
    uint64 ctid_mark;
    uint64 unkept_pass;      /* For ctid_goes_unkept. */
    HeapTupleHeader lent;    /* The current row's tuple, if a slot has borrowed it. */
    HeapTupleHeader aligned; /* Room for a copy of it, or NULL. */
};

void cursor_init(void);

Cursor *cursor_open(Relation table);

/* Forgets the last search. The caller then builds the next in `search_memory`. */
void cursor_reset(Cursor *cursor);

void cursor_start(Cursor *cursor, ReadView view, Search search, bool finds_entries);

/* Lets a started cursor find only this process's share of its search. It then moves only forward. */
void cursor_share(Cursor *cursor, SharedScan *shared, bool is_ordered);

/* Starts a cursor that moves only forward, over the rows of a source's entries. */
void cursor_start_source(Cursor *cursor, ReadView view, EntrySource *source);

/* How many rows a scan asks for at first. */
int cursor_first_page_rows(const ScanPlan *plan);

/* Whether the search is for one value of the primary key. */
static inline bool cursor_seeks_one_row(const Cursor *cursor) {
    return cursor->search.is_of_points && cursor->search.count == 1 && !cursor->row_space.data;
}

/* Lets a search of one point find this row, or none if it has no value, without reading. */
void cursor_answer(Cursor *cursor, Row row);

/* Returns the next row, which lasts until the next step, or NULL after the last. */
const Row *cursor_step(Cursor *cursor, ScanDirection direction);

/* Before a step: passes the next rows that the plan's prefilter rejects, and counts them. */
int cursor_pass_rejected(Cursor *cursor, ScanDirection direction);

/* The current row and those that it has read beyond; after its end, its last ones. Some may have no value. */
Rows cursor_rows_ahead(const Cursor *cursor);
/* Returns an empty batch for searches like the cursor's last. */
Batch cursor_batch(const Cursor *cursor);
/* Announces rows that come soon, so that their long values are read in batches. Returns the same rows. */
Rows cursor_expect(const Cursor *cursor, Rows rows);
/* Gives the ctid of the current row. */
void cursor_ctid(Cursor *cursor, ItemPointer ctid);

/* Lets a slot point to the current row, until the next step. False: the slot needs a copy. */
bool cursor_lend(Cursor *cursor, TupleTableSlot *slot);
/* A step and a loan in one, if the slot has borrowed the current row, and the next is a usual one. False: the caller
 * has to step, and the slot's row is void.
 */
bool cursor_lend_next(Cursor *cursor, ScanDirection direction, TupleTableSlot *slot);

void cursor_close(Cursor *cursor);

/* A started cursor over the newest pairs of a space. They are of one moment only if a lock keeps writers out. */
Cursor *cursor_over(Relation table, Bytes space);
