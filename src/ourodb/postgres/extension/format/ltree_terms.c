/* Gives a path one term: its labels, each followed by a dot. This is a stored format.
 *
 * So the descendants of a path are the terms that begin with its own, and its ancestors are a few single terms.
 */

#include "ltree_terms.h"

#include "column_forms.h"

#include "access/gist.h"
#include "catalog/pg_amop.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/catcache.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/syscache.h"

/* The strategies of gist_ltree_ops for =, @>, <@, ~ and ?. */
enum { EQUALS = 3, IS_ANCESTOR = 10, IS_DESCENDANT = 11, MATCHES = 12, MATCHES_ANY = 16 };

/* The output functions of ltree and lquery. */
typedef struct {
    FmgrInfo path;
    FmgrInfo pattern;
} Outputs;

static char *labels_of(FmgrInfo *output, Datum value) {
    char *labels = OutputFunctionCall(output, value);
    return labels[0] ? psprintf("%s.", labels) : labels;
}

static Datum give_terms(List *terms, int32 *count) {
    Datum *values = palloc_array(Datum, list_length(terms));
    *count = 0;
    foreach_ptr(char, term, terms) values[(*count)++] = CStringGetTextDatum(term);
    return PointerGetDatum(values);
}

static Datum extract_value(PG_FUNCTION_ARGS) {
    Outputs *outputs = fcinfo->flinfo->fn_extra;
    return give_terms(list_make1(labels_of(&outputs->path, PG_GETARG_DATUM(0))), (int32 *)PG_GETARG_POINTER(1));
}

/* Keys cut their terms, so the first long ancestor stands for all longer ones. */
static List *ancestors_of(const char *labels) {
    List *terms = list_make1("");
    for (const char *dot = labels; dot - labels <= TERM_BYTES_MAX && (dot = strchr(dot, '.')); dot++)
        terms = lappend(terms, pnstrdup(labels, dot + 1 - labels));
    return terms;
}

/* The labels of a pattern before the first that has a wildcard, a choice or a modifier. */
static char *fixed_labels_of(Outputs *outputs, Datum pattern) {
    char *labels = labels_of(&outputs->pattern, pattern);
    int length = strcspn(labels, "*!|@%{");
    while (length > 0 && labels[length - 1] != '.') length--;
    return pnstrdup(labels, length);
}

static List *fixed_labels_of_each(Outputs *outputs, ArrayType *patterns) {
    List *terms = NIL;
    ArrayIterator each = array_create_iterator(patterns, 0, NULL);
    Datum pattern;
    bool is_null;
    while (array_iterate(each, &pattern, &is_null))
        terms = lappend(terms, is_null ? "" : fixed_labels_of(outputs, pattern));
    return terms;
}

static List *terms_of_condition(Outputs *outputs, StrategyNumber strategy, Datum argument) {
    switch (strategy) {
    case IS_ANCESTOR: return ancestors_of(labels_of(&outputs->path, argument));
    case MATCHES: return list_make1(fixed_labels_of(outputs, argument));
    case MATCHES_ANY: return fixed_labels_of_each(outputs, DatumGetArrayTypeP(argument));
    default: return list_make1(labels_of(&outputs->path, argument));
    }
}

static Datum extract_query(PG_FUNCTION_ARGS) {
    StrategyNumber strategy = PG_GETARG_UINT16(2);
    List *terms = terms_of_condition(fcinfo->flinfo->fn_extra, strategy, PG_GETARG_DATUM(0));
    if (strategy != EQUALS && strategy != IS_ANCESTOR) {
        *(bool **)PG_GETARG_POINTER(3) = memset(palloc(list_length(terms)), true, list_length(terms));
        foreach_ptr(char, beginning, terms) {
            if (beginning[0] == '\0') *(int32 *)PG_GETARG_POINTER(6) = GIN_SEARCH_MODE_ALL;
        }
    }
    return give_terms(terms, (int32 *)PG_GETARG_POINTER(1));
}

/* GIN asks only about rows with one of the terms. */
static Datum may_match(PG_FUNCTION_ARGS) { PG_RETURN_GIN_TERNARY_VALUE(GIN_MAYBE); }

static void find_output(Oid type, FmgrInfo *output) {
    Oid function;
    getTypeOutputInfo(type, &function, &(bool){false});
    fmgr_info(function, output);
}

/* GIN takes a function without an OID for a missing one, so these have that of the class's `consistent`. */
void ltree_terms_describe(Relation index, int position, GinState *gin, StrategyNumber *strategies) {
    const StrategyNumber known[] = {EQUALS, IS_ANCESTOR, IS_DESCENDANT, MATCHES, MATCHES_ANY};
    for (size_t i = 0; i < lengthof(known); i++) strategies[known[i]] = known[i];
    Outputs *outputs = palloc0_object(Outputs);
    find_output(index->rd_opcintype[position], &outputs->path);
    CatCList *members = SearchSysCacheList1(AMOPSTRATEGY, ObjectIdGetDatum(index->rd_opfamily[position]));
    for (int i = 0; i < members->n_members; i++) {
        Form_pg_amop member = (Form_pg_amop)GETSTRUCT(&members->members[i]->tuple);
        if (member->amopstrategy == MATCHES) find_output(member->amoprighttype, &outputs->pattern);
    }
    ReleaseCatCacheList(members);
    Oid oid = index_getprocid(index, position + 1, GIST_CONSISTENT_PROC);
    gin->extractValueFn[position] = (FmgrInfo){extract_value, oid, .fn_extra = outputs};
    gin->extractQueryFn[position] = (FmgrInfo){extract_query, oid, .fn_extra = outputs};
    gin->triConsistentFn[position] = (FmgrInfo){may_match, .fn_oid = oid};
    fmgr_info(F_GIN_CMP_PREFIX, &gin->comparePartialFn[position]);
}
