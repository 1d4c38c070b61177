/* Asks an operator class for the terms of a condition, and has it judge a row by what is known of these. */

#include "term_query.h"

#include "../format/borrowed_terms.h"
#include "../format/terms.h"

#include "access/gin_private.h"
#include "utils/fmgroids.h"
#include "utils/memutils.h"

bool term_column_has_ranges(const IndexLayout *layout, int position) {
    return layout->gin->canPartialMatch[position] &&
           (layout->gin->comparePartialFn[position].fn_oid != F_GIN_CMP_PREFIX ||
            layout->columns[position].form != FORM_EXACT);
}

StrategyNumber term_strategy_of(const IndexLayout *layout, int position, StrategyNumber strategy) {
    return layout->borrowed ? borrowed_strategy_of(&layout->borrowed[position], strategy) : strategy;
}

static Term term_of(IndexLayout *layout, int position, Datum value, bool is_null, bool is_partial) {
    if (!is_partial || !layout->gin->canPartialMatch[position])
        return (Term){.prefix = term_prefix(layout, position, value, is_null)};
    if (is_null || term_column_has_ranges(layout, position)) return (Term){0};
    return (Term){term_prefix_of_beginning(layout, position, value), .is_beginning = true};
}

/* Adds a condition as PostgreSQL's ginNewScanKey does, but without reading the index's file. */
static void add_condition(TermQuery *query, IndexLayout *layout, ScanKey condition) {
    int position = condition->sk_attno - 1;
    StrategyNumber strategy = term_strategy_of(layout, position, condition->sk_strategy);
    query->is_incomplete |= strategy == InvalidStrategy;
    if (strategy == InvalidStrategy) return;
    GinScanKey key = palloc_object(GinScanKeyData);
    *key = (GinScanKeyData){.query = condition->sk_argument, .strategy = strategy, .attnum = condition->sk_attno};
    int32 count = 0;
    bool *partial = NULL;
    bool *nulls = NULL;
    key->queryValues = (Datum *)DatumGetPointer(FunctionCall7Coll(
        &layout->gin->extractQueryFn[position], layout->gin->supportCollation[position], key->query,
        PointerGetDatum(&count), UInt16GetDatum(key->strategy), PointerGetDatum(&partial),
        PointerGetDatum(&key->extra_data), PointerGetDatum(&nulls), PointerGetDatum(&key->searchMode)));
    if (!key->queryValues || count < 0) count = 0;
    bool includes_empty = key->searchMode == GIN_SEARCH_MODE_INCLUDE_EMPTY;
    if (key->searchMode != GIN_SEARCH_MODE_DEFAULT && !includes_empty) key->searchMode = GIN_SEARCH_MODE_ALL;
    key->nuserentries = count;
    key->nentries = count + includes_empty;
    key->entryRes = palloc_array(GinTernaryValue, key->nentries);
    key->queryCategories = palloc0_array(GinNullCategory, count);
    ginInitConsistentFunction(layout->gin, key);
    query->conditions = lappend(query->conditions, key);
    query->terms = repalloc_array(query->terms, Term, query->count + key->nentries);
    for (int i = 0; i < count; i++) {
        if (nulls && nulls[i]) key->queryCategories[i] = GIN_CAT_NULL_KEY;
        Term term = term_of(layout, position, key->queryValues[i], nulls && nulls[i], partial && partial[i]);
        term.is_exact = term_prefix_is_exact(layout, position, term.prefix);
        query->terms[query->count++] = term;
    }
    if (includes_empty) query->terms[query->count++] = (Term){.prefix = term_prefix_of_empty(layout, position)};
}

TermQuery term_query_of(IndexLayout *layout, ScanKey conditions, int count) {
    TermQuery query = {layout, .terms = palloc_object(Term)};
    query.memory = AllocSetContextCreate(CurrentMemoryContext, "OuroDB judgement", ALLOCSET_SMALL_SIZES);
    for (int i = 0; i < count; i++) query.is_void |= (conditions[i].sk_flags & SK_ISNULL) != 0;
    for (int i = 0; i < count && !query.is_void; i++) add_condition(&query, layout, &conditions[i]);
    return query;
}

/* Classes rely on GIN to ask only about rows with one of the terms, unless they have chosen to see all. */
static bool may_meet(GinScanKey key, const Term *terms) {
    bool is_asked = key->searchMode == GIN_SEARCH_MODE_ALL;
    for (uint32 i = 0; i < key->nentries; i++) {
        key->entryRes[i] = terms[i].is_absent ? GIN_FALSE : GIN_MAYBE;
        is_asked |= !terms[i].is_absent;
    }
    return is_asked && key->triConsistentFn(key) != GIN_FALSE;
}

/* Without any present term the value may be null. */
static bool must_meet(GinScanKey key, const Term *terms) {
    bool is_asked = false;
    for (uint32 i = 0; i < key->nentries; i++) {
        key->entryRes[i] = terms[i].is_present ? GIN_TRUE : terms[i].is_absent ? GIN_FALSE : GIN_MAYBE;
        is_asked |= terms[i].is_present;
    }
    key->recheckCurItem = false;
    return is_asked && key->triConsistentFn(key) == GIN_TRUE && !key->recheckCurItem;
}

static bool holds_for_all(const TermQuery *query, bool (*judge)(GinScanKey, const Term *)) {
    MemoryContext caller = MemoryContextSwitchTo(query->memory);
    const Term *terms = query->terms;
    bool holds = !query->is_void;
    foreach_ptr(GinScanKeyData, key, query->conditions) {
        holds = holds && judge(key, terms);
        terms += key->nentries;
    }
    MemoryContextSwitchTo(caller);
    MemoryContextReset(query->memory);
    return holds;
}

bool term_query_may_match(const TermQuery *query) { return holds_for_all(query, may_meet); }

bool term_query_must_match(const TermQuery *query) { return !query->is_incomplete && holds_for_all(query, must_meet); }

bool term_query_narrows(const TermQuery *query) {
    for (int i = 0; i < query->count; i++) query->terms[i].is_absent = query->terms[i].prefix.data != NULL;
    return !term_query_may_match(query);
}
