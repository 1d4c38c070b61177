/* Fetches long values, in batches.
 *
 * A value never changes, so any moment and any copy of its space give the right bytes, or none. The present comes
 * first: the history always has it, and the cache most often.
 *
 * A batch is a guess: the values of the next handles, in the columns that the statement has used. Used values earn the
 * *credit* that guesses spend, so wrong guesses cost a small multiple of what the statement needs.
 *
 * A value of many chunks is in no batch. Its chunks go straight into PostgreSQL's result, and only those of the slice.
 *
 * After a large sort or hash, a guess is needed only much later. So while misses jump back and forth, values that leave
 * the memory go to a sparse file, at their handles' offsets. That file is only a cache.
 */

#include "long_reads.h"

#include <limits.h>

#include "../base/builtins.h"
#include "../base/files.h"
#include "../format/chunks.h"
#include "long_handles.h"
#include "transaction.h"

#include "access/heaptoast.h"
#include "access/table.h"
#include "access/xact.h"
#include "common/hashfn.h"
#include "miscadmin.h"
#include "utils/guc.h"
#include "utils/hsearch.h"
#include "utils/memutils.h"

enum {
    REQUEST_BYTES = 32 << 10, /* A request costs about as much as so many bytes in one. */
    CREDIT_GROWTH = 4,
    LOOKED_HANDLES_MAX = 4 * BATCH_KEYS_MAX,
    COLUMN_SLOTS = 512,
    JUMP_BYTES = FETCHED_BYTES_MAX / 2,
    KEPT_VALUE_BYTES_MAX = FETCHED_BYTES_MAX / 4,
};

typedef struct {
    uint32 number;
    bool is_used;
    Bytes value;
} Fetched;

typedef struct {
    uint32 number;
    LongValue value;
} Wanted;

typedef struct {
    const LongValue *of;
    int number;
    Bytes bytes; /* NO_BYTES until it is found. */
} Chunk;

typedef struct {
    bool is_used;
    uint64 last_missed; /* The offset of the last value that was missed. */
} Column;

static MemoryContext memory;
static HTAB *fetched;

static struct {
    TimestampTz statement;
    int credit_bytes;
    bool has_jumped_back; /* Since the memory was last emptied. */
    Column columns[COLUMN_SLOTS];
} guesses;

static struct {
    UnnamedFile file;
    Bitmapset *positions; /* The positions of the handles whose values it has. */
    int64 bytes;
} filed;

static bool is_filed(uint32 number) {
    return handle_position(number) <= INT_MAX && bms_is_member(handle_position(number), filed.positions);
}

static void file_value(uint32 number, Bytes value) {
    if (temp_file_limit >= 0 && filed.bytes + value.length > temp_file_limit * INT64CONST(1024)) return;
    if (handle_position(number) > INT_MAX) return;
    if (!unnamed_file_write(&filed.file, handle_at(number).offset, value.data, value.length)) return;
    filed.bytes += value.length;
    MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
    filed.positions = bms_add_member(filed.positions, handle_position(number));
    MemoryContextSwitchTo(caller);
}

static void empty_memory(void) {
    if (fetched && guesses.has_jumped_back) {
        HASH_SEQ_STATUS scan;
        hash_seq_init(&scan, fetched);
        for (Fetched *each; (each = hash_seq_search(&scan));) file_value(each->number, each->value);
    }
    guesses.has_jumped_back = false;
    MemoryContextReset(memory);
    fetched = NULL;
}

static Fetched *find(uint32 number) { return fetched ? hash_search(fetched, &number, HASH_FIND, NULL) : NULL; }

/* Returns the room for the value's bytes, which the caller fills at once. */
static char *keep(uint32 number, int bytes) {
    if (!fetched) {
        HASHCTL options = {.keysize = sizeof number, .entrysize = sizeof(Fetched), .hcxt = memory};
        fetched = hash_create("OuroDB long values", 64, &options, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
    }
    char *room = MemoryContextAlloc(memory, bytes);
    *(Fetched *)hash_search(fetched, &number, HASH_ENTER, NULL) = (Fetched){number, false, {room, bytes}};
    return room;
}

static void make_room(void) {
    if (MemoryContextMemAllocated(memory, true) > FETCHED_BYTES_MAX) empty_memory();
}

static Column *column_of(Handle handle) {
    return &guesses.columns[(murmurhash32(handle.space) + handle.value.column) % COLUMN_SLOTS];
}

static void earn(int bytes) {
    guesses.credit_bytes = Min(guesses.credit_bytes + bytes, CREDIT_GROWTH * LONG_BATCH_BYTES);
}

static bool is_read_alone(LongValue value) { return value.chunk_units > 0 && value.bytes > BATCHED_BYTES_MAX; }

static int choose_batch(uint32 number, Handle first, Wanted *batch) {
    if (guesses.statement != GetCurrentStatementStartTimestamp()) memset(&guesses, 0, sizeof guesses);
    guesses.statement = GetCurrentStatementStartTimestamp();
    Column *column = column_of(first);
    batch[0] = (Wanted){number, first.value};
    int count = 1;
    int bytes = 0;
    /* Handles are numbered in the order in which the rows were read, but a sort may have reversed that order. If this
     * miss lies before the column's previous one, prefetch backwards.
     */
    int step = first.offset < column->last_missed ? -1 : 1;
    guesses.has_jumped_back |= first.offset + JUMP_BYTES < column->last_missed;
    *column = (Column){true, first.offset};
    for (int i = step; abs(i) < LOOKED_HANDLES_MAX && count < BATCH_KEYS_MAX && handle_exists(number + i); i += step) {
        if (is_filed(number + i)) continue;
        Handle next = handle_at(number + i);
        if (next.space != first.space || !column_of(next)->is_used || find(number + i)) continue;
        if (is_read_alone(next.value)) continue;
        if (bytes + (int)next.value.bytes > Min(guesses.credit_bytes, LONG_BATCH_BYTES)) break;
        bytes += next.value.bytes;
        batch[count++] = (Wanted){number + i, next.value};
    }
    earn(REQUEST_BYTES - bytes);
    return count;
}

static bool are_found(const Chunk *chunks, int count) {
    for (int i = 0; i < count; i++) {
        if (chunks[i].bytes.length != chunk_length(*chunks[i].of, chunks[i].number)) return false;
    }
    return true;
}

/* Looks for those of the chunks that are still missing, as of `moment`. */
static void read_missing(Bytes space, Moment moment, Chunk *chunks, int count) {
    Pair *pairs = palloc_array(Pair, count);
    int asked = 0;
    for (int i = 0; i < count; i++) {
        if (!chunks[i].bytes.data) pairs[asked++].key = chunk_key(space, *chunks[i].of, chunks[i].number);
    }
    transaction_get((ReadView){&moment, InvalidCommandId}, pairs, asked);
    for (int i = 0; i < count; i++) {
        if (!chunks[i].bytes.data) chunks[i].bytes = pairs++->value;
    }
}

static void read_present(Oid oid, Chunk *chunks, int count) {
    Relation table = try_table_open(oid, AccessShareLock);
    if (!table) return;
    read_missing(relation_space(table), moment_open(), chunks, count);
    table_close(table, AccessShareLock);
}

/* The first `needed` chunks are of the handle's value. The others are guesses, and may stay missing. Returns whether
 * the present had the value: if not, it is deleted, and a caller can spare itself that request for further chunks.
 */
static bool read_chunks(Handle handle, bool tries_present, Chunk *chunks, int count, int needed) {
    if (tries_present) read_present(handle.table, chunks, count);
    Size i = 0;
    for (; !are_found(chunks, needed); i++) {
        if (i == lengthof(handle.moments))
            ereport(ERROR, errcode(ERRCODE_DATA_CORRUPTED),
                    errmsg("a long value of the table with OID %u is missing", handle.table));
        if (handle.moments[i] <= moments_last_seen()) moments_catch_up(handle.moments[i]);
        read_missing(space_of(MyDatabaseId, handle.space), handle.moments[i], chunks, count);
    }
    return i == 0;
}

/* Copies what some chunks have of their value's slice at `offset`. */
static void copy_slice(const Chunk *chunks, int count, int offset, int length, char *slice) {
    for (int i = 0; i < count; i++) {
        int start = chunk_offset(*chunks[i].of, chunks[i].number);
        int first = Max(start, offset), end = Min(start + chunks[i].bytes.length, offset + length);
        memcpy(slice + (first - offset), chunks[i].bytes.data + (first - start), end - first);
    }
}

static Fetched *fetch(uint32 number, Handle handle) {
    make_room();
    scratch_begin();
    Wanted *batch = palloc_array(Wanted, BATCH_KEYS_MAX);
    int count = choose_batch(number, handle, batch), total = 0;
    for (int i = 0; i < count; i++) total += chunk_count(batch[i].value);
    Chunk *chunks = palloc_array(Chunk, total), *next = chunks;
    for (int i = 0; i < count; i++) {
        for (int j = 0; j < chunk_count(batch[i].value); j++) *next++ = (Chunk){&batch[i].value, j, NO_BYTES};
    }
    read_chunks(handle, true, chunks, total, chunk_count(handle.value));
    for (int i = 0; i < count; i++) {
        int own_count = chunk_count(batch[i].value), bytes = batch[i].value.bytes;
        if (are_found(chunks, own_count)) copy_slice(chunks, own_count, 0, bytes, keep(batch[i].number, bytes));
        chunks += own_count;
    }
    scratch_end();
    return find(number);
}

static void read_alone(uint32 number, Handle handle, int offset, int length, char *slice) {
    int end = chunks_before(handle.value, offset + length);
    bool is_present = true;
    for (int next = offset / chunk_bytes(handle.value); next < end;) {
        CHECK_FOR_INTERRUPTS();
        scratch_begin();
        Chunk chunks[READ_CHUNKS_MAX];
        int count = 0;
        while (count < READ_CHUNKS_MAX && next < end) chunks[count++] = (Chunk){&handle.value, next++, NO_BYTES};
        is_present = read_chunks(handle, is_present, chunks, count, count);
        copy_slice(chunks, count, offset, length, slice);
        scratch_end();
    }
    /* PostgreSQL fetches a value anew for each expression, as for each `->` on a document. */
    if (length < (int)handle.value.bytes || length > KEPT_VALUE_BYTES_MAX) return;
    make_room();
    memcpy(keep(number, length), slice, length);
}

static void read_slice(Relation table, Oid number, int32 bytes, int32 offset, int32 length, struct varlena *result) {
    if (RelationGetRelid(table) != TABLE_OF_POINTERS) {
        heap_fetch_toast_slice(table, number, bytes, offset, length, result);
        return;
    }
    Assert(offset >= 0 && length >= 0);
    length = Min(length, bytes - offset);
    Handle handle = handle_at(number);
    if ((int)handle.value.bytes != bytes) elog(ERROR, "a pointer to a long value has another size than its handle");
    if (length <= 0) return;
    if (is_filed(number)) {
        earn(CREDIT_GROWTH * bytes);
        unnamed_file_read(&filed.file, handle.offset + offset, VARDATA(result), length);
        return;
    }
    Fetched *found = find(number);
    if (!found && is_read_alone(handle.value)) {
        read_alone(number, handle, offset, length, VARDATA(result));
        return;
    }
    if (!found) found = fetch(number, handle);
    else if (!found->is_used) earn(CREDIT_GROWTH * bytes);
    found->is_used = true;
    memcpy(VARDATA(result), found->value.data + offset, length);
}

void long_reads_init(void) {
    builtin_replace_slice_reader(read_slice);
    memory =
        AllocSetContextCreate(TopMemoryContext, "OuroDB long values", 0, ALLOCSET_DEFAULT_INITSIZE, BLOCK_BYTES_MAX);
}

void long_reads_end(void) {
    guesses.has_jumped_back = false;
    empty_memory();
    unnamed_file_close(&filed.file);
    memset(&filed, 0, sizeof filed);
}
