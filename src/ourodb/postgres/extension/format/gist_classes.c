/* Recognizes an operator class by the C name of its `consistent` function, which no schema or renaming changes, and
 * decides what each column of a GiST index contributes to its keys.
 *
 * SP-GiST has the same strategies for ranges and networks as GiST, and extents need nothing else of a class. So these two
 * classes of SP-GiST are stored alike.
 */

#include "gist_classes.h"

#include "access/genam.h"
#include "access/gist.h"
#include "access/spgist.h"
#include "catalog/index.h"
#include "catalog/pg_proc.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/pg_locale.h"
#include "utils/rel.h"
#include "utils/syscache.h"
#include "utils/typcache.h"

static const struct {
    const char *consistent;
    GistClass class;
} CLASSES[] = {
    {"range_gist_consistent", CLASS_RANGE},
    {"multirange_gist_consistent", CLASS_RANGE},
    {"inet_gist_consistent", CLASS_NETWORK},
    {"gist_point_consistent", CLASS_SHAPE},
    {"gist_box_consistent", CLASS_SHAPE},
    {"gist_poly_consistent", CLASS_SHAPE},
    {"gist_circle_consistent", CLASS_SHAPE},
    {"gserialized_gist_consistent_2d", CLASS_GEOMETRY},
    {"gserialized_gist_consistent", CLASS_GEOMETRY_ND},
    {"g_cube_consistent", CLASS_CUBE},
    {"gtrgm_consistent", CLASS_TRIGRAMS},
    {"gtsvector_consistent", CLASS_TSVECTOR},
    {"ghstore_consistent", CLASS_HSTORE},
    {"g_int_consistent", CLASS_INTARRAY},
    {"g_intbig_consistent", CLASS_INTARRAY},
    {"ltree_consistent", CLASS_LTREE},
};

static const char *name_in_c(Relation index, int position, int support) {
    HeapTuple row = SearchSysCache1(PROCOID, ObjectIdGetDatum(index_getprocid(index, position + 1, support)));
    if (!row) return "";
    char *name = TextDatumGetCString(SysCacheGetAttrNotNull(PROCOID, row, Anum_pg_proc_prosrc));
    ReleaseSysCache(row);
    return name;
}

static GistClass class_of_spgist(Relation index, int position) {
    switch (index_getprocid(index, position + 1, SPGIST_CONFIG_PROC)) {
    case F_SPG_RANGE_QUAD_CONFIG: return CLASS_RANGE;
    case F_INET_SPG_CONFIG: return CLASS_NETWORK;
    default: return CLASS_UNKNOWN;
    }
}

static GistClass class_of(Relation index, int position) {
    if (index->rd_amhandler == F_SPGHANDLER) return class_of_spgist(index, position);
    /* Geography shares its `consistent` with the geometry of many dimensions. */
    if (strcmp(name_in_c(index, position, GIST_DISTANCE_PROC), "gserialized_gist_geog_distance") == 0)
        return CLASS_GEOGRAPHY;
    const char *name = name_in_c(index, position, GIST_CONSISTENT_PROC);
    for (size_t i = 0; i < lengthof(CLASSES); i++) {
        if (strcmp(name, CLASSES[i].consistent) == 0) return CLASSES[i].class;
    }
    return CLASS_UNKNOWN;
}

/* Descriptors don't have the type, so stored indexes depend on this list. A further type needs a new class. */
int gist_bound_bits(Oid type, GistClass class) {
    bool is_former = class == CLASS_RANGE_BY_START;
    switch (type) {
    case INT2OID:
    case INT4OID:
    case INT8OID:
    case DATEOID:
    case TIMEOID:
    case TIMESTAMPOID:
    case TIMESTAMPTZOID: return 64;
    case FLOAT4OID:
    case FLOAT8OID:
    case NUMERICOID: return is_former ? 64 : 128;
    case INTERVALOID:
    case MONEYOID:
    case OIDOID:
    case PG_LSNOID: return is_former ? 0 : 64;
    case BYTEAOID:
    case CIDROID:
    case INETOID:
    case MACADDROID:
    case MACADDR8OID:
    case TEXTOID:
    case UUIDOID:
    case VARCHAROID: return is_former ? 0 : 128;
    default: return 0;
    }
}

Oid gist_bound_type(Relation index, int position, GistClass class) {
    Oid type = index_column_type(index, position);
    if (type_is_multirange(type)) type = get_multirange_range(type);
    TypeCacheEntry *range = lookup_type_cache(type, TYPECACHE_RANGE_INFO);
    if (!range->rngelemtype || range->rng_cmp_proc_finfo.fn_oid >= FirstGenbkiObjectId) return InvalidOid;
    Oid bound = getBaseType(range->rngelemtype->type_id);
    if (range->rng_cmp_proc_finfo.fn_oid != lookup_type_cache(bound, TYPECACHE_CMP_PROC)->cmp_proc) return InvalidOid;
    if (gist_bound_bits(bound, class) == 0) return InvalidOid;
    bool sorts_by_bytes =
        !OidIsValid(range->rng_collation) || pg_newlocale_from_collation(range->rng_collation)->collate_is_c;
    return sorts_by_bytes ? bound : InvalidOid;
}

static bool has_terms(Relation index, int position) { return class_of(index, position) >= CLASS_TRIGRAMS; }

/* Ranges of other bounds all have one box. In a constraint that still lets queries use its `=` columns. */
static bool had_boxes(Relation index, int position) {
    if (index->rd_amhandler == F_SPGHANDLER) return false;
    GistClass class = class_of(index, position);
    if (class == CLASS_RANGE)
        return index->rd_index->indisexclusion || OidIsValid(gist_bound_type(index, position, CLASS_RANGE_BY_START));
    return class != CLASS_UNKNOWN && class != CLASS_NETWORK && class < CLASS_TRIGRAMS;
}

/* Whether a column's boxes tell its values apart. */
static bool has_boxes(Relation index, int position) {
    GistClass class = class_of(index, position);
    if (class == CLASS_RANGE) return OidIsValid(gist_bound_type(index, position, class));
    return class != CLASS_UNKNOWN && class < CLASS_TRIGRAMS;
}

/* The format that 0.5.0 gave an index. A rebuild keeps it, since the index's readers accept only one. */
static Format former_format_of(Relation index) {
    for (int i = 0; i < index->rd_index->indnkeyatts; i++) {
        if (had_boxes(index, i)) return FORMAT_CELLS;
        if (has_terms(index, i) && !index->rd_index->indisexclusion) return FORMAT_BORROWED_TERMS;
    }
    return FORMAT_EMPTY;
}

Format gist_format_of(Relation index) {
    Format former = former_format_of(index);
    for (int i = 0; former == FORMAT_EMPTY && i < index->rd_index->indnkeyatts; i++) {
        if (has_boxes(index, i)) return FORMAT_CELLS;
    }
    return former;
}

static bool is_compared_by_hash(Relation index, const IndexInfo *info, int position) {
    return info->ii_ExclusionOps && form_by_catalog(index, info, position).form == FORM_HASH;
}

/* Chooses the first column with boxes. A constraint prefers one that it doesn't compare by a hashable `=`. */
static int former_box_column(Relation index, const IndexInfo *info) {
    int chosen = -1;
    for (int i = 0; i < index->rd_index->indnkeyatts; i++) {
        if (!had_boxes(index, i)) continue;
        chosen = i;
        if (!is_compared_by_hash(index, info, i)) break;
    }
    return chosen;
}

/* Queries rely on the column that an index has had, so a rebuild keeps it. A constraint takes whichever column first tells
 * its conflicts apart, which one under <> doesn't. Returns -1 if no column gets boxes.
 */
static int choose_box_column(Relation index, const IndexInfo *info) {
    if (!info->ii_ExclusionOps && former_format_of(index) != FORMAT_EMPTY) return former_box_column(index, info);
    int chosen = former_box_column(index, info);
    for (int i = 0; i < index->rd_index->indnkeyatts; i++) {
        if (!has_boxes(index, i) || is_compared_by_hash(index, info, i)) continue;
        if (!info->ii_ExclusionStrats || info->ii_ExclusionStrats[i] != RTNotEqualStrategyNumber) return i;
        if (chosen < 0) chosen = i;
    }
    return chosen;
}

ColumnForm gist_form_of(Relation index, const IndexInfo *info, int position) {
    ColumnForm nothing = {.form = FORM_NOTHING};
    if (gist_format_of(index) == FORMAT_BORROWED_TERMS)
        return has_terms(index, position) ? (ColumnForm){FORM_EXACT, .fingerprint = class_of(index, position)}
                                          : nothing;
    int box_column = choose_box_column(index, info);
    if (position == box_column) return (ColumnForm){FORM_NOTHING, .fingerprint = class_of(index, position)};
    /* A later column, as in (place, created_at), would scatter the neighbours. */
    return info->ii_ExclusionOps || position < box_column ? form_by_catalog(index, info, position) : nothing;
}
