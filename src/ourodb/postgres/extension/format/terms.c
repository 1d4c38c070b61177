/* Gives a row one entry for each of its terms. This is a stored format.
 *
 *   index's space | u8 column, from 1 | term | row's key without its space   ->   the same key | u32 stamp
 *
 * A term is a column of keys.c, cut at TERM_BYTES_MAX. A value without terms has 00 in its place, and a null value has
 * no entry. The executor tests the rows again, so terms may be cut or hashed, and an entry may be left over by drift.
 * A BRIN index has exactly one term for each column with a form, also for a null. Cut terms keep their order.
 *
 * For an expression such as to_tsvector, that test costs more than the search. So an index with built-in expressions
 * has stamps, in the byte order of the machine. An entry with its row's stamp can spare the test.
 */

#include "terms.h"

#include "keys.h"

#include "access/gin_private.h"
#include "common/hashfn.h"
#include "lib/qunique.h"
#include "utils/datum.h"

enum { PREFIX_BYTES_MAX = SPACE_BYTES + 1 + TERM_BYTES_MAX, STRING_END_BYTES = 2 };

static Bytes prefix_of_column(const IndexLayout *layout, int position) {
    return bytes_join(layout->space, (Bytes){&(char){position + 1}, 1});
}

static Bytes whole_prefix(IndexLayout *layout, int position, Datum term) {
    KeyColumn *column = &layout->columns[position];
    return key_with_value(prefix_of_column(layout, position), column, column->type, term);
}

Bytes term_prefix(IndexLayout *layout, int position, Datum term, bool is_null) {
    if (is_null) return key_with_null(prefix_of_column(layout, position), &layout->columns[position]);
    Bytes whole = whole_prefix(layout, position, term);
    return (Bytes){whole.data, Min(whole.length, PREFIX_BYTES_MAX)};
}

Bytes term_prefix_of_empty(const IndexLayout *layout, int position) {
    return bytes_join(prefix_of_column(layout, position), (Bytes){"", 1});
}

Bytes term_prefix_of_beginning(IndexLayout *layout, int position, Datum beginning) {
    Assert(layout->columns[position].form == FORM_EXACT && layout->columns[position].type == TEXTOID);
    Bytes whole = whole_prefix(layout, position, beginning);
    return (Bytes){whole.data, Min(whole.length - STRING_END_BYTES, PREFIX_BYTES_MAX)};
}

Span term_span(const IndexLayout *layout, int position, Span values) {
    Bytes column = prefix_of_column(layout, position);
    Span span = {bytes_join(column, values.first), bytes_join(column, values.end)};
    span.first.length = Min(span.first.length, PREFIX_BYTES_MAX);
    if (span.end.length > PREFIX_BYTES_MAX) span.end = span_under((Bytes){span.end.data, PREFIX_BYTES_MAX}).end;
    return span;
}

Bytes term_of_same_column(IndexLayout *layout, TupleTableSlot *slot, Bytes row_key, Bytes other) {
    Keys terms = terms_of_row(layout, slot, row_key);
    for (int i = 0; i < terms.count; i++) {
        if (terms.keys[i].data[SPACE_BYTES] == other.data[SPACE_BYTES]) return terms.keys[i];
    }
    return NO_BYTES;
}

bool term_prefix_is_exact(const IndexLayout *layout, int position, Bytes prefix) {
    return layout->columns[position].form == FORM_EXACT && prefix.length < PREFIX_BYTES_MAX;
}

Stamp stamp_of_row(const IndexLayout *layout, Relation table, Row row) {
    TupleTableSlot *slot = row_slot(table, row.value);
    Stamp stamp = 0;
    for (int member = -1; (member = bms_next_member(layout->inputs, member)) >= 0;) {
        AttrNumber number = member + FirstLowInvalidHeapAttributeNumber;
        if (number <= InvalidAttrNumber) return NO_STAMP;
        CompactAttribute *column = TupleDescCompactAttr(slot->tts_tupleDescriptor, number - 1);
        bool is_null;
        Datum value = slot_getattr(slot, number, &is_null);
        stamp = hash_combine(stamp, is_null ? 0 : datum_image_hash(value, column->attbyval, column->attlen));
    }
    return stamp;
}

Bytes terms_value(const IndexLayout *layout, Relation table, Row row) {
    Stamp stamp = layout->has_stamps ? stamp_of_row(layout, table, row) : NO_STAMP;
    return bytes_join(bytes_from(row.key, SPACE_BYTES), (Bytes){(char *)&stamp, stamp_bytes(layout)});
}

static int compare_keys(const void *left, const void *right) { return bytes_compare(*(Bytes *)left, *(Bytes *)right); }

void keys_sort(Keys *keys) {
    if (keys->count == 0) return;
    qsort(keys->keys, keys->count, sizeof(Bytes), compare_keys);
    keys->count = qunique(keys->keys, keys->count, sizeof(Bytes), compare_keys);
}

bool keys_have(Keys keys, Bytes key) {
    return keys.count > 0 && bsearch(&key, keys.keys, keys.count, sizeof(Bytes), compare_keys);
}

static void add_column(Keys *all, IndexLayout *layout, int position, Datum value, Bytes row) {
    int32 count = 0;
    bool *nulls = NULL;
    Datum *terms = (Datum *)DatumGetPointer(FunctionCall3Coll(&layout->gin->extractValueFn[position],
                                                              layout->gin->supportCollation[position], value,
                                                              PointerGetDatum(&count), PointerGetDatum(&nulls)));
    if (!terms || count < 0) count = 0;
    all->keys = repalloc_array(all->keys, Bytes, all->count + count + 1);
    if (count == 0) all->keys[all->count++] = bytes_join(term_prefix_of_empty(layout, position), row);
    for (int i = 0; i < count; i++)
        all->keys[all->count++] = bytes_join(term_prefix(layout, position, terms[i], nulls && nulls[i]), row);
}

static Keys terms_of_brin(IndexLayout *layout, const Datum *values, const bool *nulls, Bytes row) {
    Keys all = {palloc_array(Bytes, layout->column_count), 0};
    for (int i = 0; i < layout->column_count; i++) {
        if (layout->columns[i].form != FORM_NOTHING)
            all.keys[all.count++] = bytes_join(term_prefix(layout, i, values[i], nulls[i]), row);
    }
    return all;
}

Keys terms_of_values(IndexLayout *layout, const Datum *values, const bool *nulls, Bytes row_key) {
    if (layout->format == FORMAT_BRIN) return terms_of_brin(layout, values, nulls, bytes_from(row_key, SPACE_BYTES));
    Keys all = {palloc_object(Bytes), 0};
    for (int i = 0; i < layout->column_count; i++) {
        if (!nulls[i] && layout->gin->extractValueFn[i].fn_addr)
            add_column(&all, layout, i, values[i], bytes_from(row_key, SPACE_BYTES));
    }
    keys_sort(&all);
    return all;
}

Keys terms_of_row(IndexLayout *layout, TupleTableSlot *slot, Bytes row_key) {
    IndexValues own;
    return layout_values(layout, slot, &own) ? terms_of_values(layout, own.values, own.nulls, row_key) : (Keys){0};
}
