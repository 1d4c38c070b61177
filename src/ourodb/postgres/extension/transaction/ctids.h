/* PostgreSQL comes back to a version of a row by its ctid, which is too short for a key. So a ctid names a copy of the
 * row that the transaction keeps: the first in memory, the others in a temporary file.
 */

#pragma once

#include "../base/moments.h"
#include "../format/rows.h"
#include "statement.h"

#include "lib/ilist.h"

/* Rows that have a ctid without being kept: the current one of a scan, or a batch of COPY. */
typedef struct {
    Oid table;
    const Row *rows;
    int count;
    uint64 first_number;
    dlist_node link;
    MemoryContextCallback on_free;
} BorrowedRows;

/* The 2^29 pages from this one on are left to the rows of large objects (object_tuples.c). */
#define OBJECT_CTIDS_FIRST_PAGE (1U << 31)

/* `object_test` tells whether a ctid in those pages stands for a row. */
void ctids_init(bool (*object_test)(ItemPointer ctid));

/* Returns how to keep the rows that a statement changes. A user's row trigger can compare OLD.ctid or NEW.ctid with
 * those of a scan, so with such a trigger each version must always get the same ctid.
 */
Keeping keeping_of_changes(Relation table);

/* Creates an empty set of borrowed rows, which lasts as long as the current memory context. */
BorrowedRows *borrowed_rows_create(void);

void borrowed_rows_set(BorrowedRows *borrowed, Oid table, const Row *rows, int count);

ItemPointerData borrowed_rows_ctid(const BorrowedRows *borrowed, int position);

/* Borrows a scan's row and gives its ctid. Returning the six bytes through the stack would stall the processor. */
void borrowed_rows_set_one(BorrowedRows *borrowed, Oid table, const Row *row, ItemPointer ctid);

/* Each scan of an open plan borrows rows of its table, also before its first row. */
bool borrowed_rows_exist_for(Oid table);

ItemPointerData ctid_keep(Relation table, Row row, Keeping keeping);

/* The stretch between two results of a pipeline (pipelines.h). */
typedef struct {
    const void *pipeline;
    uint64 result_count;
} PipelineTurn;

/* Like ctid_keep, for a row that its pipeline may yet reject. `mark` gets the argument for ctids_discard.
 * `read_at` is the moment as of which a scan has read the row, or MOMENT_NEW if that is unknown.
 */
ItemPointerData ctid_keep_provisionally(Relation table, Row row, Moment read_at, Keeping keeping, PipelineTurn turn,
                                        uint64 *mark);

/* Whether a scan that needs KEEP_IDENTITY has to borrow a row, because the transaction keeps as many as it may. That
 * lets a client copy a table of any size along with its ctids. It is sound for one pass over the table by a plan that
 * only reads, and any further pass is refused. `pass` is the scan's, and 0 whenever it starts or turns round.
 */
bool ctid_goes_unkept(Relation table, Row row, bool only_reads, uint64 *pass);

/* Discards the copies of rows that a pipeline has kept, for their ctids, in one turn (between two of its results).
 * `mark` comes from ctid_keep_provisionally, and names the first to go. The newest go first, and this stops at a row
 * that other code has got or kept.
 */
void ctids_discard(PipelineTurn turn, uint64 mark);

/* Makes all provisionally kept rows permanent. */
void ctids_confirm(void);

/* Whether a scan has read this ctid's row as of this moment. False may also mean that this is forgotten. */
bool ctid_was_read_at(ItemPointer ctid, Moment moment);

/* Note and tell whether a plan has locked a row version. That works only for versions whose ctid is remembered. */
void ctid_note_lock(Row row);
bool ctid_was_locked(Row row);

/* Returns a value that <, <=, > and >= take for a stored row. All rows compare alike with the bound of a page. */
ItemPointerData ctid_of_any_row(void);

/* Whether a statement may change or lock existing rows, and so gets no ranges of ctid. */
static inline bool changes_stored_rows(CmdType command, bool has_modifying_cte, const List *row_marks) {
    return (command != CMD_SELECT && command != CMD_INSERT) || has_modifying_cte || row_marks;
}

/* Returns a ctid's row, without a value if it is another table's. An unknown ctid raises an error. */
Row ctid_row(Relation table, ItemPointer ctid);
/* Moves on to the row that was kept next, of any table. False: there is none. */
bool ctid_advance(ItemPointer ctid);

void ctids_close_file(void);

void ctids_end(void);
