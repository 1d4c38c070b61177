/* Recognizes pgvector's indexes by the names of their functions in C, and decodes its values. */

#include "vectors.h"

#include <math.h>

#include "varatt.h"

#include "access/transam.h"
#include "catalog/pg_proc.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/syscache.h"

/* A value of either type begins with an int16 of dimensions, and an unused one. */
enum { VALUE_HEAD_BYTES = 4, DISTANCE_STRATEGY = 1 };

/* pgvector's default for `lists`. */
enum { USUAL_LISTS = 100 };

/* The options of an ivfflat index, as pgvector parses them. */
typedef struct {
    int32 length;
    int lists;
} IvfflatOptions;

static const struct {
    const char *function;
    Metric metric;
    bool is_half;
} DISTANCES[] = {
    {"l2_distance", METRIC_L2, false},
    {"vector_negative_inner_product", METRIC_INNER_PRODUCT, false},
    {"cosine_distance", METRIC_COSINE, false},
    {"halfvec_l2_distance", METRIC_L2, true},
    {"halfvec_negative_inner_product", METRIC_INNER_PRODUCT, true},
    {"halfvec_cosine_distance", METRIC_COSINE, true},
};

static const char *source_of(Oid function) {
    HeapTuple row = SearchSysCacheCopy1(PROCOID, ObjectIdGetDatum(function));
    return row ? TextDatumGetCString(SysCacheGetAttrNotNull(PROCOID, row, Anum_pg_proc_prosrc)) : "";
}

VectorMethod vector_method_of(Relation index) {
    if (index->rd_amhandler < FirstNormalObjectId) return METHOD_OTHER;
    const char *handler = source_of(index->rd_amhandler);
    if (strcmp(handler, "hnswhandler") == 0) return METHOD_HNSW;
    return strcmp(handler, "ivfflathandler") == 0 ? METHOD_IVFFLAT : METHOD_OTHER;
}

int ivfflat_lists_of(Relation index) {
    return index->rd_options ? ((IvfflatOptions *)index->rd_options)->lists : USUAL_LISTS;
}

VectorClass vector_class_of(Relation index) {
    VectorClass class = {.metric = METRIC_NONE};
    VectorMethod method = vector_method_of(index);
    if (method == METHOD_OTHER) return class;
    class.is_ivfflat = method == METHOD_IVFFLAT;
    class.dimensions = TupleDescAttr(RelationGetDescr(index), 0)->atttypmod;
    if (class.dimensions < 1) return class;
    class.width = TYPEALIGN(VECTOR_LANES, class.dimensions);
    Oid type = index->rd_opcintype[0];
    const char *distance =
        source_of(get_opcode(get_opfamily_member(index->rd_opfamily[0], type, type, DISTANCE_STRATEGY)));
    for (size_t i = 0; i < lengthof(DISTANCES); i++) {
        if (strcmp(distance, DISTANCES[i].function) != 0) continue;
        class.metric = DISTANCES[i].metric;
        class.is_half = DISTANCES[i].is_half;
    }
    return class;
}

/* Decodes IEEE 754's binary16. pgvector admits neither infinity nor NaN. */
static float float_of_half(uint16 half) {
    int exponent = half >> 10 & 31, fraction = half & 1023;
    float magnitude = exponent == 0 ? ldexpf(fraction, -24) : ldexpf(1024 + fraction, exponent - 25);
    return half >> 15 ? -magnitude : magnitude;
}

/* The square of a float is exact as a double, so a fused multiply-add gives the same sum. */
static bool normalize(float *vector, int count) {
    double square = 0;
    for (int i = 0; i < count; i++) square += (double)vector[i] * vector[i];
    double length = sqrt(square);
    for (int i = 0; i < count && length > 0; i++) vector[i] /= length;
    return length > 0;
}

float *vector_read(const VectorClass *class, Datum value) {
    struct varlena *whole = PG_DETOAST_DATUM(value);
    Size bytes = class->dimensions * (class->is_half ? sizeof(uint16) : sizeof(float));
    if (VARSIZE(whole) != VARHDRSZ + VALUE_HEAD_BYTES + bytes) return NULL;
    const void *numbers = VARDATA(whole) + VALUE_HEAD_BYTES;
    float *vector = palloc0_array(float, class->width);
    if (!class->is_half) memcpy(vector, numbers, bytes);
    for (int i = 0; i < class->dimensions && class->is_half; i++)
        vector[i] = float_of_half(((const uint16 *)numbers)[i]);
    return class->metric != METRIC_COSINE || normalize(vector, class->dimensions) ? vector : NULL;
}

void vector_subtract(float *restrict from, const float *restrict other, int width) {
    for (Size i = 0; i < TYPEALIGN_DOWN(VECTOR_LANES, width); i++) from[i] -= other[i];
}

float vector_dot(const float *left, const float *right, int width) {
    float lanes[VECTOR_LANES] = {0}, sum = 0;
    for (const float *end = left + width; left < end; left += VECTOR_LANES, right += VECTOR_LANES) {
        for (int i = 0; i < VECTOR_LANES; i++) lanes[i] += left[i] * right[i];
    }
    for (int i = 0; i < VECTOR_LANES; i++) sum += lanes[i];
    return sum;
}
