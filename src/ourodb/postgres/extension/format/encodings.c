/* Chooses a column's encoding by the function with which its operator class compares.
 *
 * An extension's types have no fixed OIDs, and users can rename them. But the symbol of a function in C says how it
 * orders its arguments. It also finds the types that borrow another's comparison, as those of isn do.
 */

#include "encodings.h"

#include "access/genam.h"
#include "access/nbtree.h"
#include "catalog/pg_collation.h"
#include "catalog/pg_language.h"
#include "catalog/pg_proc.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/syscache.h"
#include "utils/typcache.h"

typedef struct {
    const char *symbol;
    EncodingStep step;
    const char *library; /* NULL: it is built in. */
    bool ignores_collation;
} Comparison;

static const Comparison COMPARISONS[] = {
    {.symbol = "bitcmp", ENCODE_BITS},
    {.symbol = "bpcharcmp", ENCODE_BPCHAR},
    {.symbol = "btarraycmp", ENCODE_ARRAY},
    {.symbol = "btboolcmp", ENCODE_BOOL},
    {.symbol = "btcharcmp", ENCODE_CHAR},
    {.symbol = "btfloat4cmp", ENCODE_FLOAT4},
    {.symbol = "btfloat8cmp", ENCODE_FLOAT8},
    {.symbol = "btint2cmp", ENCODE_INT2},
    {.symbol = "btint4cmp", ENCODE_INT4},
    {.symbol = "btint8cmp", ENCODE_INT8},
    {.symbol = "btnamecmp", ENCODE_NAME},
    {.symbol = "btoidcmp", ENCODE_OID},
    {.symbol = "btoidvectorcmp", ENCODE_OIDVECTOR},
    {.symbol = "bttextcmp", ENCODE_TEXT},
    {.symbol = "bttidcmp", ENCODE_TID},
    {.symbol = "byteacmp", ENCODE_BYTEA},
    {.symbol = "cash_cmp", ENCODE_INT8},
    {.symbol = "citext_cmp", ENCODE_CITEXT, "citext"},
    {.symbol = "citext_pattern_cmp", ENCODE_CITEXT, "citext", .ignores_collation = true},
    {.symbol = "date_cmp", ENCODE_INT4},
    {.symbol = "enum_cmp", ENCODE_ENUM},
    {.symbol = "interval_cmp", ENCODE_INTERVAL},
    {.symbol = "jsonb_cmp", ENCODE_JSONB},
    {.symbol = "ltree_cmp", ENCODE_LTREE, "ltree"},
    {.symbol = "macaddr8_cmp", ENCODE_MACADDR8},
    {.symbol = "macaddr_cmp", ENCODE_MACADDR},
    {.symbol = "multirange_cmp", ENCODE_MULTIRANGE},
    {.symbol = "network_cmp", ENCODE_INET},
    {.symbol = "numeric_cmp", ENCODE_NUMERIC},
    {.symbol = "pg_lsn_cmp", ENCODE_UINT8},
    {.symbol = "range_cmp", ENCODE_RANGE},
    {.symbol = "time_cmp", ENCODE_INT8},
    {.symbol = "timestamp_cmp", ENCODE_INT8},
    {.symbol = "timetz_cmp", ENCODE_TIMETZ},
    {.symbol = "uuid_cmp", ENCODE_UUID},
    {.symbol = "xid8cmp", ENCODE_UINT8},
};

EncodingStep encoding_innermost(Encoding encoding) {
    while (encoding_of_element(encoding) != 0) encoding = encoding_of_element(encoding);
    return encoding_first(encoding);
}

bool encoding_is_known(Encoding encoding) {
    for (; encoding_of_element(encoding) != 0; encoding = encoding_of_element(encoding)) {
        if (encoding_first(encoding) < ENCODE_ARRAY || encoding_first(encoding) > ENCODE_MULTIRANGE) return false;
    }
    return encoding < ENCODE_ARRAY;
}

static bool is_of_library(HeapTuple function, const char *library) {
    Oid language = ((Form_pg_proc)GETSTRUCT(function))->prolang;
    if (!library) return language == INTERNALlanguageId;
    if (language != ClanguageId) return false;
    char *path = TextDatumGetCString(SysCacheGetAttrNotNull(PROCOID, function, Anum_pg_proc_probin));
    return strcmp(strrchr(path, '/') ? strrchr(path, '/') + 1 : path, library) == 0;
}

static Comparison comparison_of(Oid function) {
    HeapTuple row = SearchSysCacheCopy1(PROCOID, ObjectIdGetDatum(function));
    const char *symbol = row ? TextDatumGetCString(SysCacheGetAttrNotNull(PROCOID, row, Anum_pg_proc_prosrc)) : "";
    for (size_t i = 0; i < lengthof(COMPARISONS); i++) {
        if (strcmp(symbol, COMPARISONS[i].symbol) == 0 && is_of_library(row, COMPARISONS[i].library))
            return COMPARISONS[i];
    }
    return (Comparison){.step = ENCODE_NOTHING};
}

static Encoding encoding_of(Oid function, Oid type);

static Encoding encoding_of_elements(Oid array) {
    Oid element = getBaseType(get_element_type(array));
    return encoding_of(lookup_type_cache(element, TYPECACHE_CMP_PROC)->cmp_proc, element);
}

/* A range of texts has a collation of its own, which the index doesn't know. */
static Encoding encoding_of_bounds(Oid range) {
    TypeCacheEntry *type = lookup_type_cache(range, TYPECACHE_RANGE_INFO);
    if (OidIsValid(type->rng_collation)) return 0;
    return encoding_of(type->rng_cmp_proc_finfo.fn_oid, getBaseType(type->rngelemtype->type_id));
}

static Encoding encoding_of(Oid function, Oid type) {
    EncodingStep step = comparison_of(function).step;
    if (step < ENCODE_ARRAY) return step;
    Encoding element = 0;
    if (step == ENCODE_ARRAY && type_is_array(type)) element = encoding_of_elements(type);
    if (step == ENCODE_RANGE && type_is_range(type)) element = encoding_of_bounds(type);
    if (step == ENCODE_MULTIRANGE && type_is_multirange(type)) element = encoding_of_bounds(get_multirange_range(type));
    bool has_room = element <= PG_UINT32_MAX >> BITS_PER_BYTE;
    return element != 0 && has_room ? element << BITS_PER_BYTE | step : 0;
}

Encoding encoding_of_column(Relation index, int position, Oid type) {
    return encoding_of(index_getprocid(index, position + 1, BTORDER_PROC), type);
}

Oid encoding_collation(Encoding encoding, Relation index, int position) {
    EncodingStep innermost = encoding_innermost(encoding);
    if (innermost == ENCODE_JSONB) return DEFAULT_COLLATION_OID;
    if (innermost < ENCODE_TEXT || comparison_of(index_getprocid(index, position + 1, BTORDER_PROC)).ignores_collation)
        return InvalidOid;
    return index->rd_indcollation[position];
}
