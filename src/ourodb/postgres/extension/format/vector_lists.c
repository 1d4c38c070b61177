/* Finds the list of a vector, and makes its entry.
 *
 * One server deletes the key that another has written, so a vector's list must not depend on compiler or processor. The
 * way to the grid has only operations that IEEE 754 rounds exactly, and the distances are integers.
 */

#include "vector_lists.h"

#include <math.h>

#include "vector_codes.h"

enum { TAG_CENTRES = 1, TAG_LIST = 2 };

/* Keeps the sums of squares within a float. */
static const double COORDINATE_MAX = 1e15;

static const Centres *(*read_centres)(IndexLayout *);

void vector_lists_init(const Centres *(*read)(IndexLayout *)) { read_centres = read; }

Centres *centres_create(const VectorClass *class, CentresHead head) {
    int bytes = class->width * sizeof(float) + head.count * (sizeof(ListTally) + class->width * sizeof(int16));
    Centres *centres = palloc_object(Centres);
    *centres = (Centres){head, *class, .origin = palloc0(bytes)};
    centres->body = (Bytes){(char *)centres->origin, bytes};
    centres->tallies = (ListTally *)(centres->origin + class->width);
    centres->points = (int16 *)(centres->tallies + head.count);
    return centres;
}

Bytes centres_key(Bytes space, uint32 piece) {
    char tail[] = {TAG_CENTRES, piece >> 24, piece >> 16, piece >> 8, piece};
    return bytes_join(space, (Bytes){tail, sizeof tail});
}

bool key_is_of_centres(Bytes key) { return key.data[SPACE_BYTES] == TAG_CENTRES; }

int grid_limit(const VectorClass *class) { return sqrt(PG_INT32_MAX / class->width) / 2; }

static inline double coordinate(const Centres *centres, const float *vector, int i, double limit) {
    double steps = ((double)vector[i] - centres->origin[i]) / centres->head.step;
    return steps > limit ? limit : steps < -limit ? -limit : steps;
}

void grid_round(const Centres *centres, const float *vector, int16 *point) {
    int limit = grid_limit(&centres->class);
    for (int i = 0; i < centres->class.width; i++) point[i] = rint(coordinate(centres, vector, i, limit));
}

void grid_convert(const Centres *centres, float *vector) {
    for (int i = 0; i < centres->class.width; i++) vector[i] = coordinate(centres, vector, i, COORDINATE_MAX);
}

int centres_nearest(const Centres *centres, const int16 *point) {
    /* The rounding changes nothing, but tells gcc that the loop has no remainder. */
    Size width = TYPEALIGN_DOWN(VECTOR_LANES, centres->class.width);
    int32 nearest = 0, least = PG_INT32_MAX;
    for (int list = 0; list < centres->head.count; list++) {
        const int16 *centre = centres->points + list * width;
        int32 square = 0;
        for (Size i = 0; i < width; i++) {
            int16 difference = point[i] - centre[i];
            square += difference * difference;
        }
        if (square < least) nearest = list;
        least = Min(least, square);
    }
    return nearest;
}

void centres_get(const Centres *centres, int list, float *restrict centre) {
    Size width = TYPEALIGN_DOWN(VECTOR_LANES, centres->class.width);
    const int16 *point = centres->points + list * width;
    for (Size i = 0; i < width; i++) centre[i] = point[i];
}

Span list_span(Bytes space, int list) {
    char tail[] = {TAG_LIST, list >> 8, list};
    return span_under(bytes_join(space, (Bytes){tail, sizeof tail}));
}

int list_of_entry(Pair entry) {
    const uint8 *number = (const uint8 *)entry.key.data + SPACE_BYTES + 1;
    return number[0] << 8 | number[1];
}

void list_tally_add(ListTally *tally, const IndexLayout *layout, Pair entry) {
    tally->count++;
    tally->spread += code_spread(code_of_entry(layout, entry));
}

static Pair entry_in_list(const IndexLayout *layout, int list, Bytes row_key, Bytes code) {
    Bytes row = bytes_from(row_key, SPACE_BYTES);
    return (Pair){bytes_join(list_span(layout->space, list).first, row), bytes_join(row, code)};
}

Pair vector_entry(IndexLayout *layout, Datum value, bool is_null, Bytes row_key) {
    const VectorClass *class = &layout->vectors;
    float *vector = is_null ? NULL : vector_read(class, value);
    if (!vector) return (Pair){0};
    const Centres *centres = read_centres(layout);
    if (centres->head.count == 0)
        return entry_in_list(layout, 0, row_key, (Bytes){palloc0(layout->payload_bytes), layout->payload_bytes});
    int16 *point = palloc_array(int16, class->width);
    grid_round(centres, vector, point);
    int list = centres_nearest(centres, point);
    float *centre = palloc_array(float, class->width);
    centres_get(centres, list, centre);
    grid_convert(centres, vector);
    return entry_in_list(layout, list, row_key, code_of_vector(class, vector, centre));
}
