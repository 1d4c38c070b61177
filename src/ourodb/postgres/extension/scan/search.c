/* Turns the conditions of an index scan into spans of keys.
 *
 * Conditions of equality pin the first columns, and each combination of their values is a prefix. The conditions on
 * the next column narrow the span under each prefix, and those on later columns make it a skip scan. If any condition
 * stays unused, the executor tests each row.
 */

#include "search.h"

#include "../base/gateway.h"
#include "../format/keys.h"
#include "../format/terms.h"

#include "lib/qunique.h"
#include "utils/array.h"
#include "utils/date.h"
#include "utils/lsyscache.h"
#include "utils/timestamp.h"

/* No time zone is further from UTC than a week. */
enum { ZONE_DAYS_MAX = 8 };

#define EMPTY_KEY ((Bytes){"", 0})

static Search search_of_prefix(Bytes prefix) {
    Search search = {.spans = palloc_object(Span), .count = 1};
    search.spans[0] = span_under(prefix);
    return search;
}

static Search without_long_values(Search search) {
    if (search.count == 1 && search.spans->first.length == SPACE_BYTES)
        search.spans->first = key_after_long_values(search.spans->first);
    return search;
}

Search search_under(Bytes prefix) { return without_long_values(search_of_prefix(prefix)); }

static int compare_with_span(const void *key, const void *span) {
    if (bytes_compare(*(Bytes *)key, ((Span *)span)->first) < 0) return -1;
    return bytes_compare(*(Bytes *)key, ((Span *)span)->end) >= 0;
}

int search_span_of(const Search *search, Bytes key) {
    if (search->count == 0) return -1;
    if (search->is_spread) key = key_in_any_bucket(key);
    Span *span = bsearch(&key, search->spans, search->count, sizeof(Span), compare_with_span);
    return span ? span - search->spans : -1;
}

Search search_for_batch(Search search) {
    if (!search.is_spread) return search;
    Search points = {palloc_array(Span, search.count), .is_of_points = true, .is_exact = search.is_exact};
    for (; search.is_of_points && points.count < search.count; points.count++)
        points.spans[points.count] = span_under(key_in_bucket(search.spans[points.count].first));
    return points;
}

bool search_can_pin(const KeyColumn *column, Oid type) {
    if (column->form == FORM_NOTHING) return true;
    return column->form == FORM_HASH || column->encoding ? type == column->type
                                                         : key_kind_of(type) == key_kind_of(column->type);
}

static Oid type_of(const KeyColumn *column, ScanKey condition) {
    return OidIsValid(condition->sk_subtype) ? condition->sk_subtype : column->type;
}

/* The best condition that pins a column, or NULL. */
static ScanKey find_pin(IndexLayout *layout, int position, ScanKey conditions, int count) {
    KeyColumn *column = &layout->columns[position];
    ScanKey found = NULL;
    for (int i = 0; i < count; i++) {
        ScanKey condition = &conditions[i];
        if (condition->sk_attno != position + 1 || condition->sk_flags & (SK_ROW_HEADER | SK_SEARCHNOTNULL)) continue;
        if (condition->sk_flags & SK_SEARCHNULL) return condition;
        if (column->has_inequalities && condition->sk_strategy != BTEqualStrategyNumber) continue;
        if (!search_can_pin(column, type_of(column, condition))) continue;
        if (!found || found->sk_flags & SK_SEARCHARRAY) found = condition;
    }
    return found;
}

static int compare_parts(const void *left, const void *right) { return bytes_compare(*(Bytes *)left, *(Bytes *)right); }

/* The column's bytes for each value that a pin allows, ascending and distinct. Returns their count. */
static int parts_of(KeyColumn *column, ScanKey pin, Bytes **parts) {
    Datum *values = &pin->sk_argument;
    bool *nulls = NULL;
    int value_count = 1;
    if (pin->sk_flags & SK_SEARCHARRAY) {
        ArrayType *array = DatumGetArrayTypeP(pin->sk_argument);
        int16 length;
        bool is_by_value;
        char alignment;
        get_typlenbyvalalign(ARR_ELEMTYPE(array), &length, &is_by_value, &alignment);
        deconstruct_array(array, ARR_ELEMTYPE(array), length, is_by_value, alignment, &values, &nulls, &value_count);
    }
    *parts = palloc_array(Bytes, value_count);
    int count = 0;
    for (int i = 0; i < value_count; i++) {
        if (pin->sk_flags & SK_SEARCHNULL) (*parts)[count++] = key_with_null(EMPTY_KEY, column);
        else if (!nulls || !nulls[i])
            (*parts)[count++] = key_with_value(EMPTY_KEY, column, type_of(column, pin), values[i]);
    }
    qsort(*parts, count, sizeof(Bytes), compare_parts);
    return qunique(*parts, count, sizeof(Bytes), compare_parts);
}

/* Narrows a search to the values that a condition lists. False if there would be too many prefixes. */
static bool pin_column(Search *search, KeyColumn *column, ScanKey pin) {
    Bytes *parts;
    int part_count = parts_of(column, pin, &parts);
    if (search->count > 1 && part_count > 1 && (int64)search->count * part_count > COMBINATIONS_MAX) return false;
    Span *spans = palloc_array(Span, search->count * part_count);
    int count = 0;
    for (int i = 0; i < search->count; i++) {
        for (int j = 0; j < part_count; j++) {
            Bytes prefix = bytes_join(search->spans[i].first, parts[j]);
            if (prefix.length <= VALUES_BYTES_MAX) spans[count++] = span_under(prefix);
        }
    }
    for (int i = 1; i < count; i++) Assert(bytes_compare(spans[i - 1].end, spans[i].first) <= 0);
    search->spans = spans;
    search->count = count;
    return true;
}

void edges_add(List **edges, Edge edge) { *edges = lappend(*edges, memcpy(palloc_object(Edge), &edge, sizeof edge)); }

void span_narrow(Span *span, Edge edge) {
    /* No key has so long a part, so its beginning divides the keys in the same way. */
    Span equal = span_under((Bytes){edge.key.data, Min(edge.key.length, VALUES_BYTES_MAX)});
    Bytes bound = edge.keeps_later == edge.includes ? equal.first : equal.end;
    if (edge.keeps_later && bytes_compare(bound, span->first) > 0) span->first = bound;
    if (!edge.keeps_later && bytes_compare(bound, span->end) < 0) span->end = bound;
}

/* Keeps the values that compare so with the value whose bytes are `part`. */
static Edge edge_of(const KeyColumn *column, Bytes part, StrategyNumber strategy) {
    Assert(column->has_order && strategy != BTEqualStrategyNumber);
    return (Edge){part, .keeps_later = (strategy > BTEqualStrategyNumber) != column->is_descending,
                  .includes = strategy != BTLessStrategyNumber && strategy != BTGreaterStrategyNumber};
}

static void narrow(Span *span, const KeyColumn *column, Bytes part, StrategyNumber strategy) {
    span_narrow(span, edge_of(column, part, strategy));
}

/* Narrows a span by an edge on the columns from a position on, and returns whether that is exact. If the edge lies within
 * a run, the span keeps that whole run, since its bytes lie on both sides.
 */
static bool narrow_to_edge(Span *span, List **edges, const IndexLayout *layout, int position, Edge edge) {
    Bytes run = key_run_of_columns(layout, position, edge.key);
    span_narrow(span, run.data ? (Edge){run, edge.keeps_later, .includes = true} : edge);
    if (run.data) edges_add(edges, edge);
    return !run.data;
}

static bool is_of_calendar(Oid type) { return type == DATEOID || type == TIMESTAMPOID || type == TIMESTAMPTZOID; }

static Bytes part_of_day(KeyColumn *column, int64 day) {
    return key_with_value(EMPTY_KEY, column, INT8OID,
                          Int64GetDatum(column->type == DATEOID ? day : day * USECS_PER_DAY));
}

/* A comparison between dates and timestamps of different types depends on the time zone, so this leaves a margin. */
static void narrow_by_days(Span *span, KeyColumn *column, ScanKey condition) {
    Datum value = condition->sk_argument;
    int64 day = condition->sk_subtype == DATEOID ? DatumGetDateADT(value) : DatumGetTimestamp(value) / USECS_PER_DAY;
    if (i64abs(day) >= END_TIMESTAMP / USECS_PER_DAY - ZONE_DAYS_MAX) return;
    long offset_seconds;
    int margin = pg_get_timezone_offset(session_timezone, &offset_seconds) && offset_seconds == 0 ? 1 : ZONE_DAYS_MAX;
    if (condition->sk_strategy >= BTEqualStrategyNumber)
        narrow(span, column, part_of_day(column, day - margin), BTGreaterEqualStrategyNumber);
    if (condition->sk_strategy <= BTEqualStrategyNumber)
        narrow(span, column, part_of_day(column, day + margin), BTLessEqualStrategyNumber);
}

/* Narrows a span by (a, b) > (1, 2), as far as the row's members follow the index's columns in one direction. */
static void narrow_by_row(Span *span, List **edges, IndexLayout *layout, ScanKey row) {
    KeyColumn *first = &layout->columns[row->sk_attno - 1];
    ScanKey member = (ScanKey)DatumGetPointer(row->sk_argument);
    Bytes part = EMPTY_KEY;
    for (int number = row->sk_attno; member->sk_attno == number && !(member->sk_flags & SK_ISNULL);
         number++, member++) {
        KeyColumn *column = &layout->columns[number - 1];
        Oid type = type_of(column, member);
        if (!column->has_order || column->is_descending != first->is_descending) break;
        if (!search_can_pin(column, type)) break;
        part = key_with_value(part, column, type, member->sk_argument);
        if (member->sk_flags & SK_ROW_END) break;
    }
    bool is_lower = row->sk_strategy > BTEqualStrategyNumber;
    StrategyNumber strategy = is_lower ? BTGreaterEqualStrategyNumber : BTLessEqualStrategyNumber;
    if (part.length > 0) narrow_to_edge(span, edges, layout, row->sk_attno - 1, edge_of(first, part, strategy));
}

/* Narrows a span, and returns whether it now has only values that meet the condition. */
static bool narrow_by(Span *span, List **edges, IndexLayout *layout, ScanKey condition) {
    KeyColumn *column = &layout->columns[condition->sk_attno - 1];
    Oid type = type_of(column, condition);
    if (condition->sk_flags & SK_SEARCHNOTNULL) return true;
    if (!column->has_order || condition->sk_flags & SK_SEARCHARRAY) return false;
    if (condition->sk_flags & SK_ROW_HEADER) {
        narrow_by_row(span, edges, layout, condition);
    } else if (search_can_pin(column, type)) {
        Edge edge =
            edge_of(column, key_with_value(EMPTY_KEY, column, type, condition->sk_argument), condition->sk_strategy);
        return narrow_to_edge(span, edges, layout, condition->sk_attno - 1, edge);
    } else if (is_of_calendar(type) && is_of_calendar(column->type)) {
        narrow_by_days(span, column, condition);
    }
    return false;
}

/* Bounds the spans by a column's conditions, and returns how many of these they now meet. */
static int bound_column(Search *search, IndexLayout *layout, int position, ScanKey conditions, int count) {
    Span values = span_under(key_with_any_value(EMPTY_KEY));
    List *edges = NIL;
    bool is_bounded = false;
    int met = 0;
    for (int i = 0; i < count; i++) {
        if (conditions[i].sk_attno != position + 1) continue;
        is_bounded = true;
        met += narrow_by(&values, &edges, layout, &conditions[i]);
    }
    for (int i = 0; is_bounded && i < search->count; i++) {
        Bytes prefix = search->spans[i].first;
        search->spans[i] = (Span){bytes_join(prefix, values.first), bytes_join(prefix, values.end)};
    }
    if (layout_next_with_runs(layout, position) < layout->column_count)
        search->sorting = memcpy(palloc_object(Sorting), &(Sorting){layout, position, edges}, sizeof(Sorting));
    return met;
}

static int count_conditions_on(int position, ScanKey conditions, int count) {
    int found = 0;
    for (int i = 0; i < count; i++) found += conditions[i].sk_attno == position + 1;
    return found;
}

static bool compares_with_null(ScanKey conditions, int count) {
    for (int i = 0; i < count; i++) {
        if ((conditions[i].sk_flags & (SK_ISNULL | SK_SEARCHNULL | SK_SEARCHNOTNULL)) == SK_ISNULL) return true;
    }
    return false;
}

Search search_for_column(IndexLayout *layout, int position, ScanKey conditions, int count) {
    if (compares_with_null(conditions, count)) return (Search){0};
    KeyColumn *column = &layout->columns[position];
    ScanKey pin = find_pin(layout, position, conditions, count);
    Search values = {0};
    int met;
    if (pin) {
        Bytes *parts;
        values.count = parts_of(column, pin, &parts);
        values.spans = palloc_array(Span, values.count);
        for (int i = 0; i < values.count; i++)
            values.spans[i] = span_under((Bytes){parts[i].data, Min(parts[i].length, VALUES_BYTES_MAX)});
        met = pin->sk_flags & SK_SEARCHNULL || column->form >= FORM_EXACT;
    } else {
        values = (Search){palloc_object(Span), .count = 1};
        values.spans[0] = (Span){EMPTY_KEY, {"\xff", 1}};
        met = bound_column(&values, layout, position, conditions, count);
        if (span_is_empty(values.spans[0])) values.count = 0;
    }
    return (Search){values.spans, values.count, .is_exact = met == count_conditions_on(position, conditions, count)};
}

/* Adds the conditions on the columns from a position on, and returns how many of these the search now meets. */
static int add_skip_scan(Search *search, IndexLayout *layout, int first, ScanKey conditions, int count) {
    int column_count = 0;
    for (int i = 0; i < count; i++) column_count = Max(column_count, conditions[i].sk_attno - first);
    if (column_count == 0) return 0;
    SkipScan *scan = search->skip_scan = palloc(sizeof(SkipScan) + column_count * sizeof(Search));
    *scan = (SkipScan){.layout = layout, .first_position = first, .column_count = column_count};
    int met = 0;
    for (int i = 0; i < column_count; i++) {
        scan->columns[i] = search_for_column(layout, first + i, conditions, count);
        if (scan->columns[i].count == 0) search->count = 0;
        if (scan->columns[i].is_exact) met += count_conditions_on(first + i, conditions, count);
    }
    return met;
}

/* Searches one column of a BRIN index. The planner leaves it only the conditions on the best. */
static Search search_brin(IndexLayout *layout, ScanKey conditions, int count) {
    int position = count > 0 ? conditions->sk_attno - 1 : 0;
    for (int tried = 1; layout->columns[position].form == FORM_NOTHING; tried++) {
        if (tried == layout->column_count) elog(ERROR, "a BRIN index without any stored column was searched");
        position = (position + 1) % layout->column_count;
    }
    Search values = search_for_column(layout, position, conditions, count);
    /* The executor searches for each value of a list by itself. */
    Assert(values.count <= 1);
    if (values.count > 0) values.spans[0] = term_span(layout, position, values.spans[0]);
    return (Search){values.spans, .count = values.count};
}

/* Where the first column can't be null anyway, the planner adds IS NOT NULL on it to say that it needs the order. */
static bool asks_for_order(ScanKey conditions, int count) {
    for (int i = 0; i < count; i++) {
        if (conditions[i].sk_attno == 1 && conditions[i].sk_flags & SK_SEARCHNOTNULL) return true;
    }
    return false;
}

IndexLayout *search_layout_for_pins(IndexLayout *layout, const Bitmapset *pinned) {
    if (!layout->order || !layout->has_entries || layout->order->has_other_weights) return layout;
    for (int i = 0; i < layout->column_count; i++) {
        if (layout->columns[i].is_beside && !bms_is_member(i, pinned)) return layout->order;
    }
    return layout;
}

IndexLayout *search_layout(IndexLayout *layout, ScanKey conditions, int count) {
    if (!layout->order) return layout;
    bool wants_order = layout->holds_rows && asks_for_order(conditions, count);
    for (int i = 0; layout->has_entries && i < layout->column_count; i++)
        wants_order |= layout->columns[i].is_beside && !find_pin(layout, i, conditions, count);
    return wants_order ? layout->order : layout;
}

Search search_for(IndexLayout *layout, ScanKey conditions, int count) {
    if (layout->format == FORMAT_BRIN) return search_brin(layout, conditions, count);
    if (compares_with_null(conditions, count)) return (Search){0};
    Search search = search_of_prefix(key_root(layout));
    if (layout->order) search.spans->end = key_after_entries(layout);
    search.is_spread = layout->is_spread;
    bool nulls[INDEX_MAX_KEYS];
    int met = 0;
    int position = 0;
    for (; position < layout->column_count; position++) {
        ScanKey pin = find_pin(layout, position, conditions, count);
        if (!pin || !pin_column(&search, &layout->columns[position], pin)) break;
        nulls[position] = pin->sk_flags & SK_SEARCHNULL;
        met += nulls[position] || layout->columns[position].form >= FORM_EXACT;
    }
    if (position < layout->column_count) met += bound_column(&search, layout, position, conditions, count);
    else search.is_of_points = layout->is_strict && layout_constrains(layout, nulls);
    if (search.sorting && position > 0 && !nulls[0] && layout_sorts_on_request(layout)) {
        if (asks_for_order(conditions, count)) met++;
        else if (!search.sorting->edges) search.sorting = NULL;
    }
    met += add_skip_scan(&search, layout, position + 1, conditions, count);
    Assert(met <= count);
    search.is_exact = met == count;
    /* One point needs no order, and so can be locked or read as any other. */
    search = search.is_of_points && search.count == 1 ? search_for_batch(search) : without_long_values(search);
    search.layout = layout;
    return search;
}
