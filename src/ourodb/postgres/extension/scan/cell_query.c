/* Sorts the conditions of a scan by what they test: the hashed columns, the level or the box.
 *
 * Each test may admit too much, since the executor tests the rows again. So conditions on other columns are ignored.
 */

#include "cell_query.h"

#include "../format/keys.h"

#include "utils/lsyscache.h"
#include "utils/rangetypes.h"

/* The scan for a constraint's conflicts names no types. */
static Oid argument_type(const CellQuery *query, const ScanKeyData *key) {
    return OidIsValid(key->sk_subtype) ? key->sk_subtype : query->layout->columns[key->sk_attno - 1].type;
}

bool cell_query_can_pin(const IndexLayout *layout, int position, StrategyNumber strategy, Oid type) {
    return strategy == layout->boxes->equalities[position] && type == layout->columns[position].type;
}

ScanKey cell_query_prepare_key(const CellQuery *query, const ScanKeyData *key) {
    ScanKey copy = memcpy(palloc_object(ScanKeyData), key, sizeof *key);
    if (!(key->sk_flags & SK_ISNULL) && get_typlen(argument_type(query, key)) == -1)
        copy->sk_argument = PointerGetDatum(PG_DETOAST_DATUM(key->sk_argument));
    return copy;
}

static void keep_levels(CellQuery *query, int first, int last) {
    query->first_level = Max(query->first_level, first);
    query->last_level = Min(query->last_level, last);
}

static void add_extent_condition(CellQuery *query, ScanKey condition) {
    const BoxColumn *column = query->layout->boxes;
    StrategyNumber strategy = condition->sk_strategy;
    Extent argument;
    if (!extent_of_value(column, argument_type(query, condition), condition->sk_argument, &argument)) {
        if (strategy != RANGESTRAT_CONTAINS) keep_levels(query, LEVEL_EMPTY, LEVEL_EMPTY);
        return;
    }
    if (strategy != RANGESTRAT_CONTAINED_BY) keep_levels(query, LEVEL_POINTS, LEVEL_OUTSIDE);
    if (box_column_narrows(column)) window_add_condition(&query->window, column, strategy, argument);
}

static void add_box_condition(CellQuery *query, ScanKey condition) {
    if (condition->sk_flags & SK_SEARCHNULL) keep_levels(query, LEVEL_NULL, LEVEL_NULL);
    else
        keep_levels(query, LEVEL_POINTS,
                    condition->sk_strategy == RTOverlapStrategyNumber ? LEVEL_OUTSIDE : LEVEL_EMPTY);
    if (condition->sk_flags & SK_ISNULL) return;
    query->tests_boxes = true;
    if (class_has_extents(query->layout->boxes->class)) add_extent_condition(query, condition);
    else query->conditions = lappend(query->conditions, cell_query_prepare_key(query, condition));
}

static void add_pin(CellQuery *query, ScanKey condition) {
    int position = condition->sk_attno - 1;
    KeyColumn *column = &query->layout->columns[position];
    if (column->form != FORM_HASH || condition->sk_flags & SK_SEARCHNOTNULL) return;
    if (condition->sk_flags & SK_SEARCHNULL) query->pins[position] = key_with_null((Bytes){"", 0}, column);
    else if (cell_query_can_pin(query->layout, position, condition->sk_strategy, argument_type(query, condition)))
        query->pins[position] = key_with_value((Bytes){"", 0}, column, column->type, condition->sk_argument);
}

static void choose_span(CellQuery *query) {
    Bytes prefix = query->layout->space;
    query->is_pinned = true;
    for (int i = 0; i < query->layout->column_count && query->is_pinned; i++) {
        if (query->pins[i].data) prefix = bytes_join(prefix, query->pins[i]);
        else query->is_pinned = query->layout->columns[i].form != FORM_HASH;
    }
    query->span = span_under(prefix);
    if (query->is_pinned || query->first_level > query->last_level)
        query->span = (Span){bytes_join(prefix, (Bytes){&(char){query->first_level}, 1}),
                             bytes_join(prefix, (Bytes){&(char){query->last_level + 1}, 1})};
}

CellQuery *cell_query_of(IndexLayout *layout, ScanKey conditions, int count) {
    CellQuery *query = palloc_object(CellQuery);
    *query = (CellQuery){layout, .window = window_of_all(layout->boxes), .first_level = LEVEL_POINTS,
                         .last_level = LEVEL_NULL};
    for (int i = 0; i < count; i++) {
        bool compares_with_null =
            (conditions[i].sk_flags & (SK_ISNULL | SK_SEARCHNULL | SK_SEARCHNOTNULL)) == SK_ISNULL;
        if (compares_with_null) query->last_level = LEVEL_POINTS - 1;
        else if (conditions[i].sk_attno - 1 == query->layout->boxes->position) add_box_condition(query, &conditions[i]);
        else add_pin(query, &conditions[i]);
    }
    choose_span(query);
    return query;
}

bool cell_query_admits_box(const CellQuery *query, const Box *box) {
    foreach_ptr(ScanKeyData, condition, query->conditions) {
        if (!box_is_consistent(query->layout->boxes, box, condition)) return false;
    }
    return true;
}

static bool admits_group(const CellQuery *query, Bytes group) {
    Bytes columns = bytes_from(group, SPACE_BYTES);
    for (int i = 0; i < query->layout->column_count; i++) {
        if (query->layout->columns[i].form != FORM_HASH) continue;
        Bytes column = cells_first_column(columns);
        if (query->pins[i].data && !bytes_equal(query->pins[i], column)) return false;
        columns = bytes_from(columns, column.length);
    }
    return query->first_level <= cells_level_of(group) && cells_level_of(group) <= query->last_level;
}

bool cell_query_admits_entry(const CellQuery *query, Pair entry) {
    Bytes group = cells_group_of(query->layout, entry.key);
    if (!admits_group(query, group)) return false;
    if (cells_level_of(group) >= LEVEL_OUTSIDE) return true;
    if (class_has_extents(query->layout->boxes->class))
        return window_has(&query->window, cells_extent_of(query->layout, entry));
    Box box = cells_box_of(query->layout, entry);
    return cell_query_admits_box(query, &box);
}

GroupRest cell_query_skip_group(const CellQuery *query, GroupScan *scan, const Pair *entries, int count) {
    if (count == 0 || span_is_empty(scan->rest)) return (GroupRest){0};
    Bytes group = cells_group_of(query->layout, entries[count - 1].key);
    Span whole = span_under(group);
    /* Many small groups are cheaper to read than to skip. */
    if (!query->is_pinned && !span_has(whole, entries[count - 1 - Min(count / 2, LARGE_GROUP_ROWS)].key)) {
        scan->page_rows = Min(PAGE_GROWTH * scan->page_rows, PAGE_ROWS_MAX);
        return (GroupRest){0};
    }
    if (!span_has(whole, scan->rest.first)) return (GroupRest){0};
    GroupRest skipped = {group, {admits_group(query, group) ? scan->rest.first : whole.end, whole.end}};
    *scan = (GroupScan){{whole.end, scan->rest.end}, query->is_pinned ? GROUP_HEAD_ROWS : FIRST_PAGE_ROWS};
    return skipped;
}
