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

static uint64 longest_side(int level) { return low_bits(LEVEL_BITS * (level - LEVEL_POINTS)); }

static int level_of_side(uint64 side) {
    return LEVEL_POINTS + (side ? pg_leftmost_one_pos64(side) / LEVEL_BITS + 1 : 0);
}

static bool bit_at(const void *corner, int position) {
    return ((const uint8 *)corner)[position / 8] & (0x80 >> position % 8);
}

static void set_bit(uint8 *corner, int position) { corner[position / 8] |= 0x80 >> position % 8; }

/* Returns a box's level, and gives the coordinates of its lower corner. */
static int place_box(const BoxColumn *column, const Box *box, uint64 *corner) {
    if (column->class == CLASS_RANGE) {
        corner[0] = (uint64)box->extent.first + middle_of(column);
        return level_of_side((uint64)box->extent.last - (uint64)box->extent.first);
    }
    double edge = middle_of(column);
    int64 longest = 0;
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

Pair cells_entry(IndexLayout *layout, const Datum *values, const bool *nulls, Bytes row_key) {
    BoxColumn *column = layout->boxes;
    Box box;
    uint64 low[AXES_MAX] = {0};
    int level = LEVEL_NULL;
    if (!nulls[column->position])
        level = box_of_value(column, values[column->position], &box) ? place_box(column, &box, low) : LEVEL_EMPTY;
    if (level >= LEVEL_OUTSIDE) memset(&box, 0, sizeof box);
    uint8 place[1 + CORNER_BYTES_MAX] = {level};
    int depth = level < LEVEL_OUTSIDE ? column->axes * column->bits : 0;
    for (int i = 0; i < depth; i++) {
        if (low[i % column->axes] >> (column->bits - 1 - i / column->axes) & 1) set_bit(place + 1, i);
    }
    Bytes row = bytes_from(row_key, SPACE_BYTES);
    Bytes key = bytes_join(cells_prefix(layout, values, nulls), (Bytes){(char *)place, 1 + (depth + 7) / 8});
    return (Pair){bytes_join(key, row), bytes_join(row, (Bytes){(char *)&box, layout->payload_bytes})};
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

Box cells_box_of(const IndexLayout *layout, Pair entry) {
    Box box = {.sides = {{0}}};
    bytes_require(entry.value, layout->payload_bytes, "entry of a GiST index");
    memcpy(&box, entry.value.data + entry.value.length - layout->payload_bytes, layout->payload_bytes);
    return box;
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
    for (int i = 0; column->class != CLASS_RANGE && i < column->axes; i++) {
        if (side <= fabs((double)signed_of(column, cell->low[i])) * ROUNDING) return true;
    }
    return side <= longest_side(level) / 4;
}

Box cell_box(const BoxColumn *column, const Cell *cell, int level) {
    Box box = {.sides = {{0}}};
    if (column->class == CLASS_RANGE) {
        uint64 last;
        if (pg_add_u64_overflow(cell->low[0] + side_of(column, cell, 0), longest_side(level), &last))
            last = PG_UINT64_MAX;
        box.extent = (Extent){signed_of(column, cell->low[0]), signed_of(column, last)};
        return box;
    }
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
