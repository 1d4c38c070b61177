/* Treats an extent as the point (first, last) of a plane, in which the conditions of a search leave a rectangle.
 *
 * A level has only extents of certain lengths, so it is a band along the plane's diagonal. Keys rise with both
 * coordinates, so one span reaches from the least to the greatest corner of the rectangle's part of that band. Z-order
 * leaves a rectangle and comes back. A search that finds itself outside seeks to the next key within, which Tropf and
 * Herzog call BIGMIN.
 */

#include "windows.h"

#include "utils/rangetypes.h"

static uint128 plus(uint128 one, uint128 other) { return one + Min(other, ~one); }

static uint128 minus(uint128 one, uint128 other) { return one - Min(other, one); }

static Window intersection(Window one, Window other) {
    return (Window){{Max(one.least.first, other.least.first), Max(one.least.last, other.least.last)},
                    {Min(one.most.first, other.most.first), Min(one.most.last, other.most.last)}};
}

static bool is_empty(Window window) {
    return window.least.first > window.most.first || window.least.last > window.most.last;
}

Window window_of_all(const BoxColumn *column) { return (Window){{0, 0}, {extent_top(column), extent_top(column)}}; }

static Window window_of_ranges(Window window, StrategyNumber strategy, Extent argument) {
    switch (strategy) {
    case RANGESTRAT_BEFORE: window.most.last = argument.first; break;
    case RANGESTRAT_OVERLEFT: window.most.last = argument.last; break;
    case RANGESTRAT_OVERRIGHT: window.least.first = argument.first; break;
    case RANGESTRAT_AFTER: window.least.first = argument.last; break;
    case RANGESTRAT_OVERLAPS: return (Window){{0, argument.first}, {argument.last, window.most.last}};
    case RANGESTRAT_ADJACENT:
        return (Window){{0, minus(argument.first, 1)}, {plus(argument.last, 1), window.most.last}};
    case RANGESTRAT_CONTAINS:
    case RANGESTRAT_CONTAINS_ELEM: return (Window){{0, argument.last}, {argument.first, window.most.last}};
    case RANGESTRAT_CONTAINED_BY: return (Window){{argument.first, 0}, {window.most.first, argument.last}};
    case RANGESTRAT_EQ: return (Window){argument, argument};
    }
    return window;
}

/* Networks sort by their first address, and then the larger first. */
static Window window_of_networks(Window window, StrategyNumber strategy, Extent argument) {
    switch (strategy) {
    case RTOverlapStrategyNumber: return window_of_ranges(window, RANGESTRAT_OVERLAPS, argument);
    case RTEqualStrategyNumber: return window_of_ranges(window, RANGESTRAT_EQ, argument);
    case RTSubStrategyNumber:
    case RTSubEqualStrategyNumber: return window_of_ranges(window, RANGESTRAT_CONTAINED_BY, argument);
    case RTSuperStrategyNumber:
    case RTSuperEqualStrategyNumber: return window_of_ranges(window, RANGESTRAT_CONTAINS, argument);
    case RTLessStrategyNumber:
    case RTLessEqualStrategyNumber: window.most.first = argument.first; break;
    case RTGreaterStrategyNumber:
    case RTGreaterEqualStrategyNumber: window.least.first = argument.first; break;
    }
    return window;
}

void window_add_condition(Window *window, const BoxColumn *column, StrategyNumber strategy, Extent argument) {
    Window all = window_of_all(column);
    Window own = (column->class == CLASS_NETWORK ? window_of_networks : window_of_ranges)(all, strategy, argument);
    *window = intersection(*window, own);
}

bool window_has(const Window *window, Extent extent) {
    return !is_empty(intersection(*window, (Window){extent, extent}));
}

/* The least rectangle around the part of a window that a group's level can have. */
static Window window_in_level(const Window *window, Bytes group) {
    int level = cells_level_of(group);
    uint128 longest = cells_longest_side(level),
            shortest = level > LEVEL_POINTS ? cells_longest_side(level - 1) + 1 : 0;
    Window band = {{minus(window->least.last, longest), plus(window->least.first, shortest)},
                   {minus(window->most.last, shortest), plus(window->most.first, longest)}};
    return intersection(*window, band);
}

static Span span_of(const Window *window, const BoxColumn *column, Bytes group, uint128 rounding) {
    Window part = window_in_level(window, group);
    if (is_empty(part)) return (Span){group, group};
    Extent most = {part.most.first | rounding, part.most.last | rounding};
    return (Span){bytes_join(group, extent_corner(column, part.least)),
                  span_under(bytes_join(group, extent_corner(column, most))).end};
}

Span window_span(const Window *window, const BoxColumn *column, Bytes group) {
    return cells_level_of(group) >= LEVEL_OUTSIDE ? span_under(group) : span_of(window, column, group, 0);
}

Span window_span_rounded(const Window *window, const BoxColumn *column, Bytes group) {
    return span_of(window, column, group, cells_longest_side(cells_level_of(group)));
}

/* The cells that follow a point in Z-order agree with it down to some bit, and have 1 where it has 0. This tries them from
 * the nearest on.
 */
Bytes window_seek(const Window *window, const BoxColumn *column, Bytes group, Extent from) {
    Window part = window_in_level(window, group);
    if (column->class == CLASS_RANGE_BY_START || window_has(&part, from))
        return bytes_join(group, extent_corner(column, from));
    Window cell = {from, from};
    for (int step = 0; step < 2 * column->bits; step++) {
        uint128 bit = (uint128)1 << step / 2;
        Extent axis = step % 2 ? (Extent){bit, 0} : (Extent){0, bit};
        Window upper = {{cell.least.first | axis.first, cell.least.last | axis.last},
                        {cell.most.first | axis.first, cell.most.last | axis.last}};
        bool follows = !((from.first & axis.first) | (from.last & axis.last));
        Window found = intersection(upper, part);
        if (follows && !is_empty(found)) return bytes_join(group, extent_corner(column, found.least));
        cell = (Window){{cell.least.first & ~axis.first, cell.least.last & ~axis.last}, upper.most};
    }
    return span_under(group).end;
}
