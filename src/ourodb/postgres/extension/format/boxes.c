/* Takes boxes from values, and shows boxes to their operator class as the keys of an inner page of GiST.
 *
 * The structures of PostGIS and cube below are those of their indexes and values on disk, so they don't change.
 * How a value becomes a box is part of the stored format of cells.c.
 */

#include "boxes.h"

#include <float.h>
#include <math.h>

#include "access/genam.h"
#include "access/gist.h"
#include "catalog/pg_amop.h"
#include "utils/builtins.h"
#include "utils/catcache.h"
#include "utils/geo_decls.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/syscache.h"

enum { CUBE_AXES_MAX = 100, CUBE_COORDINATE_STRATEGY = 15 };
static const uint32 CUBE_IS_POINT = 0x80000000;

/* An operator and its class's `distance` may round differently. */
static const double DISTANCE_TOLERANCE = 1e-6;

/* PostGIS's GIDX. Its BOX2DF is two sides alone. */
typedef struct {
    int32 header;
    float sides[2 * AXES_MAX];
} Gidx;

/* The NDBOX of cube: one corner, and then the opposite one, unless it is a point. */
typedef struct {
    int32 header;
    uint32 axes;
    double corners[2 * CUBE_AXES_MAX];
} Cube;

typedef union {
    Box box;
    BOX shape;
    Gidx gidx;
    Cube cube;
} ClassKey;

static StrategyNumber equality_of(Relation index, int position, Oid hash_function) {
    StrategyNumber found = InvalidStrategy;
    CatCList *members = SearchSysCacheList1(AMOPSTRATEGY, ObjectIdGetDatum(index->rd_opfamily[position]));
    for (int i = 0; i < members->n_members; i++) {
        Form_pg_amop member = (Form_pg_amop)GETSTRUCT(&members->members[i]->tuple);
        Oid function;
        if (get_op_hash_functions(member->amopopr, &function, NULL) && function == hash_function)
            found = member->amopstrategy;
    }
    ReleaseCatCacheList(members);
    return found;
}

static void find_support(Relation index, int position, int number, FmgrInfo *function) {
    Oid oid = index_getprocid(index, position + 1, number);
    if (OidIsValid(oid)) fmgr_info(oid, function);
}

BoxColumn *box_column_of(Relation index, const SpaceDescriptor *descriptor) {
    BoxColumn *column = palloc0_object(BoxColumn);
    for (int i = 0; i < index->rd_index->indnkeyatts; i++) {
        ColumnForm form = descriptor->columns[i];
        if (form.form == FORM_HASH) column->equalities[i] = equality_of(index, i, form.hash_function);
        else if (form.fingerprint != CLASS_UNKNOWN) column->position = i;
    }
    GistClass class = column->class = descriptor->columns[column->position].fingerprint;
    column->type = index->rd_opcintype[column->position];
    if (class_has_extents(class)) {
        column->bound_type = class == CLASS_NETWORK ? INETOID : gist_bound_type(index, column->position, class);
        column->bits = Max(64, gist_bound_bits(column->bound_type, class));
        return column;
    }
    column->axes = class == CLASS_GEOGRAPHY || class == CLASS_CUBE ? 3 : 2;
    /* The boxes of geography lie around the unit sphere. */
    column->bits = class == CLASS_GEOGRAPHY ? 26 : 56;
    find_support(index, column->position, GIST_COMPRESS_PROC, &column->compress);
    find_support(index, column->position, GIST_CONSISTENT_PROC, &column->consistent);
    find_support(index, column->position, GIST_DISTANCE_PROC, &column->distance);
    return column;
}

void box_set_side(Box *box, int axis, double low, double high) {
    float near_low = low;
    float near_high = high;
    box->sides[axis].low = near_low > low ? nextafterf(near_low, -INFINITY) : near_low;
    box->sides[axis].high = near_high < high ? nextafterf(near_high, INFINITY) : near_high;
}

/* A cube is 0 along the axes that it lacks. */
static void take_cube(const Cube *cube, Box *box) {
    int axes = cube->axes & ~CUBE_IS_POINT;
    for (int i = 0; i < Min(axes, AXES_MAX); i++) {
        double one = cube->corners[i];
        double other = cube->axes & CUBE_IS_POINT ? one : cube->corners[axes + i];
        if (one < other) box_set_side(box, i, one, other);
        else box_set_side(box, i, other, one);
    }
}

static const void *compress(BoxColumn *column, Datum value) {
    if (!column->compress.fn_addr) return DatumGetPointer(value);
    GISTENTRY entry = {.key = value, .leafkey = true};
    return DatumGetPointer(
        ((GISTENTRY *)DatumGetPointer(FunctionCall1(&column->compress, PointerGetDatum(&entry))))->key);
}

bool box_of_value(BoxColumn *column, Datum value, Box *box) {
    memset(box, 0, sizeof *box);
    if (column->class == CLASS_CUBE) {
        take_cube((Cube *)PG_DETOAST_DATUM(value), box);
    } else if (column->class == CLASS_SHAPE) {
        const BOX *shape = compress(column, value);
        box_set_side(box, 0, shape->low.x, shape->high.x);
        box_set_side(box, 1, shape->low.y, shape->high.y);
    } else if (column->class == CLASS_GEOMETRY) {
        memcpy(box, compress(column, value), box_bytes(column));
        return !isnan(box->sides[0].low);
    } else {
        /* PostGIS gives no sides to a value that is empty or not finite. Only the executor can tell which it is. */
        const Gidx *gidx = compress(column, value);
        if ((int)VARSIZE(gidx) >= VARHDRSZ + box_bytes(column)) memcpy(box, gidx->sides, box_bytes(column));
        else box_set_side(box, 0, -INFINITY, INFINITY);
    }
    return true;
}

static void make_cube(const Box *box, const Cube *argument, Cube *cube) {
    int axes = cube->axes = Min(Max(AXES_MAX, argument->axes & ~CUBE_IS_POINT), CUBE_AXES_MAX);
    SET_VARSIZE(cube, offsetof(Cube, corners) + 2 * axes * sizeof(double));
    for (int i = 0; i < axes; i++) {
        cube->corners[i] = i < AXES_MAX ? box->sides[i].low : -INFINITY;
        cube->corners[axes + i] = i < AXES_MAX ? box->sides[i].high : INFINITY;
    }
}

/* Classes look at an entry's page to see whether it is a leaf. */
static Page inner_page(void) {
    static PGAlignedBlock page;
    if (PageIsNew(page.data)) PageInit(page.data, BLCKSZ, sizeof(GISTPageOpaqueData));
    return page.data;
}

static Datum ask_class(const BoxColumn *column, FmgrInfo *function, const Box *box, const ScanKeyData *about) {
    ClassKey key;
    if (column->class == CLASS_GEOMETRY) {
        key.box = *box;
    } else if (column->class == CLASS_SHAPE) {
        key.shape = (BOX){{box->sides[0].high, box->sides[1].high}, {box->sides[0].low, box->sides[1].low}};
    } else if (column->class == CLASS_CUBE) {
        make_cube(box, (Cube *)DatumGetPointer(about->sk_argument), &key.cube);
    } else {
        SET_VARSIZE(&key.gidx, VARHDRSZ + box_bytes(column));
        memcpy(key.gidx.sides, box, box_bytes(column));
    }
    GISTENTRY entry = {.key = PointerGetDatum(&key), .page = inner_page()};
    bool needs_recheck;
    return FunctionCall5(function, PointerGetDatum(&entry), about->sk_argument, UInt16GetDatum(about->sk_strategy),
                         ObjectIdGetDatum(about->sk_subtype), PointerGetDatum(&needs_recheck));
}

/* Removes the bounds from the last sides of a box, as far as a cube within it may lack these axes. */
static Box widen_missing_axes(Box box) {
    for (int i = AXES_MAX - 1; i >= 0 && box.sides[i].low <= 0 && box.sides[i].high >= 0; i--)
        box_set_side(&box, i, -INFINITY, INFINITY);
    return box;
}

bool box_is_consistent(BoxColumn *column, const Box *box, const ScanKeyData *condition) {
    /* Unlike its class, cube's <@ ignores the axes that its left operand lacks. */
    bool ignores_axes = column->class == CLASS_CUBE && condition->sk_strategy == RTContainedByStrategyNumber;
    Box shown = ignores_axes ? widen_missing_axes(*box) : *box;
    return DatumGetBool(ask_class(column, &column->consistent, &shown, condition));
}

bool box_has_distance(const BoxColumn *column, StrategyNumber strategy) {
    if (column->class == CLASS_CUBE && strategy == CUBE_COORDINATE_STRATEGY) return false;
    return column->distance.fn_addr && column->class != CLASS_GEOMETRY_ND;
}

double box_least_distance(BoxColumn *column, const Box *box, const ScanKeyData *order) {
    if (column->class == CLASS_SHAPE) {
        const Point *point = DatumGetPointP(order->sk_argument);
        if (isnan(point->x) || isnan(point->y)) return -INFINITY;
    }
    double distance = DatumGetFloat8(ask_class(column, &column->distance, box, order));
    /* PostGIS answers so for an argument without a box. */
    if (isnan(distance) || distance >= FLT_MAX) return -INFINITY;
    return Max(0, distance - (distance + 1) * DISTANCE_TOLERANCE);
}
