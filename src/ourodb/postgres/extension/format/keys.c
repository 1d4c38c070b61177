/* Keys whose bytes sort as their values do. This is a stored format. All numbers are big-endian.
 *
 *   row              table's space | columns of the primary key
 *   row, hidden key  table's space | 04 | id: u64 microseconds, and 6 random bytes of the backend
 *   long value       table's space | 00 | id
 *   entry            index's space | columns | row's key without its space   ->   row's key without its space
 *   order entry      index's space | 06 | columns | row's key without its space, unless they are its own   ->   that key
 *   mark of a lapse  index's space | 05   ->   05
 *
 * In a *spread* space, rows and entries have a *bucket* behind the space: 10 plus a hash of all that follows, in four
 * bits. So rising keys go to 16 places, and equal unique values still meet in one key. A *search key* has 20 in that
 * byte. It sorts by the values, and never leaves the backend (merges.c).
 *
 * The entry of a strict index ends after the columns, unless a null frees it from the constraint. Rows keep their keys
 * when the primary key is dropped. A column is 01 for a null that comes first, 03 for one that comes last, or 02 and
 * the value, with all bits of the value inverted if the column descends. No value is the beginning of another.
 * As the index's descriptor says, a value has the bytes of scalars.c or of encoded_values.c, or is the u32 of a hash
 * function, or nothing.
 */

#include "keys.h"

#include "../base/gateway.h"
#include "encoded_values.h"
#include "weights.h"

#include "catalog/pg_enum.h"
#include "common/pg_prng.h"
#include "common/sha2.h"
#include "libpq/pqformat.h"
#include "mb/pg_wchar.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"
#include "utils/timestamp.h"
#include "utils/typcache.h"
#include "utils/varlena.h"

enum { LONG_VALUE, NULL_FIRST, NOT_NULL, NULL_LAST, HIDDEN, LAPSE, ORDER };
enum { FIRST_BUCKET = 0x10, ANY_BUCKET = FIRST_BUCKET + BUCKET_COUNT };
enum { USUAL_VALUE_BYTES = 32, BACKEND_BYTES = 6 };

static StringInfoData continued(Bytes key, int mark) {
    StringInfoData longer;
    initStringInfoExt(&longer, key.length + USUAL_VALUE_BYTES);
    pq_sendbytes(&longer, key.data, key.length);
    pq_sendbyte(&longer, mark);
    return longer;
}

static Bytes finished(StringInfoData key) { return (Bytes){key.data, key.len}; }

/* FNV-1a, with the finalizer of MurmurHash3. PostgreSQL's own hashes depend on the machine. */
static int bucket_for(Bytes rest) {
    uint64 hash = UINT64CONST(0xcbf29ce484222325);
    for (int i = 0; i < rest.length; i++) hash = (hash ^ (uint8)rest.data[i]) * UINT64CONST(0x100000001b3);
    hash = (hash ^ hash >> 33) * UINT64CONST(0xff51afd7ed558ccd);
    hash = (hash ^ hash >> 33) * UINT64CONST(0xc4ceb9fe1a85ec53);
    return hash >> 60;
}

static Bytes with_bucket_byte(Bytes key, int byte) {
    Assert(key.length > SPACE_BYTES);
    char *copy = memcpy(palloc(key.length), key.data, key.length);
    copy[SPACE_BYTES] = byte;
    return (Bytes){copy, key.length};
}

Bytes key_root(const IndexLayout *layout) {
    Bytes root = layout->is_spread ? finished(continued(layout->space, ANY_BUCKET)) : layout->space;
    return layout->is_order ? finished(continued(root, ORDER)) : root;
}

Bytes key_after_entries(const IndexLayout *layout) { return finished(continued(key_root(layout), NULL_LAST + 1)); }

bool key_is_of_order(Bytes key) {
    int mark = key.data[SPACE_BYTES + (key_bucket(key) >= 0)];
    return mark == ORDER || mark == LAPSE;
}

Bytes key_in_bucket(Bytes search_key) {
    Assert(search_key.data[SPACE_BYTES] == ANY_BUCKET);
    return with_bucket_byte(search_key, FIRST_BUCKET + bucket_for(bytes_from(search_key, SPACE_BYTES + 1)));
}

Bytes key_in_any_bucket(Bytes key) { return with_bucket_byte(key, ANY_BUCKET); }

/* A span's end may be the beginning of the next bucket. */
static Bytes bound_moved(Bytes bound, int distance) {
    return with_bucket_byte(bound, bound.data[SPACE_BYTES] + distance);
}

Span span_in_bucket(Span span, int bucket) {
    return (Span){bound_moved(span.first, bucket - BUCKET_COUNT), bound_moved(span.end, bucket - BUCKET_COUNT)};
}

Bytes bound_in_any_bucket(Bytes bound, int bucket) { return bound_moved(bound, BUCKET_COUNT - bucket); }

Bytes key_of_bucket(Bytes space, int bucket) { return finished(continued(space, FIRST_BUCKET + bucket)); }

int key_bucket(Bytes key) {
    int bucket = key.length > SPACE_BYTES ? key.data[SPACE_BYTES] - FIRST_BUCKET : -1;
    return 0 <= bucket && bucket < BUCKET_COUNT ? bucket : -1;
}

Bytes key_converted(Bytes key, bool is_spread) {
    Bytes space = {key.data, SPACE_BYTES};
    Bytes rest = bytes_from(key, SPACE_BYTES + (key_bucket(key) >= 0));
    return bytes_join(is_spread ? key_of_bucket(space, bucket_for(rest)) : space, rest);
}

static uint32 hash_of(KeyColumn *column, Datum value) {
    if (!column->hash.fn_addr)
        ereport(ERROR, errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                errmsg("index \"%s\" was built with a hash function that has been dropped or replaced",
                       get_rel_name(column->index)),
                errhint("Run REINDEX INDEX."));
    return DatumGetUInt32(FunctionCall1Coll(&column->hash, column->collation, value));
}

Bytes key_with_value(Bytes key, KeyColumn *column, Oid type, Datum value) {
    StringInfoData longer = continued(key, NOT_NULL);
    if (column->encoding) {
        encoded_add(&longer, column, value);
    } else if (column->form >= FORM_EXACT) {
        if (column->form == FORM_WEIGHED) scalar_add_weights(&longer, column, scalar_letters(type, value));
        scalar_add(&longer, type, value);
    }
    if (column->form == FORM_HASH) pq_sendint32(&longer, hash_of(column, value));
    if (column->is_descending) scalar_invert_from(&longer, key.length + 1);
    return finished(longer);
}

Bytes key_with_null(Bytes key, const KeyColumn *column) {
    return finished(continued(key, column->has_nulls_first ? NULL_FIRST : NULL_LAST));
}

Bytes key_with_any_value(Bytes key) { return finished(continued(key, NOT_NULL)); }

/* Half of the store's bound is for the values, and half for the row's key. But an index must still take the values that
 * fitted while it had no weights and only hashes, so what these columns have gained doesn't count.
 */
static int bytes_max_of(const IndexLayout *layout) {
    bool was_unweighed = layout->is_primary || layout->is_order || layout->info->ii_ExclusionOps;
    int bytes = KEY_BYTES_MAX / 2 + layout->is_order;
    for (const KeyColumn *column = layout->columns; column < layout->columns + layout->column_count; column++) {
        if (column->encoding) bytes += column->cut_bytes + PG_SHA256_DIGEST_LENGTH;
        else if (column->form == FORM_WEIGHED && was_unweighed) bytes += WEIGHT_BYTES_MAX + 1;
    }
    return Min(bytes, VALUES_BYTES_MAX);
}

static void check_length(const IndexLayout *layout, Bytes key, int bytes_max) {
    if (key.length <= bytes_max) return;
    ereport(ERROR, errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
            errmsg("a key of %d bytes for index \"%s\" is over OuroDB's limit of %d", key.length,
                   get_rel_name(layout->index), bytes_max),
            errhint("Use a hash index, or index a digest of the value."));
}

Bytes key_of_values(IndexLayout *layout, const Datum *values, const bool *nulls) {
    Assert(layout->space.length == SPACE_BYTES);
    Bytes key = key_root(layout);
    for (int i = 0; i < layout->column_count; i++) {
        KeyColumn *column = &layout->columns[i];
        key = nulls[i] ? key_with_null(key, column) : key_with_value(key, column, column->type, values[i]);
    }
    if (key.length > KEY_BYTES_MAX / 2) check_length(layout, key, bytes_max_of(layout));
    return layout->is_spread && layout->is_strict && layout_constrains(layout, nulls) ? key_in_bucket(key) : key;
}

Bytes key_of_entry(const IndexLayout *layout, Bytes of_values, const bool *nulls, Bytes row_key) {
    Assert(of_values.length > SPACE_BYTES && row_key.length > SPACE_BYTES);
    if (layout->is_strict && layout_constrains(layout, nulls)) return of_values;
    Bytes key = layout->orders_rows ? of_values : bytes_join(of_values, bytes_from(row_key, SPACE_BYTES));
    check_length(layout, key, KEY_BYTES_MAX);
    return layout->is_spread ? key_in_bucket(key) : key;
}

LongId key_new_id(void) {
    static TimestampTz last;
    static uint64 backend;
    if (last == 0) backend = pg_prng_uint64(&pg_global_prng_state);
    TimestampTz now = GetCurrentTimestamp();
    last = Max(last + 1, now);
    LongId id;
    memcpy(id.bytes, &(uint64){pg_hton64(last)}, sizeof last);
    memcpy(id.bytes + sizeof last, &backend, BACKEND_BYTES);
    return id;
}

static Bytes with_id(Bytes space, int mark, LongId id) {
    StringInfoData key = continued(space, mark);
    pq_sendbytes(&key, id.bytes, sizeof id);
    return finished(key);
}

Bytes key_hidden(Relation table) {
    Bytes key = with_id(relation_space(table), HIDDEN, key_new_id());
    return layout_of_table(table)->is_spread ? key_converted(key, true) : key;
}

Bytes key_of_lapse(Bytes space) { return finished(continued(space, LAPSE)); }

Bytes key_of_long_value(Bytes space, LongId id) { return with_id(space, LONG_VALUE, id); }

bool key_is_of_long_value(Bytes key) { return key.length > SPACE_BYTES && key.data[SPACE_BYTES] == LONG_VALUE; }

Bytes key_of_long_values(Bytes space) { return finished(continued(space, LONG_VALUE)); }

Bytes key_after_long_values(Bytes space) { return finished(continued(space, LONG_VALUE + 1)); }

/* Whether a key gives a column's value back. In some types equal values differ, as 1.0 and 1.00 do. */
static bool is_reversible(const KeyColumn *column) {
    switch (column->type) {
    case BPCHAROID:
    case FLOAT4OID:
    case FLOAT8OID:
    case INTERVALOID:
    case NAMEOID:
    case NUMERICOID: return false;
    default: return column->form >= FORM_EXACT && !column->encoding;
    }
}

bool key_has_values(const IndexLayout *layout, int position) {
    return position < layout->column_count && is_reversible(&layout->columns[position]) &&
           (position == 0 || key_has_values(layout, position - 1));
}

static inline int root_bytes(const IndexLayout *layout) { return SPACE_BYTES + layout->is_spread + layout->is_order; }

static inline KeyReader reader_from(Bytes key, int offset) {
    const uint8 *origin = (const uint8 *)key.data;
    return (KeyReader){.origin = origin, .at = origin + offset, .end = origin + key.length};
}

/* Passes what precedes a column's value. False: it is null. */
static inline bool enter_column(KeyReader *key, const KeyColumn *column) {
    key->inversion = 0;
    if (scalar_take_byte(key) != NOT_NULL) return false;
    key->inversion = column->is_descending ? 0xff : 0;
    return true;
}

void key_decode(const IndexLayout *layout, Bytes key, Datum *values, bool *nulls, int count) {
    KeyReader reader = reader_from(key, root_bytes(layout));
    memset(nulls, true, count);
    for (int i = 0; i < layout->column_count && is_reversible(&layout->columns[i]); i++) {
        nulls[i] = !enter_column(&reader, &layout->columns[i]);
        if (nulls[i]) continue;
        if (layout->columns[i].form == FORM_WEIGHED) scalar_pass_weights(&reader);
        values[i] = scalar_take(&reader, layout->columns[i].type);
    }
}

/* New storage inherits its borders as bytes, so a border may be that of a type which the column had before. */
Bytes key_of_order_border(IndexLayout *layout, Bytes border) {
    Assert(!layout->is_spread && !layout->order->is_spread && border.length > SPACE_BYTES);
    KeyColumn *exact = layout->columns, *weighed = layout->order->columns;
    KeyReader reader = reader_from(border, SPACE_BYTES);
    if (!exact->is_beside || !enter_column(&reader, exact))
        return bytes_join(key_root(layout->order), bytes_from(border, SPACE_BYTES));
    if (exact->encoding || weighed->has_other_weights) return NO_BYTES;
    reader.ends_at_cut = true;
    Datum value = scalar_take_string(&reader);
    Bytes letters = scalar_letters(TEXTOID, value);
    bool is_text = !reader.is_cut && pg_verifymbstr(letters.data, letters.length, true);
    return is_text ? key_with_value(key_root(layout->order), weighed, TEXTOID, value) : NO_BYTES;
}

static void pass_value(KeyReader *key, const KeyColumn *column) {
    if (column->encoding) encoded_pass(key, column);
    else if (column->form < FORM_EXACT) scalar_pass_bytes(key, column->form == FORM_HASH ? sizeof(uint32) : 0);
    else if (column->form == FORM_WEIGHED) scalar_pass_text(key, true);
    else if (column->has_runs) scalar_pass_label(key);
    else scalar_pass(key, column->type);
}

/* Passes the columns before `end`, but stops where the key ends, or after the unsorted part that it seeks. */
static void pass_columns(KeyReader *key, const IndexLayout *layout, int end) {
    for (; key->position < end && key->at < key->end && !key->found.kind; key->position++) {
        if (enter_column(key, &layout->columns[key->position])) pass_value(key, &layout->columns[key->position]);
    }
}

Bytes key_through_value(const IndexLayout *layout, Bytes key, int position) {
    KeyReader reader = reader_from(key, root_bytes(layout));
    pass_columns(&reader, layout, position + 1);
    return (Bytes){key.data, reader.at - reader.origin};
}

Unsorted key_find_unsorted(const IndexLayout *layout, Bytes key, int offset) {
    KeyReader reader = reader_from(key, root_bytes(layout));
    reader.sought = reader.origin + offset;
    pass_columns(&reader, layout, layout->column_count);
    return reader.found;
}

Bytes key_run_of_columns(const IndexLayout *layout, int position, Bytes columns) {
    KeyReader reader = reader_from(columns, 0);
    reader.sought = reader.origin;
    reader.position = position;
    pass_columns(&reader, layout, layout->column_count);
    return reader.found.kind ? (Bytes){columns.data, reader.found.start} : NO_BYTES;
}

Datum key_unsorted_value(const IndexLayout *layout, Bytes key, Unsorted part) {
    Assert(part.kind == UNSORTED_TEXT || part.kind == UNSORTED_LABEL);
    KeyReader reader = reader_from((Bytes){key.data, part.end}, part.start);
    reader.inversion = layout->columns[part.position].is_descending ? 0xff : 0;
    return part.kind == UNSORTED_TEXT ? scalar_take_string(&reader) : scalar_take_integer(&reader);
}

Oid key_type_of_label(Datum label) {
    HeapTuple row = SearchSysCache1(ENUMOID, label);
    if (!row) elog(ERROR, "a stored key has the label %u, which no enum has", DatumGetObjectId(label));
    Oid type = ((Form_pg_enum)GETSTRUCT(row))->enumtypid;
    ReleaseSysCache(row);
    return type;
}

static int compare_labels(Datum left, Datum right) {
    return compare_values_of_enum(lookup_type_cache(key_type_of_label(left), 0), DatumGetObjectId(left),
                                  DatumGetObjectId(right));
}

static int compare_texts(text *left, text *right, Oid collation) {
    int order = varstr_cmp(VARDATA(left), VARSIZE_ANY_EXHDR(left), VARDATA(right), VARSIZE_ANY_EXHDR(right), collation);
    pfree(left);
    pfree(right);
    return order;
}

/* The first different byte decides, unless it lies in an unsorted part. */
KeyOrder key_compare(const IndexLayout *layout, Bytes left, Bytes right) {
    int shorter = Min(left.length, right.length);
    int same = root_bytes(layout);
    while (same < shorter && left.data[same] == right.data[same]) same++;
    if (same == shorter) return (KeyOrder){0};
    Unsorted one = key_find_unsorted(layout, left, same);
    if (!one.kind || one.start > same) return (KeyOrder){.sign = (uint8)left.data[same] - (uint8)right.data[same]};
    Unsorted other = key_find_unsorted(layout, right, same);
    const KeyColumn *column = &layout->columns[one.position];
    if (one.kind == UNSORTED_CUT || other.kind == UNSORTED_CUT) return (KeyOrder){.cut_column = column};
    Datum first = key_unsorted_value(layout, left, one), second = key_unsorted_value(layout, right, other);
    int sign = one.kind == UNSORTED_LABEL
                   ? compare_labels(first, second)
                   : compare_texts(DatumGetTextP(first), DatumGetTextP(second), column->collation);
    if (column->is_descending) INVERT_COMPARE_RESULT(sign);
    return (KeyOrder){.sign = sign};
}
