/* Keeps the handles of long values: the newest in memory, the others in a temporary file.
 *
 * The numbers go on from one transaction to the next, so that a pointer which has outlasted its own is refused.
 */

#include "long_handles.h"

#include "../base/files.h"
#include "transaction.h"

#include "access/xact.h"
#include "common/hashfn.h"
#include "common/pg_prng.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

StaticAssertDecl(RECENT_HANDLES_MAX / 2 % BLOCK_HANDLES == 0, "the file has whole blocks");

static struct {
    Handle *recent; /* They follow those in the file. */
    uint32 room;
    uint32 count;
    uint32 filed_count;
    UnnamedFile file;
    uint32 block_end; /* The position after those in `block`, or 0. */
    uint64 value_bytes;
    TimestampTz statement;
    uint32 first_of_statement;
} kept;

/* The last position for each hash. It is never cleared, since `find` tests what it meets. */
static uint32 buckets[RECENT_HANDLES_MAX / 2];
static Handle block[BLOCK_HANDLES];
static uint32 first_number;
static MemoryContext memory;

static Handle *recent_at(uint32 position) {
    Assert(position - kept.filed_count < kept.room);
    return &kept.recent[position - kept.filed_count];
}

static uint32 *bucket_of(LongId id) {
    uint64 time;
    memcpy(&time, id.bytes, sizeof time);
    return &buckets[murmurhash64(time) % lengthof(buckets)];
}

/* Returns the position of the newest handle for a long (out-of-line) value's id, among the handles that are still in
 * memory. If there is none, returns kept.count, which is the position that a new handle would get.
 */
static uint32 find(LongId id) {
    for (uint32 end = kept.count, at = *bucket_of(id); kept.filed_count <= at && at < end;) {
        if (is_same_id(recent_at(at)->value.id, id)) return at;
        end = at;
        at = recent_at(at)->earlier;
    }
    return kept.count;
}

static void file_older_half(void) {
    uint32 half = kept.room / 2;
    if (!unnamed_file_write(&kept.file, kept.filed_count * sizeof(Handle), kept.recent, half * sizeof(Handle)))
        ereport(ERROR, errcode_for_file_access(), errmsg("could not write the temporary file of long values: %m"));
    memcpy(kept.recent, kept.recent + half, half * sizeof(Handle));
    kept.filed_count += half;
}

static void make_room(void) {
    MemoryContext caller = MemoryContextSwitchTo(memory);
    if (kept.room == 0) {
        kept.recent = palloc_object(Handle);
        kept.room = 1;
    } else if (kept.room < RECENT_HANDLES_MAX) {
        kept.recent = repalloc_array(kept.recent, Handle, 2 * kept.room);
        kept.room *= 2;
    } else {
        file_older_half();
    }
    MemoryContextSwitchTo(caller);
}

static Moment moment_of_plan(void) { return ActiveSnapshotSet() ? *view_of(GetActiveSnapshot()).moment : MOMENT_NEW; }

static void add(Relation table, LongValue value, Moment moment, Moment other) {
    if (kept.count == PG_UINT32_MAX)
        ereport(ERROR, errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
                errmsg("the transaction meets more than OuroDB's limit of %u long values", PG_UINT32_MAX),
                errhint("Use several transactions."));
    if (kept.count - kept.filed_count == kept.room) make_room();
    uint32 *bucket = bucket_of(value.id);
    *recent_at(kept.count) =
        (Handle){table->rd_id, table->rd_locator.relNumber, value, *bucket, {moment, other}, kept.value_bytes};
    kept.value_bytes += value.bytes;
    *bucket = kept.count++;
}

/* Gives a handle to a long (out-of-line) value of a row that was just read. Handles are numbered in the order of
 * reading, and a fetch prefetches the values of the neighbouring handles. A later statement may read the rows in
 * another order, so a handle is reused only within its own statement.
 */
static void expect(Relation table, LongValue value, Moment moment) {
    if (kept.statement != GetCurrentStatementStartTimestamp()) kept.first_of_statement = kept.count;
    kept.statement = GetCurrentStatementStartTimestamp();
    uint32 at = find(value.id);
    if (at == kept.count || at < kept.first_of_statement || recent_at(at)->space != table->rd_locator.relNumber)
        add(table, value, moment, at == kept.count ? moment : recent_at(at)->moments[0]);
    else if (moment != MOMENT_NEWEST) recent_at(at)->moments[0] = moment;
}

void handles_expect(Relation table, Row row, Moment moment) {
    for (int i = 0; i < row_long_count(row.value); i++) expect(table, row_long_value(row.value, i), moment);
}

/* Returns the number of a long (out-of-line) value's handle, for its TOAST pointer. If there is no handle, it makes
 * one, which needs timestamps at which the value existed. Either the row was just read or locked, so the transaction's
 * last read timestamp fits. Or it was fetched again by its ctid, after the running plan had read it, so that plan's
 * timestamp fits. The handle gets both.
 */
static uint32 number_of(Oid oid, LongValue value) {
    uint32 at = find(value.id);
    if (at == kept.count) {
        Relation table = RelationIdGetRelation(oid);
        add(table, value, transaction_last_read(), moment_of_plan());
        RelationClose(table);
    }
    return first_number + at;
}

uint32 handles_count(void) { return kept.count; }

uint32 handle_position(uint32 number) { return number - first_number; }

Handle handle_at(uint32 number) {
    if (!handle_exists(number)) elog(ERROR, "cannot fetch a long value that another transaction has read");
    uint32 position = handle_position(number);
    if (position >= kept.filed_count) return *recent_at(position);
    uint32 first = position - position % BLOCK_HANDLES;
    if (kept.block_end != first + BLOCK_HANDLES) {
        kept.block_end = 0;
        unnamed_file_read(&kept.file, first * sizeof(Handle), block, sizeof block);
        kept.block_end = first + BLOCK_HANDLES;
    }
    return block[position - first];
}

void handles_init(void) {
    memory = AllocSetContextCreate(TopMemoryContext, "OuroDB handles", ALLOCSET_DEFAULT_SIZES);
    rows_init(number_of);
}

void handles_begin_at_random(void) {
    Assert(kept.count == 0);
    first_number = pg_prng_uint32(&pg_global_prng_state);
}

void handles_end(void) {
    unnamed_file_close(&kept.file);
    first_number += kept.count;
    MemoryContextReset(memory);
    memset(&kept, 0, sizeof kept);
}
