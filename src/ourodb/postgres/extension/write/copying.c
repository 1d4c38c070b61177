/* Lets COPY FROM load a new or empty table, which needs neither row locks nor intents.
 *
 * COPY writes to the buffer like any insert, so all constraints and triggers work as ever. If the table and its
 * indexes are in spaces that the current subtransaction made, the buffer loads them into the store between batches.
 *
 * A COPY into an empty table brings this about once it has filled the buffer: if nobody else uses the table, it locks
 * it, and moves its own rows and entries to new spaces. A smaller COPY does so if it is about to commit: others then
 * wait no longer than for the commit.
 */

#include "copying.h"

#include "../base/relations.h"
#include "../scan/cursor.h"
#include "../transaction/lock_broadcasts.h"
#include "../transaction/statement.h"
#include "builds.h"
#include "unique_checks.h"

#include "access/genam.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/pg_inherits.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "utils/memutils.h"

/* A cursor or an outer statement would see the loaded rows. COPY opens its table twice, and a partition once. */
static bool is_in_use(Relation table) {
    return !copying_target() || table->rd_refcnt > (table == copying_target() ? 2 : 1);
}

static bool is_empty_in_store(Relation table) {
    Span span = span_under(relation_space(table));
    Pair *pairs;
    int count = 0;
    while (count == 0 && !span_is_empty(span))
        count = gateway_scan(CONNECTION_MAIN, view_newest().moment, &span, false, 1, &pairs);
    return count == 0;
}

/* False, too, if another transaction has locked the partition against readers. */
static bool is_new_or_empty(Oid oid) {
    if (!ConditionalLockRelationOid(oid, AccessShareLock)) return false;
    Relation table = try_table_open(oid, NoLock);
    bool is_empty = !table || !table_is_stored(table) || space_is_private(buffer_space(relation_space(table))) ||
                    is_empty_in_store(table);
    if (table) table_close(table, NoLock);
    UnlockRelationOid(oid, AccessShareLock);
    return is_empty;
}

/* Whether COPY has routed rows to this partition from a table that has rows. Its lock would stop their readers. */
static bool is_part_of_filled_table(Relation table) {
    if (table == copying_target() || current_statement->is_target_empty) return false;
    foreach_oid(oid, find_all_inheritors(RelationGetRelid(copying_target()), NoLock, NULL)) {
        if (!is_new_or_empty(oid)) return true;
    }
    current_statement->is_target_empty = true;
    return false;
}

static void move_to_new_space(Relation relation) {
    Bytes old = relation_space(relation);
    Bytes new = build_successor(relation);
    Cursor *cursor = cursor_over(relation, old);
    for (const Pair *pair; (pair = cursor_step(cursor, ForwardScanDirection));) {
        scratch_begin();
        build_put(bytes_join(new, bytes_from(pair->key, SPACE_BYTES)), pair->value);
        scratch_end();
    }
    cursor_close(cursor);
    build_finish(new, old);
    buffer_copies_space(new, old);
    if (!IsSubTransaction() && buffer_space(old)) buffer_clear(buffer_space(old));
}

static bool try_lock(Relation table) {
    LOCKTAG tag;
    SET_LOCKTAG_RELATION(tag, MyDatabaseId, RelationGetRelid(table));
    return CheckRelationLockedByMe(table, AccessExclusiveLock, false) ||
           (lock_broadcasts_try(tag, AccessExclusiveLock) && ConditionalLockRelation(table, AccessExclusiveLock));
}

/* Rows that others commit just before the lock are copied too. */
static bool move_if_empty(Relation table) {
    if (!is_empty_in_store(table) || !try_lock(table)) return false;
    claims_settle_alone(table);
    foreach_ptr(IndexLayout, layout, layout_of_table(table)->indexes) {
        Relation index = index_open(layout->index, AccessExclusiveLock);
        move_to_new_space(index);
        index_close(index, NoLock);
    }
    move_to_new_space(table);
    return true;
}

static void make_room(Relation table) {
    Space *space = buffer_space(relation_space(table));
    if (!space || is_in_use(table)) return;
    if (!buffer_can_load(space)) {
        if (buffer_is_full() && !space->stays_in_place)
            space->stays_in_place = is_part_of_filled_table(table) || !move_if_empty(table);
        /* A long pause in reading would trip the client's tcp_user_timeout. */
        if (space->stays_in_place && current_statement->claim_count >= COPY_IN_PLACE_CLAIMS) claims_settle();
    } else if (buffer_should_load(space)) {
        claims_settle_alone(table);
        buffer_load(space);
        foreach_ptr(IndexLayout, layout, layout_of_table(table)->indexes) buffer_relieve(layout->space);
    }
}

BorrowedRows *copying_begin_batch(Relation table, int count, Row **rows) {
    Statement *statement = current_statement;
    if (statement->batch_memory) MemoryContextReset(statement->batch_memory);
    else statement->batch_memory = AllocSetContextCreate(statement->memory, "OuroDB batch", ALLOCSET_DEFAULT_SIZES);
    make_room(table);
    MemoryContext caller = MemoryContextSwitchTo(statement->memory);
    statement->copied = list_append_unique_oid(statement->copied, RelationGetRelid(table));
    MemoryContextSwitchTo(statement->batch_memory);
    BorrowedRows *borrowed = borrowed_rows_create();
    *rows = palloc0_array(Row, count);
    MemoryContextSwitchTo(caller);
    borrowed_rows_set(borrowed, RelationGetRelid(table), *rows, count);
    return borrowed;
}

static void move_if_large(Oid oid) {
    Relation table = table_open(oid, NoLock);
    Space *space = buffer_space(relation_space(table));
    bool is_large = space && !space_is_private(space) && space->written_bytes >= EMPTY_TABLE_BYTES;
    if (is_large && table->rd_refcnt == 1) move_if_empty(table);
    table_close(table, NoLock);
}

void copying_finish(bool commits_next) {
    Assert(current_statement->batch_memory);
    MemoryContextDelete(current_statement->batch_memory);
    /* Keys that are locked already cost the commit as much without their rows. */
    if (!commits_next || gateway_has_locks(CONNECTION_MAIN)) return;
    foreach_oid(table, current_statement->copied) move_if_large(table);
}
