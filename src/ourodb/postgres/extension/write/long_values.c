/* Writes and deletes long values.
 *
 * One row owns a value, so the row's lock covers it. An update hands it to the next version if that has it in the same
 * column. Any other pointer is fetched, and its value stored anew.
 *
 * A value that its row gives up is deleted only at the commit. Until then triggers and cursors may need it.
 */

#include "long_values.h"

#include "../format/chunks.h"
#include "../format/keys.h"
#include "../scan/cursor.h"
#include "../transaction/buffer.h"
#include "../transaction/global_xids.h"
#include "../transaction/long_handles.h"

#include "access/detoast.h"
#include "access/heaptoast.h"
#include "access/toast_internals.h"
#include "access/xact.h"
#include "miscadmin.h"
#include "utils/memutils.h"

StaticAssertDecl(INLINE_BYTES_MAX <= TOAST_TUPLE_THRESHOLD, "a row that is short enough needs no compression either");
StaticAssertDecl(MAIN_BYTES_MAX >= TOAST_TUPLE_TARGET_MAIN, "the feed must leave out no value that PostgreSQL sends");
StaticAssertDecl(VALUE_CHUNK_BYTES % CHUNK_UNIT_BYTES == 0 && VALUE_CHUNK_BYTES / CHUNK_UNIT_BYTES <= PG_UINT8_MAX,
                 "a LongValue can name the size of a chunk");

typedef struct {
    char space[SPACE_BYTES];
    LongValue value;
    SubTransactionId subtransaction;
} GivenUp;

/* A version in the making. */
typedef struct {
    Relation table;
    Relation source; /* The table of `former`. */
    Bytes former;
    LongValue *apart;
    int count;
    int new_count;
} Version;

static List *given_up;

static void give_up(Bytes space, LongValue apart) {
    MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
    GivenUp *value = is_spilling ? spill_allocate(sizeof *value) : palloc_object(GivenUp);
    *value = (GivenUp){.value = apart, .subtransaction = GetCurrentSubTransactionId()};
    memcpy(value->space, space.data, SPACE_BYTES);
    given_up = lappend(given_up, value);
    MemoryContextSwitchTo(caller);
}

static Pair chunk_in(Bytes space, LongValue apart, const struct varlena *value, int number) {
    return (Pair){chunk_key(space, apart, number),
                  {VARDATA_ANY(value) + chunk_offset(apart, number), chunk_length(apart, number)}};
}

/* The buffer is emptied only between rows, and its file frees nothing. So if large values passed it, the copy of a table
 * would need a temporary file of that table's size.
 */
static void load(Bytes space, LongValue apart, const struct varlena *value) {
    enum { LOADED_CHUNKS_MAX = Max(1, (int)PIECE_BYTES / VALUE_CHUNK_BYTES) };
    for (int next = 0; next < chunk_count(apart);) {
        Pair chunks[LOADED_CHUNKS_MAX];
        int count = 0;
        while (count < LOADED_CHUNKS_MAX && next < chunk_count(apart))
            chunks[count++] = chunk_in(space, apart, value, next++);
        buffer_load_pairs(buffer_space(space), chunks, count);
    }
}

static void put(Relation table, LongValue apart, const struct varlena *value) {
    Assert(apart.bytes == VARSIZE_ANY_EXHDR(value));
    Bytes space = relation_space(table);
    if (apart.bytes > UNLOADED_VALUE_BYTES_MAX && buffer_can_load(buffer_space(space))) {
        load(space, apart, value);
        return;
    }
    for (int i = 0; i < chunk_count(apart); i++) {
        CHECK_FOR_INTERRUPTS();
        Pair chunk = chunk_in(space, apart, value, i);
        transaction_put(chunk.key, chunk.value);
    }
    buffer_space(space)->has_huge_value |= apart.bytes > HUGE_VALUE_BYTES;
}

/* Takes a long value over from the former version. False if that has another value in this column. */
static bool inherit(Version *version, int column, struct varlena *value) {
    uint32 number;
    if (!row_pointer_number(value, &number)) return false;
    for (int i = 0; i < row_long_count(version->former); i++) {
        LongValue own = row_long_value(version->former, i);
        if (own.column != column || !is_same_id(own.id, handle_at(number).value.id)) continue;
        if (version->table != version->source) put(version->table, own, detoast_external_attr(value));
        version->apart[version->count++] = own;
        return true;
    }
    return false;
}

static struct varlena *compressed(struct varlena *value, Form_pg_attribute column) {
    bool may_compress = column->attstorage == TYPSTORAGE_EXTENDED || column->attstorage == TYPSTORAGE_MAIN;
    if (!may_compress || VARATT_IS_COMPRESSED(value) || VARSIZE_ANY(value) <= TOAST_TUPLE_THRESHOLD) return value;
    Pointer shorter = DatumGetPointer(toast_compress_datum(PointerGetDatum(value), column->attcompression));
    return shorter ? (struct varlena *)shorter : value;
}

static struct varlena *pointer_to(struct varlena *value) {
    uint32 bytes = VARSIZE_ANY_EXHDR(value);
    varatt_external sizes = {.va_rawsize = toast_raw_datum_size(PointerGetDatum(value)), .va_extinfo = bytes};
    if (VARATT_IS_COMPRESSED(value))
        VARATT_EXTERNAL_SET_SIZE_AND_COMPRESS_METHOD(sizes, bytes, VARDATA_COMPRESSED_GET_COMPRESS_METHOD(value));
    struct varlena *pointer = palloc(TOAST_POINTER_SIZE);
    SET_VARTAG_EXTERNAL(pointer, VARTAG_ONDISK);
    memcpy(VARDATA_EXTERNAL(pointer), &sizes, sizeof sizes);
    return pointer;
}

static struct varlena *store_apart(Version *version, int position, struct varlena *value) {
    LongValue apart = {key_new_id(), position, .bytes = VARSIZE_ANY_EXHDR(value)};
    if (apart.bytes > VALUE_CHUNK_BYTES) apart.chunk_units = VALUE_CHUNK_BYTES / CHUNK_UNIT_BYTES;
    put(version->table, apart, value);
    version->apart[version->count++] = apart;
    version->new_count++;
    return pointer_to(value);
}

/* Returns what the tuple has of a value. */
static struct varlena *place(Version *version, int position, struct varlena *value) {
    if (inherit(version, position, value)) return value;
    Form_pg_attribute column = TupleDescAttr(RelationGetDescr(version->source), position);
    value = compressed(VARATT_IS_EXTERNAL(value) ? detoast_external_attr(value) : value, column);
    bool may_leave = column->attstorage == TYPSTORAGE_EXTENDED || column->attstorage == TYPSTORAGE_EXTERNAL;
    return may_leave && VARSIZE_ANY_EXHDR(value) > INLINE_BYTES_MAX ? store_apart(version, position, value) : value;
}

/* Returns the position of the longest value with STORAGE MAIN that is inside the row, or -1 if those may all stay. */
static int next_main_to_leave(TupleDesc columns, const Datum *values, const bool *nulls) {
    int longest = -1;
    Size total = 0;
    for (int i = 0; i < columns->natts; i++) {
        if (nulls[i] || TupleDescAttr(columns, i)->attstorage != TYPSTORAGE_MAIN) continue;
        Pointer value = DatumGetPointer(values[i]);
        if (VARATT_IS_EXTERNAL(value) || VARSIZE_ANY_EXHDR(value) <= INLINE_BYTES_MAX) continue;
        total += VARSIZE_ANY(value);
        if (longest < 0 || VARSIZE_ANY(value) > VARSIZE_ANY(DatumGetPointer(values[longest]))) longest = i;
    }
    return total > MAIN_BYTES_MAX ? longest : -1;
}

static HeapTuple with_pointers(Version *version, HeapTuple tuple) {
    TupleDesc columns = RelationGetDescr(version->source);
    Datum *values = palloc_array(Datum, columns->natts);
    bool *nulls = palloc_array(bool, columns->natts);
    version->apart = palloc_array(LongValue, columns->natts);
    heap_deform_tuple(tuple, columns, values, nulls);
    for (int i = 0; i < columns->natts; i++) {
        if (nulls[i] || TupleDescCompactAttr(columns, i)->attlen != -1) continue;
        values[i] = PointerGetDatum(place(version, i, (struct varlena *)DatumGetPointer(values[i])));
    }
    for (int i; (i = next_main_to_leave(columns, values, nulls)) >= 0;)
        values[i] = PointerGetDatum(store_apart(version, i, (struct varlena *)DatumGetPointer(values[i])));
    return heap_form_tuple(columns, values, nulls);
}

/* One key takes the row. */
static void check_size(const Version *version, HeapTuple tuple) {
    Size inside = tuple->t_len + (version->count > 0 ? version->count * sizeof(LongValue) + sizeof(uint16) : 0);
    if (inside > VALUE_BYTES_MAX - sizeof(RowHead))
        ereport(ERROR, errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
                errmsg("a row of %zu bytes is over OuroDB's limit of %d MiB", inside, VALUE_BYTES_MAX >> 20),
                errdetail("Values with STORAGE PLAIN stay inside their row."),
                errhint("Run ALTER TABLE ... ALTER COLUMN ... SET STORAGE DEFAULT."));
}

static Bytes value_of(Version *version, RowHead head, HeapTuple tuple, CommandId command) {
    if (HeapTupleHasExternal(tuple) || tuple->t_len > INLINE_BYTES_MAX) {
        tuple = with_pointers(version, tuple);
        check_size(version, tuple);
    }
    return row_value(head, tuple, RelationGetDescr(version->source), command, version->apart, version->count);
}

static void give_up_rest(const Version *version) {
    for (int i = 0; i < row_long_count(version->former); i++) {
        LongValue own = row_long_value(version->former, i);
        bool is_kept = false;
        for (int j = 0; j < version->count; j++) is_kept |= is_same_id(own.id, version->apart[j].id);
        if (!is_kept) give_up(relation_space(version->table), own);
    }
}

Bytes long_values_store(Relation table, RowHead head, HeapTuple tuple, CommandId command, Bytes former) {
    TransactionId writer = global_xid_for_row();
    Version version = {table, table, .former = former};
    Bytes value = value_of(&version, head, tuple, command);
    row_set_global_writer(value, writer);
    give_up_rest(&version);
    return value;
}

Bytes long_values_rewrite(Relation from, Relation to, HeapTuple tuple, Bytes value) {
    Version version = {to, from, .former = value};
    Bytes copy = value_of(&version, row_head(value), tuple, FirstCommandId);
    /* Older snapshots and ctids still have the original, and an update by them would give up the wrong values. */
    row_finish_copy(copy, value, version.new_count > 0 || version.count != row_long_count(value));
    return copy;
}

void long_values_give_up(Relation table, Bytes value) { give_up_rest(&(Version){table, .former = value}); }

void long_values_move(Relation table, Bytes former_space) {
    Bytes space = relation_space(table);
    Assert(space_is_private(buffer_space(space)));
    Cursor *cursor = cursor_over(table, key_of_long_values(former_space));
    for (const Pair *pair; (pair = cursor_step(cursor, ForwardScanDirection));) {
        scratch_begin();
        transaction_put(bytes_join(space, bytes_from(pair->key, SPACE_BYTES)), pair->value);
        buffer_relieve(space);
        scratch_end();
    }
    cursor_close(cursor);
    foreach_ptr(GivenUp, value, given_up) {
        if (memcmp(value->space, former_space.data, SPACE_BYTES) == 0) give_up(space, value->value);
    }
}

static void delete_chunk(Bytes space, LongValue value, int number) {
    Bytes key = chunk_key(space, value, number);
    BufferItem *item = buffer_find(key);
    /* A chunk is written once, so the store doesn't have one that is in the buffer. */
    if (item && item->write && item->write->value.data) {
        buffer_forget(item);
        return;
    }
    transaction_put(key, NO_BYTES);
    buffer_space(key)->freed_bytes += chunk_length(value, number);
}

void long_values_before_commit(void) {
    foreach_ptr(GivenUp, each, given_up) {
        scratch_begin();
        for (int i = 0; i < chunk_count(each->value); i++)
            delete_chunk((Bytes){each->space, SPACE_BYTES}, each->value, i);
        scratch_end();
    }
    given_up = NIL;
}

void long_values_roll_back(SubTransactionId first) {
    while (given_up && ((GivenUp *)llast(given_up))->subtransaction >= first) {
        if (!is_spilling) pfree(llast(given_up));
        given_up = list_delete_last(given_up);
    }
}

void long_values_end(void) { given_up = NIL; }
