/* Answers from the statistics of a column, as PostGIS does where it has no index.
 *
 * Map programs ask for the extent whenever they open a layer, because PostGIS reads it from the root page of a GiST
 * index. A stored index has no such page. Unlike statistics, that page is always there and never outdated. So a table
 * that lacks statistics is measured, by a sample if it is large, and so is a small one, where a few new rows may change the extent much.
 *
 * Autovacuum doesn't analyze a partitioned table, so each partition contributes its own extent.
 */

#include "estimated_extents.h"

#include <math.h>

#include "../base/relations.h"
#include "../transaction/row_counts.h"

#include "access/relation.h"
#include "catalog/namespace.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_statistic.h"
#include "catalog/pg_type.h"
#include "executor/spi.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/float.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/rls.h"
#include "utils/syscache.h"

/* A sample takes about ten times the requests of as many rows in a scan, so only a much larger table is worth one. */
enum { SMALL_ROWS_MAX = 1000, SAMPLE_ROWS = 3000, SCANNED_ROWS_MAX = 10 * SAMPLE_ROWS };

/* The kinds of PostGIS's statistics, which have all dimensions or only two. Both begin with a StatisticsHead. */
enum { KIND_ND = 102, KIND_2D = 103 };

typedef struct {
    float dimensions;
    float cells[4];
    float low[4];
    float high[4];
} StatisticsHead;

typedef struct {
    double west;
    double south;
    double east;
    double north;
} Rectangle;

static const Rectangle NOWHERE = {INFINITY, INFINITY, -INFINITY, -INFINITY};

static Rectangle join(Rectangle one, Rectangle other) {
    return (Rectangle){fmin(one.west, other.west), fmin(one.south, other.south), fmax(one.east, other.east),
                       fmax(one.north, other.north)};
}

static double degrees_of(double radians) { return radians / RADIANS_PER_DEGREE; }

/* The statistics of a geography are a box around a part of the unit sphere, whose x points to the prime meridian. */
static Rectangle rectangle_on_sphere(const StatisticsHead *box) {
    Rectangle found = {180, degrees_of(asin(fmax(box->low[2], -1))), -180, degrees_of(asin(fmin(box->high[2], 1)))};
    bool meets_date_line = box->low[0] <= 0 && box->low[1] <= 0 && box->high[1] >= 0;
    if (meets_date_line) return (Rectangle){-180, found.south, 180, found.north};
    for (int corner = 0; corner < 4; corner++) {
        double longitude =
            degrees_of(atan2((corner / 2 ? box->high : box->low)[1], (corner % 2 ? box->high : box->low)[0]));
        found.west = fmin(found.west, longitude);
        found.east = fmax(found.east, longitude);
    }
    return found;
}

static bool is_geography(Oid type) {
    HeapTuple row = SearchSysCache1(TYPEOID, ObjectIdGetDatum(getBaseType(type)));
    if (!row) elog(ERROR, "cache lookup failed for type %u", type);
    bool is_so = namestrcmp(&((Form_pg_type)GETSTRUCT(row))->typname, "geography") == 0;
    ReleaseSysCache(row);
    return is_so;
}

/* False if ANALYZE has seen no place in the column. */
static bool read_statistics(Oid table, AttrNumber column, Rectangle *extent) {
    HeapTuple row =
        SearchSysCacheCopy3(STATRELATTINH, ObjectIdGetDatum(table), Int16GetDatum(column), BoolGetDatum(false));
    if (!row) return false;
    bool is_on_sphere = is_geography(get_atttype(table, column));
    AttStatsSlot slot;
    if (!get_attstatsslot(&slot, row, is_on_sphere ? KIND_ND : KIND_2D, InvalidOid, ATTSTATSSLOT_NUMBERS) ||
        slot.nnumbers * sizeof(float) < sizeof(StatisticsHead))
        return false;
    const StatisticsHead *head = (StatisticsHead *)slot.numbers;
    *extent = is_on_sphere ? rectangle_on_sphere(head)
                           : (Rectangle){head->low[0], head->low[1], head->high[0], head->high[1]};
    return true;
}

static const char *name_of(Oid table) {
    return quote_qualified_identifier(get_namespace_name(get_rel_namespace(table)), get_rel_name(table));
}

static double count_rows(Oid oid) {
    Relation table = relation_open(oid, NoLock);
    double rows = table_is_stored(table) ? row_counts_estimate(table) : table->rd_rel->reltuples;
    relation_close(table, NoLock);
    return rows;
}

static void run(const char *query) {
    if (SPI_execute(query, true, 1) != SPI_OK_SELECT) elog(ERROR, "%s has failed", query);
}

static Rectangle measure(const char *postgis, const char *source, const char *column) {
    run(psprintf("SELECT %1$s.st_xmin(box), %1$s.st_ymin(box), %1$s.st_xmax(box), %1$s.st_ymax(box)"
                 " FROM (SELECT %1$s.st_extent(%2$s::%1$s.geometry)::%1$s.box3d AS box FROM %3$s) measured",
                 postgis, quote_identifier(column), source));
    double sides[4];
    for (int i = 0; i < (int)lengthof(sides); i++) {
        bool is_null;
        Datum side = SPI_getbinval(SPI_tuptable->vals[0], SPI_tuptable->tupdesc, i + 1, &is_null);
        if (is_null) return NOWHERE;
        if (SPI_gettypeid(SPI_tuptable->tupdesc, i + 1) != FLOAT8OID) elog(ERROR, "PostGIS gives no extent");
        sides[i] = DatumGetFloat8(side);
    }
    return (Rectangle){sides[0], sides[1], sides[2], sides[3]};
}

static bool may_read(Oid table, AttrNumber column) {
    return object_aclcheck(NamespaceRelationId, get_rel_namespace(table), GetUserId(), ACL_USAGE) == ACLCHECK_OK &&
           (pg_class_aclcheck(table, GetUserId(), ACL_SELECT) == ACLCHECK_OK ||
            pg_attribute_aclcheck(table, column, GetUserId(), ACL_SELECT) == ACLCHECK_OK);
}

static const char *sample_of(Oid table) {
    double rows = count_rows(table);
    if (rows <= SCANNED_ROWS_MAX || get_rel_relkind(table) == RELKIND_FOREIGN_TABLE)
        return psprintf("ONLY %s", name_of(table));
    return psprintf("ONLY %s TABLESAMPLE pg_catalog.system (%g)", name_of(table), 100 * SAMPLE_ROWS / rows);
}

/* The caller may have rights on a parent alone. Then only statistics tell of its children. False if that leaves nothing. */
static bool estimate(const char *postgis, List *tables, const char *column, Rectangle *whole) {
    bool is_complete = true;
    *whole = NOWHERE;
    foreach_oid(table, tables) {
        if (get_rel_relkind(table) == RELKIND_PARTITIONED_TABLE) continue;
        AttrNumber number = get_attnum(table, column);
        Rectangle extent = NOWHERE;
        if (!read_statistics(table, number, &extent) || count_rows(table) <= SMALL_ROWS_MAX) {
            if (may_read(table, number)) extent = measure(postgis, sample_of(table), column);
            else is_complete = false;
        }
        *whole = join(*whole, extent);
    }
    return is_complete || whole->west <= whole->east;
}

static char *name_argument(FunctionCallInfo fcinfo, int position) {
    return TextDatumGetCString(PG_GETARG_DATUM(position));
}

static Datum box_of(Oid type, Rectangle extent) {
    Oid input;
    Oid parameter;
    getTypeInputInfo(type, &input, &parameter);
    char *text = psprintf("BOX(%.17g %.17g,%.17g %.17g)", extent.west, extent.south, extent.east, extent.north);
    return OidInputFunctionCall(input, text, parameter, -1);
}

Datum estimated_extent(PG_FUNCTION_ARGS) {
    const char *postgis = quote_identifier(get_namespace_name(get_func_namespace(fcinfo->flinfo->fn_oid)));
    int has_schema = PG_NARGS() > 2;
    RangeVar *name = makeRangeVar(has_schema ? name_argument(fcinfo, 0) : NULL, name_argument(fcinfo, has_schema), -1);
    const char *column = name_argument(fcinfo, has_schema + 1);
    Oid parent = RangeVarGetRelid(name, AccessShareLock, false);
    bool is_parent_only = PG_NARGS() > 3 && PG_GETARG_BOOL(3);
    SPI_connect();
    /* Fails unless the column exists, has places, and may be read. */
    run(psprintf("SELECT %s::%s.geometry FROM ONLY %s LIMIT 0", quote_identifier(column), postgis, name_of(parent)));
    List *tables = is_parent_only ? list_make1_oid(parent) : find_all_inheritors(parent, AccessShareLock, NULL);
    Rectangle whole;
    /* Statistics would tell of the rows that a policy hides. */
    if (check_enable_rls(parent, InvalidOid, true) == RLS_ENABLED || !estimate(postgis, tables, column, &whole))
        whole = measure(postgis, psprintf("%s%s", is_parent_only ? "ONLY " : "", name_of(parent)), column);
    SPI_finish();
    if (whole.west > whole.east) PG_RETURN_NULL();
    return box_of(get_func_rettype(fcinfo->flinfo->fn_oid), whole);
}
