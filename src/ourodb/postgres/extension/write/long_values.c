/* Writes and deletes long values.
 *
 * One row owns a value, so the row's lock covers it. An update hands it to the next version if that has it in the same
 * column. Any other pointer is fetched, and its value stored anew.
 *
 * A value that its row gives up is deleted only at the commit. Until then triggers and cursors may need it.
 */

#include "long_values.h"

#include "../format/keys.h"
#include "../scan/cursor.h"
#include "../transaction/buffer.h"
#include "../transaction/long_handles.h"
#include "../transaction/server_methods.h"

#include "access/detoast.h"
#include "access/heaptoast.h"
#include "access/toast_internals.h"
#include "access/xact.h"
#include "utils/memutils.h"

StaticAssertDecl(INLINE_BYTES_MAX <= TOAST_TUPLE_THRESHOLD, "a row that is short enough needs no compression either");

typedef struct {
    char space[SPACE_BYTES];
    LongId id;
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

static void give_up(Bytes space, LongId id) {
    MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
    GivenUp *value = is_spilling ? spill_allocate(sizeof *value) : palloc_object(GivenUp);
    *value = (GivenUp){.id = id, .subtransaction = GetCurrentSubTransactionId()};
    memcpy(value->space, space.data, SPACE_BYTES);
    given_up = lappend(given_up, value);
    MemoryContextSwitchTo(caller);
}

static void put(Relation table, LongId id, const struct varlena *value) {
    transaction_put(key_of_long_value(relation_space(table), id),
                    (Bytes){VARDATA_ANY(value), VARSIZE_ANY_EXHDR(value)});
}

/* Takes a long value over from the former version. False if that has another value in this column. */
static bool inherit(Version *version, int column, struct varlena *value) {
    uint32 number;
    if (!row_pointer_number(value, &number)) return false;
    for (int i = 0; i < row_long_count(version->former); i++) {
        LongValue own = row_long_value(version->former, i);
        if (own.column != column || !is_same_id(own.id, handle_at(number).id)) continue;
        if (version->table != version->source) put(version->table, own.id, detoast_external_attr(value));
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

/* Returns what the tuple has of a value. */
static struct varlena *place(Version *version, int position, struct varlena *value) {
    if (inherit(version, position, value)) return value;
    Form_pg_attribute column = TupleDescAttr(RelationGetDescr(version->source), position);
    value = compressed(VARATT_IS_EXTERNAL(value) ? detoast_external_attr(value) : value, column);
    bool may_leave = column->attstorage == TYPSTORAGE_EXTENDED || column->attstorage == TYPSTORAGE_EXTERNAL;
    int bytes = VARSIZE_ANY_EXHDR(value);
    /* row_value refuses the largest. */
    if (!may_leave || bytes <= INLINE_BYTES_MAX || bytes > VALUE_BYTES_MAX) return value;
    if (!layout_of_table(version->table)->has_values_apart) return value;
    LongId id = key_new_id();
    put(version->table, id, value);
    version->apart[version->count++] = (LongValue){id, position, .bytes = bytes};
    version->new_count++;
    return pointer_to(value);
}

static Bytes value_of(Version *version, RowHead head, HeapTuple tuple, CommandId command) {
    TupleDesc columns = RelationGetDescr(version->source);
    if (HeapTupleHasExternal(tuple) || tuple->t_len > INLINE_BYTES_MAX) {
        Datum *values = palloc_array(Datum, columns->natts);
        bool *nulls = palloc_array(bool, columns->natts);
        version->apart = palloc_array(LongValue, columns->natts);
        heap_deform_tuple(tuple, columns, values, nulls);
        for (int i = 0; i < columns->natts; i++) {
            if (nulls[i] || TupleDescCompactAttr(columns, i)->attlen != -1) continue;
            values[i] = PointerGetDatum(place(version, i, (struct varlena *)DatumGetPointer(values[i])));
        }
        tuple = heap_form_tuple(columns, values, nulls);
    }
    return row_value(head, tuple, columns, command, version->apart, version->count);
}

static void give_up_rest(const Version *version) {
    for (int i = 0; i < row_long_count(version->former); i++) {
        LongId id = row_long_value(version->former, i).id;
        bool is_kept = false;
        for (int j = 0; j < version->count; j++) is_kept |= is_same_id(id, version->apart[j].id);
        if (!is_kept) give_up(relation_space(version->table), id);
    }
}

Bytes long_values_store(Relation table, RowHead head, HeapTuple tuple, CommandId command, Bytes former) {
    server_methods->before_write();
    Version version = {table, table, .former = former};
    Bytes value = value_of(&version, head, tuple, command);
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
        if (memcmp(value->space, former_space.data, SPACE_BYTES) == 0) give_up(space, value->id);
    }
}

void long_values_before_commit(void) {
    foreach_ptr(GivenUp, value, given_up) {
        scratch_begin();
        Bytes key = key_of_long_value((Bytes){value->space, SPACE_BYTES}, value->id);
        BufferItem *item = buffer_find(key);
        /* A value is written once, so the store doesn't have one that is in the buffer. */
        if (item && item->write && item->write->value.data) buffer_forget(item);
        else transaction_put(key, NO_BYTES);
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
