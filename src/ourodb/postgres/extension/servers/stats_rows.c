/* Encodes and adds rows of statistics. */

#include "stats_rows.h"

#include "libpq/pqformat.h"
#include "mb/pg_wchar.h"

static int64 text_bytes(List *rows, int length_max) {
    int64 bytes = 0;
    foreach_ptr(StatsRow, row, rows) bytes += Min(row->text.length, length_max);
    return bytes;
}

static void encode_row(StringInfo to, const StatsRow *row, int length_max) {
    uint64 present = 0;
    for (int i = 0; i < STATS_VALUES_MAX; i++) present |= (uint64)(row->values[i] != 0) << i;
    pq_sendint32(to, row->database);
    pq_sendint32(to, row->user);
    pq_sendint64(to, row->query);
    pq_sendbyte(to, row->is_top_level);
    pq_sendint64(to, present);
    for (int i = 0; i < STATS_VALUES_MAX; i++) {
        if (row->values[i] != 0) pq_sendfloat8(to, row->values[i]);
    }
    int length = row->text.length;
    if (length > length_max) length = pg_encoding_mbcliplen(row->encoding, row->text.data, length, length_max);
    pq_sendbyte(to, row->encoding);
    pq_sendint32(to, row->text.data ? length : -1);
    if (row->text.data) pq_sendbytes(to, row->text.data, length);
}

Bytes stats_rows_encode(List *rows, int64 text_bytes_max) {
    int length_max = PG_INT32_MAX;
    while (text_bytes(rows, length_max) > text_bytes_max) length_max /= 2;
    StringInfo to = makeStringInfo();
    foreach_ptr(StatsRow, row, rows) encode_row(to, row, length_max);
    return (Bytes){to->data, to->len};
}

/* A later release may have further values. */
static StatsRow *decode_row(StringInfo from) {
    StatsRow *row = palloc0_object(StatsRow);
    row->database = pq_getmsgint(from, 4);
    row->user = pq_getmsgint(from, 4);
    row->query = pq_getmsgint64(from);
    row->is_top_level = pq_getmsgbyte(from);
    uint64 present = pq_getmsgint64(from);
    for (int i = 0; present != 0; i++, present >>= 1) {
        double value = present & 1 ? pq_getmsgfloat8(from) : 0;
        if (i < STATS_VALUES_MAX) row->values[i] = value;
    }
    row->encoding = pq_getmsgbyte(from);
    int length = pq_getmsgint(from, 4);
    if (length >= 0) row->text = (Bytes){pq_getmsgbytes(from, length), length};
    return row;
}

List *stats_rows_decode(List *rows, Bytes encoded) {
    StringInfoData from;
    initReadOnlyStringInfo(&from, (char *)encoded.data, encoded.length);
    while (from.cursor < from.len) rows = lappend(rows, decode_row(&from));
    return rows;
}

static int compare_keys(const StatsRow *one, const StatsRow *other) {
    int order = pg_cmp_u32(one->database, other->database);
    if (order == 0) order = pg_cmp_u32(one->user, other->user);
    if (order == 0) order = pg_cmp_s64(one->query, other->query);
    return order ? order : one->is_top_level - other->is_top_level;
}

static int compare_cells(const ListCell *one, const ListCell *other) {
    return compare_keys(lfirst(one), lfirst(other));
}

static double combine(Combination combination, double one, double other) {
    if (combination == COMBINE_SUM) return one + other;
    return combination == COMBINE_GREATEST || one == 0 || other == 0 ? Max(one, other) : Min(one, other);
}

List *stats_rows_sum(List *rows, Combination (*combination)(int position)) {
    List *sums = NIL;
    list_sort(rows, compare_cells);
    foreach_ptr(StatsRow, row, rows) {
        StatsRow *sum = sums ? llast(sums) : NULL;
        if (!sum || compare_keys(sum, row) != 0) {
            sums = lappend(sums, row);
            continue;
        }
        for (int i = 0; i < STATS_VALUES_MAX; i++)
            sum->values[i] = combine(combination(i), sum->values[i], row->values[i]);
        /* Another server's text may be cut short. */
        if (row->text.length <= sum->text.length) continue;
        sum->text = row->text;
        sum->encoding = row->encoding;
    }
    return sums;
}
