/* pgvector checks its limits in its own builds and inserts, which a stored table never runs. These are the limits of
 * pgvector 0.8: those of InitBuildState in hnswbuild.c and ivfbuild.c, of ElkanKmeans, and of SparsevecCheckValue.
 */

#include "pgvector_limits.h"

#include <math.h>

#include "../format/vectors.h"
#include "../transaction/statement.h"

#include "access/genam.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/rel.h"
#include "utils/syscache.h"

enum { USUAL_M = 16, USUAL_EF_CONSTRUCTION = 64, SPARSE_ELEMENTS_MAX = 1000 };

/* The support function of the ivfflat classes whose k-means scales vectors to length 1. */
enum { KMEANS_NORM_PROCEDURE = 4 };

enum { SAMPLES_MIN = 10000, SAMPLES_PER_LIST = 50, VALUE_HEAD_BYTES = 8 };

/* The options of an hnsw index, as pgvector parses them. */
typedef struct {
    int32 length;
    int m;
    int ef_construction;
} HnswOptions;

typedef struct {
    const char *name;
    int dimensions_max;
    int bits; /* For each dimension. */
    const char *remedy;
} DenseType;

static const DenseType DENSE_TYPES[] = {
    {"vector", 2000, 32,
     "Index a cast to halfvec, which may have 4000 dimensions, or a subvector, and search by that."},
    {"halfvec", 4000, 16, "Index a subvector with fewer dimensions, and search by that."},
    {"bit", 64000, 1, "Index a substring with fewer bits, and search by that."},
};

static void warn(Relation index, const char *reason, const char *remedy) {
    ereport(WARNING, errcode(ERRCODE_WARNING),
            errmsg("a dump of index \"%s\" will not restore into PostgreSQL", RelationGetRelationName(index)),
            errdetail("%s", reason), errhint("%s", remedy));
}

static const char *type_name_of(Relation index) {
    HeapTuple row = SearchSysCacheCopy1(TYPEOID, ObjectIdGetDatum(index->rd_opcintype[0]));
    return row ? NameStr(((Form_pg_type)GETSTRUCT(row))->typname) : "";
}

static const DenseType *dense_type_of(Relation index) {
    for (size_t i = 0; i < lengthof(DENSE_TYPES); i++) {
        if (strcmp(type_name_of(index), DENSE_TYPES[i].name) == 0) return &DENSE_TYPES[i];
    }
    return NULL;
}

static void check_column(Relation index, Form_pg_attribute column, const DenseType *type) {
    if (column->atttypid == VARBITOID)
        warn(index, "pgvector refuses the type bit varying.", "Index a cast to bit with a length, such as bit(256).");
    else if (column->atttypmod < 0)
        warn(index, "pgvector refuses a column or expression without a declared number of dimensions.",
             "Declare the number, or index a cast to a type that has it, such as vector(384).");
    else if (type && column->atttypmod > type->dimensions_max)
        warn(index, psprintf("pgvector refuses a %s of more than %d dimensions.", type->name, type->dimensions_max),
             type->remedy);
}

static void check_hnsw(Relation index, int dimensions) {
    HnswOptions options = {.m = USUAL_M, .ef_construction = USUAL_EF_CONSTRUCTION};
    if (index->rd_options) options = *(HnswOptions *)index->rd_options;
    if (options.ef_construction < 2 * options.m)
        warn(index, "pgvector refuses an ef_construction below twice m.",
             psprintf("Run ALTER INDEX with SET (ef_construction = %d).", 2 * options.m));
    if (strcmp(type_name_of(index), "sparsevec") == 0 && dimensions > SPARSE_ELEMENTS_MAX)
        ereport(
            WARNING, errcode(ERRCODE_WARNING),
            errmsg(
                "a dump of index \"%s\" will not restore into PostgreSQL if a value has more than %d non-zero elements",
                RelationGetRelationName(index), SPARSE_ELEMENTS_MAX),
            errhint("Store no such values, or drop the index."));
}

/* pgvector's k-means has room for its largest sample and two sets of centres, and keeps 4-byte numbers for each centre's
 * coordinates, and for the pairs of a centre with each sampled vector and each other centre.
 */
static double kmeans_bytes(double lists, int dimensions, int bits, double vector_count) {
    double room = fmax(SAMPLES_MIN, SAMPLES_PER_LIST * lists), samples = fmin(vector_count, room);
    double value_bytes = MAXALIGN(VALUE_HEAD_BYTES + (dimensions * bits + BITS_PER_BYTE - 1) / BITS_PER_BYTE);
    return (room + 2 * lists) * value_bytes +
           sizeof(float) * (lists * (dimensions + samples + lists + 3) + 2 * samples);
}

static void check_ivfflat(Relation index, int dimensions, const DenseType *type, double vector_count) {
    if (dimensions == 1 && OidIsValid(index_getprocid(index, 1, KMEANS_NORM_PROCEDURE)))
        warn(index, "pgvector refuses an ivfflat index of this operator class on one dimension.", "Use hnsw.");
    if (!type || dimensions < 1 || vector_count <= 0) return;
    double kilobytes = kmeans_bytes(ivfflat_lists_of(index), dimensions, type->bits, vector_count) / 1024;
    if (kilobytes > maintenance_work_mem)
        warn(index, "pgvector needs more memory for this index's lists than maintenance_work_mem allows.",
             psprintf("Restore it with a maintenance_work_mem of at least %.0f MB, or give it fewer lists.",
                      floor(kilobytes / 1024) + 1));
}

/* REINDEX, VACUUM FULL and TRUNCATE build what the user has been warned of, and the trainer would fill the log. */
static bool defines_index(void) {
    return statement_is(T_IndexStmt) || statement_is(T_CreateStmt) || statement_is(T_AlterTableStmt);
}

void pgvector_limits_warn(Relation index, double vector_count) {
    VectorMethod method = vector_method_of(index);
    if (method == METHOD_OTHER || !defines_index()) return;
    Form_pg_attribute column = TupleDescAttr(RelationGetDescr(index), 0);
    const DenseType *type = dense_type_of(index);
    check_column(index, column, type);
    if (method == METHOD_HNSW) check_hnsw(index, column->atttypmod);
    else check_ivfflat(index, column->atttypmod, type, vector_count);
}
