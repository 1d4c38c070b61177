/* Keeps other extensions' functions away from the empty files of stored relations.
 *
 * PostgreSQL calls a hook before each function for which we ask, and that hook may put another in its place. So the
 * handler of an extension's index method passes through index_method.c, like the built-in ones. And the functions of
 * pg_stat_statements answer for all servers.
 */

#include "extensions.h"

#include "../access/index_method.h"
#include "../base/errors.h"
#include "../base/relations.h"
#include "../format/layouts.h"
#include "../servers/statement_counters.h"
#include "estimated_extents.h"

#include "access/htup_details.h"
#include "access/relation.h"
#include "catalog/namespace.h"
#include "catalog/pg_language.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"
#include "utils/varlena.h"

/* Page readers, whose functions would take a relation's empty local file for a damaged one, or for the truth. */
static const char *const PAGE_READERS[] = {
    "$libdir/amcheck",    "$libdir/pageinspect",   "$libdir/pg_freespacemap", "$libdir/pg_prewarm",
    "$libdir/pg_surgery", "$libdir/pg_visibility", "$libdir/pgrowlocks",      "$libdir/pgstattuple",
};

static char *text_in(HeapTuple function, AttrNumber column) {
    return TextDatumGetCString(SysCacheGetAttrNotNull(PROCOID, function, column));
}

static bool has_text(HeapTuple function, AttrNumber column, const char *wanted) {
    char *text = text_in(function, column);
    bool is_equal = strcmp(text, wanted) == 0;
    pfree(text);
    return is_equal;
}

static HeapTuple row_of(Oid function) {
    HeapTuple row = SearchSysCacheCopy1(PROCOID, ObjectIdGetDatum(function));
    if (!row) elog(ERROR, "cache lookup failed for function %u", function);
    return row;
}

static PGFunction original_of(HeapTuple function) {
    char *library = text_in(function, Anum_pg_proc_probin);
    return (PGFunction)load_external_function(library, text_in(function, Anum_pg_proc_prosrc), true, NULL);
}

static Oid first_type(HeapTuple function) {
    Form_pg_proc form = (Form_pg_proc)GETSTRUCT(function);
    return form->pronargs > 0 ? form->proargtypes.values[0] : InvalidOid;
}

static Datum handle_index(PG_FUNCTION_ARGS) {
    return index_method_wrap(original_of(row_of(fcinfo->flinfo->fn_oid)), fcinfo);
}

static void refuse_if_stored(Oid function, Oid oid) {
    Relation relation = relation_open(oid, AccessShareLock);
    if (relation->rd_index ? index_is_stored(relation) : table_is_stored(relation)) {
        refuse(
            psprintf("%s() on \"%s\", which has no pages", get_func_name(function), RelationGetRelationName(relation)),
            "Nothing is damaged: its data lies in the cluster. Only catalogs and temporary tables have pages.");
    }
    relation_close(relation, AccessShareLock);
}

static Datum read_pages(PG_FUNCTION_ARGS) {
    HeapTuple function = row_of(fcinfo->flinfo->fn_oid);
    if (!PG_ARGISNULL(0)) {
        List *name = first_type(function) == TEXTOID ? textToQualifiedNameList(PG_GETARG_TEXT_PP(0)) : NIL;
        Oid relation = name ? RangeVarGetRelid(makeRangeVarFromNameList(name), NoLock, false) : PG_GETARG_OID(0);
        refuse_if_stored(fcinfo->flinfo->fn_oid, relation);
    }
    return original_of(function)(fcinfo);
}

static Datum sum_statements(PG_FUNCTION_ARGS) {
    HeapTuple function = row_of(fcinfo->flinfo->fn_oid);
    PGFunction replacement = statement_counters_replacement(text_in(function, Anum_pg_proc_prosrc));
    return (replacement ? replacement : original_of(function))(fcinfo);
}

static PGFunction replacement_in_c(HeapTuple function) {
    Form_pg_proc form = (Form_pg_proc)GETSTRUCT(function);
    if (form->prorettype == INDEX_AM_HANDLEROID) return handle_index;
    if (has_text(function, Anum_pg_proc_probin, "$libdir/pg_stat_statements")) return sum_statements;
    if (first_type(function) != REGCLASSOID && first_type(function) != TEXTOID) return NULL;
    for (size_t i = 0; i < lengthof(PAGE_READERS); i++) {
        if (has_text(function, Anum_pg_proc_probin, PAGE_READERS[i])) return read_pages;
    }
    /* Old versions of PostGIS run it as their owner, who may read more than the caller. */
    bool is_extent = has_text(function, Anum_pg_proc_prosrc, "gserialized_estimated_extent");
    return is_extent && form->proisstrict && !form->prosecdef ? estimated_extent : NULL;
}

/* Returns our replacement of an extension's function, or NULL if it needs none. */
static PGFunction replacement_of(Oid function) {
    HeapTuple row = function >= FirstNormalObjectId ? SearchSysCache1(PROCOID, ObjectIdGetDatum(function)) : NULL;
    if (!row) return NULL;
    bool is_in_c = ((Form_pg_proc)GETSTRUCT(row))->prolang == ClanguageId;
    PGFunction replacement = is_in_c ? replacement_in_c(row) : NULL;
    ReleaseSysCache(row);
    return replacement;
}

static bool is_replaced(Oid function) { return replacement_of(function) != NULL; }

/* PostgreSQL also calls this for every function that has settings or SECURITY DEFINER. */
static void on_call(FmgrHookEventType event, FmgrInfo *function, Datum *state) {
    PGFunction replacement = event == FHET_START ? replacement_of(function->fn_oid) : NULL;
    if (replacement) function->fn_addr = replacement;
}

void extensions_init(void) {
    needs_fmgr_hook = is_replaced;
    fmgr_hook = on_call;
}
