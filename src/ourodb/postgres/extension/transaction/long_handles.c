/* Keeps the handles of long values: the newest in memory, the others in a temporary file.
 *
 * The numbers go on from one transaction to the next, so that a pointer which has outlasted its own is refused.
 */

#include "long_handles.h"

#include "transaction.h"

#include "access/xact.h"
#include "storage/buffile.h"
#include "utils/hsearch.h"
#include "utils/memutils.h"
#include "utils/resowner.h"
#include "utils/snapmgr.h"

enum { NAME_BYTES = offsetof(Handle, column) };

/* The newest handle of a value, if that is in memory. */
typedef struct {
    char name[NAME_BYTES];
    uint32 position;
} Known;

static struct {
    HTAB *known;
    Handle *recent; /* They follow those in the file. */
    uint32 room;
    uint32 count;
    uint32 filed_count;
    BufFile *file;
    TimestampTz statement;
    uint32 first_of_statement;
} kept;

static uint32 first_number;
static MemoryContext memory;

static Handle *recent_at(uint32 position) {
    Assert(position - kept.filed_count < kept.room);
    return &kept.recent[position - kept.filed_count];
}

static Known *find(const Handle *handle) {
    return kept.known ? hash_search(kept.known, handle, HASH_FIND, NULL) : NULL;
}

static void seek_file(uint32 position) {
    if (BufFileSeek(kept.file, 0, (off_t)position * sizeof(Handle), SEEK_SET) != 0)
        ereport(ERROR, errcode_for_file_access(), errmsg("could not seek in the temporary file of long values"));
}

static void file_older_half(void) {
    if (!kept.file) {
        ResourceOwner owner = CurrentResourceOwner;
        CurrentResourceOwner = TopTransactionResourceOwner;
        kept.file = BufFileCreateTemp(false);
        CurrentResourceOwner = owner;
    }
    uint32 half = kept.room / 2;
    seek_file(kept.filed_count);
    BufFileWrite(kept.file, kept.recent, half * sizeof(Handle));
    for (uint32 i = 0; i < half; i++) {
        Known *known = find(&kept.recent[i]);
        if (known && known->position == kept.filed_count + i) hash_search(kept.known, known, HASH_REMOVE, NULL);
    }
    memcpy(kept.recent, kept.recent + half, half * sizeof(Handle));
    kept.filed_count += half;
}

static void make_room(void) {
    MemoryContext caller = MemoryContextSwitchTo(memory);
    if (kept.room == 0) {
        HASHCTL options = {.keysize = NAME_BYTES, .entrysize = sizeof(Known), .hcxt = memory};
        kept.known = hash_create("OuroDB handles", 64, &options, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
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

/* A row that comes back by its ctid was read long ago, but by the running plan. */
static uint32 add(Handle handle, Moment moment) {
    if (kept.count == PG_UINT32_MAX)
        ereport(ERROR, errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
                errmsg("the transaction meets more than OuroDB's limit of %u long values", PG_UINT32_MAX),
                errhint("Use several transactions."));
    if (kept.count - kept.filed_count == kept.room) make_room();
    handle.moments[0] = moment;
    handle.moments[1] = ActiveSnapshotSet() ? *view_of(GetActiveSnapshot()).moment : moment;
    *recent_at(kept.count) = handle;
    Known *known = hash_search(kept.known, &handle, HASH_ENTER, NULL);
    return known->position = kept.count++;
}

static Handle handle_of(Relation table, LongValue value) {
    return (Handle){table->rd_locator.relNumber, value.id, value.column, .bytes = value.bytes};
}

/* A client's next statement may read in another order, so it gets new handles. */
static void expect(Handle handle, Moment moment) {
    if (kept.statement != GetCurrentStatementStartTimestamp()) kept.first_of_statement = kept.count;
    kept.statement = GetCurrentStatementStartTimestamp();
    Known *known = find(&handle);
    if (!known || known->position < kept.first_of_statement) add(handle, moment);
    else if (moment != MOMENT_NEWEST) recent_at(known->position)->moments[0] = moment;
}

void handles_expect(Relation table, const Row *rows, int count, Moment moment) {
    for (const Row *row = rows; row < rows + count; row++) {
        for (int i = 0; i < row_long_count(row->value); i++)
            expect(handle_of(table, row_long_value(row->value, i)), moment);
    }
}

static uint32 number_of(Oid oid, LongValue value) {
    Relation table = RelationIdGetRelation(oid);
    Handle handle = handle_of(table, value);
    RelationClose(table);
    Known *known = find(&handle);
    return first_number + (known ? known->position : add(handle, transaction_last_read()));
}

bool handle_exists(uint32 number) { return number - first_number < kept.count; }

Handle handle_at(uint32 number) {
    if (!handle_exists(number)) elog(ERROR, "cannot fetch a long value that another transaction has read");
    uint32 position = number - first_number;
    if (position >= kept.filed_count) return *recent_at(position);
    Handle handle;
    seek_file(position);
    BufFileReadExact(kept.file, &handle, sizeof handle);
    return handle;
}

void handles_init(void) {
    memory = AllocSetContextCreate(TopMemoryContext, "OuroDB handles", ALLOCSET_DEFAULT_SIZES);
    rows_init(number_of);
}

/* After an abort PostgreSQL closes it. */
void handles_close_file(void) {
    if (kept.file) BufFileClose(kept.file);
    handles_end();
}

void handles_end(void) {
    first_number += kept.count;
    MemoryContextReset(memory);
    memset(&kept, 0, sizeof kept);
}
