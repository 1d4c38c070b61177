/* Chooses how a key holds each column: in order, exactly, as a hash, or not at all.
 *
 * These rules are a stored format: they also say how the indexes without a descriptor lie in the store.
 *
 * No key depends on a user's own hash function. Only weights and citext's lower case depend on ICU or the C library. The
 * cluster stores the locales of libc, but not those of ICU. So no row's key depends on ICU, and no constraint on its weights.
 */

#include "column_forms.h"

#include "../base/relations.h"
#include "vectors.h"
#include "weights.h"

#include "access/genam.h"
#include "access/gin.h"
#include "catalog/dependency.h"
#include "catalog/index.h"
#include "catalog/pg_am.h"
#include "catalog/pg_collation.h"
#include "catalog/pg_operator.h"
#include "catalog/pg_opfamily.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "commands/extension.h"
#include "common/hashfn.h"
#include "nodes/nodeFuncs.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/pg_locale.h"
#include "utils/rel.h"
#include "utils/syscache.h"
#include "utils/typcache.h"

Oid key_kind_of(Oid type) {
    switch (type) {
    case INT2OID:
    case INT4OID: return INT8OID;
    case FLOAT4OID: return FLOAT8OID;
    case NAMEOID: return TEXTOID;
    case ANYENUMOID:
    case BOOLOID:
    case BPCHAROID:
    case BYTEAOID:
    case CHAROID:
    case DATEOID:
    case FLOAT8OID:
    case INT8OID:
    case INTERVALOID:
    case MONEYOID:
    case NUMERICOID:
    case OIDOID:
    case TEXTOID:
    case TIMEOID:
    case TIMESTAMPOID:
    case TIMESTAMPTZOID:
    case UUIDOID: return type;
    default: return InvalidOid;
    }
}

bool collation_is_built_in(Oid collation) {
    if (!OidIsValid(collation)) return true;
    pg_locale_t locale = pg_newlocale_from_collation(collation);
    return locale->provider == COLLPROVIDER_BUILTIN || (locale->collate_is_c && locale->ctype_is_c);
}

static bool sorts_by_bytes(Oid family, Oid collation) {
    return family == TEXT_PATTERN_BTREE_FAM_OID || family == BPCHAR_PATTERN_BTREE_FAM_OID ||
           collation_is_built_in(collation);
}

static Oid type_of_column(Relation index, const IndexInfo *info, int position) {
    AttrNumber attribute = info->ii_IndexAttrNumbers[position];
    if (attribute != InvalidAttrNumber) return getBaseType(get_atttype(index->rd_index->indrelid, attribute));
    int expression = 0;
    for (int i = 0; i < position; i++) expression += info->ii_IndexAttrNumbers[i] == InvalidAttrNumber;
    return getBaseType(exprType(list_nth(info->ii_Expressions, expression)));
}

Oid index_column_type(Relation index, int position) {
    return type_of_column(index, BuildDummyIndexInfo(index), position);
}

/* The hash function that agrees with an operator, if it has a lasting one. */
static Oid hash_function_for(Oid equals, Oid class_type, Oid type) {
    if (class_type == RECORDOID) return InvalidOid;
    if (IsPolymorphicType(class_type) && class_type != ANYENUMOID && type >= FirstGenbkiObjectId) return InvalidOid;
    if (!OidIsValid(equals) || !op_hashjoinable(equals, type)) return InvalidOid;
    if (equals >= FirstNormalObjectId && !OidIsValid(getExtensionOfObject(OperatorRelationId, equals)))
        return InvalidOid;
    Oid function;
    return get_op_hash_functions(equals, &function, NULL) ? function : InvalidOid;
}

static Oid hash_function_of(Relation index, const IndexInfo *info, int position) {
    Oid class_type = index->rd_opcintype[position];
    Oid equals = info->ii_ExclusionOps ? info->ii_ExclusionOps[position]
                                       : get_opfamily_member_for_cmptype(index->rd_opfamily[position], class_type,
                                                                         class_type, COMPARE_EQ);
    return hash_function_for(equals, class_type, type_of_column(index, info, position));
}

/* A hash of a function's body, or of its name in C; 0 if there is no such function. */
static uint32 fingerprint_of(Oid function) {
    HeapTuple row = SearchSysCache1(PROCOID, ObjectIdGetDatum(function));
    if (!row) return 0;
    char *source = TextDatumGetCString(SysCacheGetAttrNotNull(PROCOID, row, Anum_pg_proc_prosrc));
    ReleaseSysCache(row);
    return hash_bytes((unsigned char *)source, strlen(source)) | 1;
}

static ColumnForm form_of_hash(Oid function) {
    if (!OidIsValid(function)) return (ColumnForm){.form = FORM_NOTHING};
    return (ColumnForm){FORM_HASH, function, .fingerprint = fingerprint_of(function)};
}

static bool has_exact_form(Oid family, Oid type) {
    return family < FirstGenbkiObjectId && OidIsValid(key_kind_of(type));
}

ColumnForm form_by_catalog(Relation index, const IndexInfo *info, int position) {
    Assert(position < IndexRelationGetNumberOfKeyAttributes(index));
    Oid family = index->rd_opfamily[position];
    Oid type = index->rd_opcintype[position];
    Oid collation = index->rd_indcollation[position];
    if (OidIsValid(collation) && !get_collation_isdeterministic(collation)) return (ColumnForm){.form = FORM_NOTHING};
    if (index->rd_amhandler == F_BTHANDLER && has_exact_form(family, type))
        return (ColumnForm){.form =
                                type != ANYENUMOID && sorts_by_bytes(family, collation) ? FORM_ORDERED : FORM_EXACT};
    return form_of_hash(hash_function_of(index, info, position));
}

static TypeCacheEntry *describe_terms(Relation index, int position) {
    Oid type = getBaseType(TupleDescAttr(RelationGetDescr(index), position)->atttypid);
    return lookup_type_cache(type, TYPECACHE_BTREE_OPFAMILY | TYPECACHE_CMP_PROC | TYPECACHE_EQ_OPR);
}

Oid type_of_terms(Relation index, int position) {
    TypeCacheEntry *type = describe_terms(index, position);
    return type->typtype == TYPTYPE_ENUM ? ANYENUMOID : type->type_id == VARCHAROID ? TEXTOID : type->type_id;
}

/* Whether a GIN class takes the same terms for equal as their type does. */
static bool compares_as_type(Oid function, const TypeCacheEntry *type) {
    if (!OidIsValid(function) || function == type->cmp_proc) return true;
    if (function == F_GIN_CMP_TSLEXEME || function == F_GIN_COMPARE_JSONB) return true;
    Oid extension = getExtensionOfObject(ProcedureRelationId, function);
    return OidIsValid(extension) && extension == get_extension_oid("btree_gin", true);
}

static ColumnForm form_of_terms(Relation index, int position) {
    TypeCacheEntry *type = describe_terms(index, position);
    Oid collation = OidIsValid(type->typcollation) ? index->rd_indcollation[position] : InvalidOid;
    if ((OidIsValid(collation) && !get_collation_isdeterministic(collation)) ||
        !compares_as_type(index_getprocid(index, position + 1, GIN_COMPARE_PROC), type))
        return (ColumnForm){.form = FORM_NOTHING};
    if (has_exact_form(type->btree_opf, type_of_terms(index, position))) return (ColumnForm){.form = FORM_EXACT};
    return form_of_hash(hash_function_for(type->eq_opr, type->btree_opintype, type->type_id));
}

bool brin_column_is_minmax(Relation index, int position) {
    Oid type = index->rd_opcintype[position];
    return OidIsValid(get_opfamily_member(index->rd_opfamily[position], type, type, BTEqualStrategyNumber));
}

Form brin_column_form(Relation index, int position) {
    Oid collation = index->rd_indcollation[position];
    if (OidIsValid(collation) && !get_collation_isdeterministic(collation)) return FORM_NOTHING;
    if (!has_exact_form(index->rd_opfamily[position], index->rd_opcintype[position])) return FORM_NOTHING;
    bool has_order = collation_is_built_in(collation) || pg_newlocale_from_collation(collation)->collate_is_c;
    return has_order && brin_column_is_minmax(index, position) ? FORM_ORDERED : FORM_EXACT;
}

Oid form_collation(ColumnForm form, Relation index, int position) {
    return form.encoding ? encoding_collation(form.encoding, index, position) : index->rd_indcollation[position];
}

bool form_folds_by_icu(ColumnForm form) {
    return encoding_innermost(form.encoding) == ENCODE_CITEXT && weights_are_of_machine(DEFAULT_COLLATION_OID);
}

/* Under a nondeterministic collation, texts with different bytes can be equal. */
static Encoding encoding_for(Relation index, const IndexInfo *info, int position) {
    Oid collation = index->rd_indcollation[position];
    if (index->rd_amhandler != F_BTHANDLER || (OidIsValid(collation) && !get_collation_isdeterministic(collation)))
        return 0;
    return encoding_of_column(index, position, type_of_column(index, info, position));
}

bool column_stays_unordered(Relation index, const IndexInfo *info, int position) {
    return form_by_catalog(index, info, position).form < FORM_EXACT && !encoding_for(index, info, position);
}

/* Gives an exact form the order of a collation. */
static ColumnForm in_order(ColumnForm form, Relation index, Oid collation) {
    if (!OidIsValid(collation) || pg_newlocale_from_collation(collation)->collate_is_c)
        return (ColumnForm){FORM_ORDERED, .encoding = form.encoding};
    if (!weights_are_wanted(collation)) return form;
    Form_pg_index flags = index->rd_index;
    /* A constraint must hold through a change of ICU. */
    bool is_beside = weights_are_of_machine(collation) && (flags->indisunique || flags->indisexclusion);
    return (ColumnForm){is_beside ? FORM_BESIDE : FORM_WEIGHED, .fingerprint = weights_fingerprint(collation),
                        .encoding = form.encoding};
}

ColumnForm form_of_new_index(Relation index, const IndexInfo *info, int position) {
    if (index_is_gin(index)) return form_of_terms(index, position);
    if (vector_class_of(index).metric != METRIC_NONE) return (ColumnForm){.form = FORM_NOTHING};
    if (index->rd_amhandler == F_BRINHANDLER) return (ColumnForm){.form = brin_column_form(index, position)};
    ColumnForm form = form_by_catalog(index, info, position);
    if (form.form < FORM_EXACT) {
        Encoding encoding = encoding_for(index, info, position);
        if (!encoding) return form;
        form = (ColumnForm){FORM_EXACT, .encoding = encoding};
    } else if (form.form != FORM_EXACT || !OidIsValid(index->rd_indcollation[position])) {
        return form;
    }
    return in_order(form, index, form_collation(form, index, position));
}

bool form_is_fixed(Oid class) {
    Oid family;
    Oid type;
    return class < FirstNormalObjectId && get_opclass_opfamily_and_input_type(class, &family, &type) &&
           get_opclass_method(class) == BTREE_AM_OID && has_exact_form(family, type);
}

bool form_has_its_function(ColumnForm form) {
    Assert(form.form == FORM_HASH);
    return fingerprint_of(form.hash_function) == form.fingerprint;
}
