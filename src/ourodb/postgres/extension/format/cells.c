/* Gives a row one entry, by the size and the place of its box. This is a stored format.
 *
 *   index's space | hashed columns | u8 level | corner | row's key without its space   ->   that key | box
 *
 * The hashed columns are those of keys.c. The box is that of boxes.h, in the byte order of the machine.
 *
 * Sides are multiplied by 2^24 to give coordinates on a grid of integers, whose middle is 0. The level counts the octal
 * digits of the longest side. The corner is the lower one in Z-order: the bits of its coordinates take turns, from the
 * highest. So the entries of a cell are adjacent, and their boxes reach beyond it by at most the level's size, as in a
 * loose quadtree (Ulrich, "Loose octrees", 2000). Nulls, empty values and boxes outside the grid have no corner.
 *
 * A range or a network has an extent in place of the box, and its corner has both ends of that extent (extents.c).
 */

#include "cells.h"

#include <math.h>

#include "keys.h"

#include "port/pg_bitutils.h"

enum { LEVEL_BITS = 3, HASHED_COLUMN_BYTES = 5, NOT_NULL = 2 };
static const double GRID_SCALE = 1 << 24;

/* Rounding to floats gives a point sides that grow with its coordinates. This share of a coordinate doesn't count
 * towards a side, so that all points have one level.
 */
static const double ROUNDING = 1.0 / (1 << 22);

static uint64 middle_of(const BoxColumn *column) { return UINT64CONST(1) << (column->bits - 1); }

uint128 cells_longest_side(int level) {
    int bits = LEVEL_BITS * (level - LEVEL_POINTS);
    return bits >= 128 ? ~(uint128)0 : ((uint128)1 << bits) - 1;
}

static uint64 longest_side(int level) { return cells_longest_side(level); }

static int level_of_side(uint128 side) {
    if (side == 0) return LEVEL_POINTS;
    int highest_bit = side >> 64 ? 64 + pg_leftmost_one_pos64(side >> 64) : pg_leftmost_one_pos64(side);
    return LEVEL_POINTS + highest_bit / LEVEL_BITS + 1;
}

static bool bit_at(const void *corner, int position) {
    return ((const uint8 *)corner)[position / 8] & (0x80 >> position % 8);
}

static void set_bit(uint8 *corner, int position) { corner[position / 8] |= 0x80 >> position % 8; }

/* Returns a box's level, and gives the coordinates of its lower corner. */
static int place_box(const BoxColumn *column, const Box *box, uint64 *corner) {
    double edge = middle_of(column);
    int64 longest = 0;
    Assert(column->axes <= AXES_MAX);
    for (int i = 0; i < column->axes; i++) {
        double low = box->sides[i].low * GRID_SCALE;
        double high = box->sides[i].high * GRID_SCALE;
        if (!(-edge <= low && low <= high && high < edge)) return LEVEL_OUTSIDE;
        corner[i] = (uint64)(int64)floor(low) + middle_of(column);
        longest = Max(longest, (int64)floor(high - fabs(low) * ROUNDING) - (int64)floor(low));
    }
    return level_of_side(longest);
}

Bytes cells_prefix(IndexLayout *layout, const Datum *values, const bool *nulls) {
    Bytes key = layout->space;
    for (int i = 0; i < layout->column_count; i++) {
        KeyColumn *column = &layout->columns[i];
        if (column->form != FORM_HASH) continue;
        key = nulls[i] ? key_with_null(key, column) : key_with_value(key, column, column->type, values[i]);
    }
    return key;
}

/* What a value gives to its entry. From LEVEL_OUTSIDE on, only the level counts. */
typedef struct {
    int level;
    Bytes corner;
    Bytes payload;
} Place;

static Place place_of_extent(const BoxColumn *column, Datum value) {
    Extent extent;
    if (!extent_of_value(column, column->type, value, &extent)) return (Place){.level = LEVEL_EMPTY};
    return (Place){level_of_side(extent.last - extent.first), extent_corner(column, extent),
                   extent_encode(column, extent)};
}

static Place place_of_box(BoxColumn *column, Datum value) {
    Box *box = palloc_object(Box);
    uint64 low[AXES_MAX] = {0};
    int level = box_of_value(column, value, box) ? place_box(column, box, low) : LEVEL_EMPTY;
    uint8 *corner = palloc0(CORNER_BYTES_MAX);
    int depth = column->axes * column->bits;
    for (int i = 0; i < depth; i++) {
        if (low[i % column->axes] >> (column->bits - 1 - i / column->axes) & 1) set_bit(corner, i);
    }
    return (Place){level, {(char *)corner, (depth + 7) / 8}, {(char *)box, box_bytes(column)}};
}

Pair cells_entry(IndexLayout *layout, const Datum *values, const bool *nulls, Bytes row_key) {
    BoxColumn *column = layout->boxes;
    Datum value = values[column->position];
    Place place = {.level = LEVEL_NULL};
    if (!nulls[column->position])
        place = class_has_extents(column->class) ? place_of_extent(column, value) : place_of_box(column, value);
    if (place.level >= LEVEL_OUTSIDE)
        place = (Place){place.level, {"", 0}, {palloc0(layout->payload_bytes), layout->payload_bytes}};
    Bytes row = bytes_from(row_key, SPACE_BYTES);
    Bytes group = bytes_join(cells_prefix(layout, values, nulls), (Bytes){&(char){place.level}, 1});
    return (Pair){bytes_join(bytes_join(group, place.corner), row), bytes_join(row, place.payload)};
}

/* The hash that follows the mark of a column at an offset. A bound may end within it. */
static uint32 hash_at(Bytes key, int offset) {
    uint32 hash = 0;
    memcpy(&hash, key.data + offset + 1, Min((int)sizeof hash, key.length - offset - 1));
    return pg_ntoh32(hash);
}

Bytes cells_key_towards(Bytes group, int offset, Bytes bound, double share) {
    if (group.data[offset] != NOT_NULL) return group;
    Bytes stem = {group.data, offset + 1};
    uint32 from = hash_at(group, offset),
           to = span_has(span_under(stem), bound) ? hash_at(bound, offset) : PG_UINT32_MAX;
    uint32 hash = pg_hton32(from + (uint32)(share * (to - from)));
    return bytes_join(stem, (Bytes){(char *)&hash, sizeof hash});
}

Bytes cells_first_column(Bytes columns) {
    return (Bytes){columns.data, columns.data[0] == NOT_NULL ? HASHED_COLUMN_BYTES : 1};
}

Bytes cells_group_of(const IndexLayout *layout, Bytes key) {
    int length = SPACE_BYTES;
    for (int i = 0; i < layout->column_count && length < key.length; i++) {
        if (layout->columns[i].form == FORM_HASH) length += cells_first_column(bytes_from(key, length)).length;
    }
    bytes_require(key, length + 1, "key of a GiST index");
    return (Bytes){key.data, length + 1};
}

static const char *payload_of(const IndexLayout *layout, Pair entry) {
    bytes_require(entry.value, layout->payload_bytes, "entry of a GiST index");
    return entry.value.data + entry.value.length - layout->payload_bytes;
}

Box cells_box_of(const IndexLayout *layout, Pair entry) {
    Assert(!class_has_extents(layout->boxes->class));
    Box box = {.sides = {{0}}};
    memcpy(&box, payload_of(layout, entry), layout->payload_bytes);
    return box;
}

Extent cells_extent_of(const IndexLayout *layout, Pair entry) {
    return extent_decode(layout->boxes, payload_of(layout, entry));
}

/* The difference between a cell's first and last coordinate along an axis. */
static uint64 side_of(const BoxColumn *column, const Cell *cell, int axis) {
    return low_bits(column->bits - (cell->depth + column->axes - 1 - axis) / column->axes);
}

Cell cell_half(const BoxColumn *column, const Cell *cell, bool is_upper) {
    Assert(cell->depth < column->axes * column->bits);
    Cell half = *cell;
    half.depth++;
    if (!is_upper) return half;
    half.low[cell->depth % column->axes] |= middle_of(column) >> cell->depth / column->axes;
    set_bit(half.corner, cell->depth);
    return half;
}

Cell cell_around(const BoxColumn *column, Bytes group, Bytes key, int depth) {
    Cell cell = {0};
    while (cell.depth < depth) cell = cell_half(column, &cell, bit_at(key.data + group.length, cell.depth));
    return cell;
}

int cell_common_depth(const Cell *cell, Bytes group, Bytes key) {
    int depth = 0;
    while (depth < cell->depth && bit_at(cell->corner, depth) == bit_at(key.data + group.length, depth)) depth++;
    return depth;
}

static int64 signed_of(const BoxColumn *column, uint64 coordinate) { return (int64)(coordinate - middle_of(column)); }

bool cell_is_finest(const BoxColumn *column, const Cell *cell, int level) {
    if (level >= LEVEL_OUTSIDE) return true;
    uint64 side = side_of(column, cell, column->axes - 1);
    for (int i = 0; i < column->axes; i++) {
        if (side <= fabs((double)signed_of(column, cell->low[i])) * ROUNDING) return true;
    }
    return side <= longest_side(level) / 4;
}

Box cell_box(const BoxColumn *column, const Cell *cell, int level) {
    Box box = {.sides = {{0}}};
    for (int i = 0; i < column->axes; i++) {
        double low = signed_of(column, cell->low[i]);
        double high = signed_of(column, cell->low[i] + side_of(column, cell, i) + 1);
        /* Twice the share also covers the rounding here. */
        high += longest_side(level) + 2 * ROUNDING * fabs(high);
        box_set_side(&box, i, low / GRID_SCALE, high / GRID_SCALE);
    }
    return box;
}

Span cell_span(const Cell *cell, Bytes group) {
    int length = (cell->depth + 7) / 8;
    Cell last = *cell;
    for (int i = cell->depth; i < 8 * length; i++) set_bit(last.corner, i);
    Bytes end = span_under(bytes_join(group, (Bytes){(char *)last.corner, length})).end;
    while (length > 0 && cell->corner[length - 1] == 0) length--;
    return (Span){bytes_join(group, (Bytes){(char *)cell->corner, length}), end};
}
