/* Chooses how a key holds each column: in order, exactly, as a hash, or not at all.
 *
 * These rules are a stored format: they also say how the indexes without a descriptor lie in the store.
 *
 * A form is the same on every machine. So no key depends on ICU or the C library, or on a user's own hash function.
 */

#include "column_forms.h"

#include "catalog/dependency.h"
#include "catalog/pg_am.h"
#include "catalog/pg_collation.h"
#include "catalog/pg_operator.h"
#include "catalog/pg_opfamily.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "common/hashfn.h"
#include "nodes/nodeFuncs.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/pg_locale.h"
#include "utils/rel.h"
#include "utils/syscache.h"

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

/* The hash function that agrees with the column's operator, if it has a lasting one. */
static Oid hash_function_of(Relation index, const IndexInfo *info, int position) {
    Oid class_type = index->rd_opcintype[position];
    Oid type = type_of_column(index, info, position);
    if (class_type == RECORDOID) return InvalidOid;
    if (IsPolymorphicType(class_type) && class_type != ANYENUMOID && type >= FirstGenbkiObjectId) return InvalidOid;
    Oid equals = info->ii_ExclusionOps ? info->ii_ExclusionOps[position]
                                       : get_opfamily_member_for_cmptype(index->rd_opfamily[position], class_type,
                                                                         class_type, COMPARE_EQ);
    if (!OidIsValid(equals) || !op_hashjoinable(equals, type)) return InvalidOid;
    if (equals >= FirstNormalObjectId && !OidIsValid(getExtensionOfObject(OperatorRelationId, equals)))
        return InvalidOid;
    Oid function;
    return get_op_hash_functions(equals, &function, NULL) ? function : InvalidOid;
}

/* A hash of a function's body, or of its name in C; 0 if there is no such function. */
static uint32 fingerprint_of(Oid function) {
    HeapTuple row = SearchSysCache1(PROCOID, ObjectIdGetDatum(function));
    if (!row) return 0;
    char *source = TextDatumGetCString(SysCacheGetAttrNotNull(PROCOID, row, Anum_pg_proc_prosrc));
    ReleaseSysCache(row);
    return hash_bytes((unsigned char *)source, strlen(source)) | 1;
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
    Oid function = hash_function_of(index, info, position);
    if (!OidIsValid(function)) return (ColumnForm){.form = FORM_NOTHING};
    return (ColumnForm){FORM_HASH, function, fingerprint_of(function)};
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
