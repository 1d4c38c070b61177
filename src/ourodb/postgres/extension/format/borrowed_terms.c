/* Finds the GIN class that comes with a GiST class. The two number their strategies differently, so operators are
 * matched by their OIDs.
 */

#include "borrowed_terms.h"

#include "ltree_terms.h"

#include "access/gist.h"
#include "catalog/pg_amop.h"
#include "catalog/pg_collation.h"
#include "catalog/pg_opclass.h"
#include "utils/catcache.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/syscache.h"

static const char *const GIN_CLASSES[] = {
    [CLASS_TRIGRAMS] = "gin_trgm_ops",
    [CLASS_TSVECTOR] = "tsvector_ops",
    [CLASS_HSTORE] = "gin_hstore_ops",
    [CLASS_INTARRAY] = "gin__int_ops",
};

/* The settings of %, %> and %>>, by their strategies in gist_trgm_ops. */
static const char *const TRIGRAM_THRESHOLDS[RTMaxStrategyNumber + 1] = {
    [1] = "pg_trgm.similarity_threshold",
    [7] = "pg_trgm.word_similarity_threshold",
    [9] = "pg_trgm.strict_word_similarity_threshold",
};

/* The class lies in the schema of the extension's functions. */
static Oid find_gin_class(Relation index, int position, GistClass class) {
    Oid schema = get_func_namespace(index_getprocid(index, position + 1, GIST_CONSISTENT_PROC));
    Oid found = GetSysCacheOid3(CLAAMNAMENSP, Anum_pg_opclass_oid, ObjectIdGetDatum(GIN_AM_OID),
                                CStringGetDatum(GIN_CLASSES[class]), ObjectIdGetDatum(schema));
    if (!OidIsValid(found))
        ereport(ERROR, errcode(ERRCODE_UNDEFINED_OBJECT),
                errmsg("index \"%s\" needs the operator class %s.%s", RelationGetRelationName(index),
                       get_namespace_name(schema), GIN_CLASSES[class]),
                errhint("Give the extension's class its original name and schema, or drop the index."));
    return found;
}

static void find_support(Oid class, int number, FmgrInfo *function) {
    Oid type = get_opclass_input_type(class);
    Oid oid = get_opfamily_proc(get_opclass_family(class), type, type, number);
    if (OidIsValid(oid)) fmgr_info(oid, function);
}

static void match_strategies(Oid gist_family, Oid family, StrategyNumber *strategies) {
    CatCList *members = SearchSysCacheList1(AMOPSTRATEGY, ObjectIdGetDatum(gist_family));
    for (int i = 0; i < members->n_members; i++) {
        Form_pg_amop member = (Form_pg_amop)GETSTRUCT(&members->members[i]->tuple);
        if (member->amopstrategy <= RTMaxStrategyNumber)
            strategies[member->amopstrategy] = get_op_opfamily_strategy(member->amopopr, family);
    }
    ReleaseCatCacheList(members);
}

BorrowedClass borrowed_class_of(Relation index, int position, GistClass class, GinState *gin) {
    BorrowedClass borrowed = {class,
                              .term_type = class == CLASS_TRIGRAMS || class == CLASS_INTARRAY ? INT4OID : TEXTOID};
    if (class == CLASS_UNKNOWN) return borrowed;
    if (class == CLASS_LTREE) {
        ltree_terms_describe(index, position, gin, borrowed.strategies);
    } else {
        Oid gin_class = find_gin_class(index, position, class);
        match_strategies(index->rd_opfamily[position], get_opclass_family(gin_class), borrowed.strategies);
        find_support(gin_class, GIN_EXTRACTVALUE_PROC, &gin->extractValueFn[position]);
        find_support(gin_class, GIN_EXTRACTQUERY_PROC, &gin->extractQueryFn[position]);
        find_support(gin_class, GIN_CONSISTENT_PROC, &gin->consistentFn[position]);
        find_support(gin_class, GIN_TRICONSISTENT_PROC, &gin->triConsistentFn[position]);
        find_support(gin_class, GIN_COMPARE_PARTIAL_PROC, &gin->comparePartialFn[position]);
    }
    Oid collation = index->rd_indcollation[position];
    gin->supportCollation[position] = OidIsValid(collation) ? collation : DEFAULT_COLLATION_OID;
    gin->canPartialMatch[position] = OidIsValid(gin->comparePartialFn[position].fn_oid);
    return borrowed;
}

/* At a threshold of 0, texts match without a common trigram. GiST finds these, and GIN doesn't. */
StrategyNumber borrowed_strategy_of(const BorrowedClass *borrowed, StrategyNumber strategy) {
    if (strategy > RTMaxStrategyNumber) return InvalidStrategy;
    const char *setting = borrowed->class == CLASS_TRIGRAMS ? TRIGRAM_THRESHOLDS[strategy] : NULL;
    const char *threshold = setting ? GetConfigOption(setting, true, false) : NULL;
    return threshold && atof(threshold) == 0 ? InvalidStrategy : borrowed->strategies[strategy];
}
