/* Encodes vectors as RaBitQ does (Gao and Long, 2024). This is a stored format, in the byte order of the machine:
 *
 *   f32 offset | f32 factor | a bit for the sign of each coordinate of Rr
 *
 * Here r = x - c is the vector's difference from its centre, and R is a fixed rotation. With the signs s, and the factor
 * f = |r|² / <s, Rr>, the product <r, q - c> is about f <s, Rq - Rc>. The offset has all that doesn't depend on the
 * query q, so one table of Rq serves all lists.
 *
 * The error falls with the root of the number of bits, so short vectors are padded before the rotation.
 *
 * That error is about normal. Its standard deviation is f √(1 - a²) times the length of the part of q - c that is
 * perpendicular to r, where a is the cosine between s and Rr. After a rotation, a² is near 2/π for every vector, so the
 * code need not store it.
 */

#include "vector_codes.h"

#include <math.h>

#include "common/hashfn.h"
#include "port/pg_bitutils.h"

enum { SIGNS_MIN = 256, ROTATION_ROUNDS = 3 };

/* The paper's ε₀: so many standard deviations lie between an estimate and its lower bound. */
static const double DEVIATIONS = 1.9;

/* An estimate is a difference of floats as large as the centre's score, and so is uncertain by this share of it. */
static const double ROUNDING_SHARE = 1e-5;

typedef struct {
    float offset;
    float factor;
} CodeHead;

static int count_signs(const VectorClass *class) { return pg_nextpower2_32(Max(class->width, SIGNS_MIN)); }

int code_bytes(const VectorClass *class) { return sizeof(CodeHead) + count_signs(class) / BITS_PER_BYTE; }

static void hadamard_transform(float *vector, int count) {
    for (int half = 1; half < count; half *= 2) {
        for (float *low = vector; low < vector + count; low += 2 * half) {
            float *high = low + half;
            for (int i = 0; i < half; i++) {
                float difference = low[i] - high[i];
                low[i] += high[i];
                high[i] = difference;
            }
        }
    }
}

/* Pseudo-random signs and Hadamard transforms stand in for a random orthogonal matrix. */
static float *rotate(const VectorClass *class, const float *vector) {
    int count = count_signs(class);
    float *rotated = memcpy(palloc0_array(float, count), vector, class->width * sizeof(float));
    const float scales[] = {1 / sqrtf(count), -1 / sqrtf(count)};
    for (int round = 0; round < ROTATION_ROUNDS; round++) {
        for (int i = 0; i < count; i++) rotated[i] *= scales[murmurhash32(i) >> round & 1];
        hadamard_transform(rotated, count);
    }
    return rotated;
}

Bytes code_of_vector(const VectorClass *class, const float *vector, const float *centre) {
    float *residual = palloc_array(float, class->width);
    for (int i = 0; i < class->width; i++) residual[i] = vector[i] - centre[i];
    const float *rotated = rotate(class, residual), *rotated_centre = rotate(class, centre);
    CodeHead *head = palloc0(code_bytes(class));
    uint8 *signs = (uint8 *)(head + 1);
    double along_residual = 0, along_centre = 0;
    for (int i = 0, count = count_signs(class); i < count; i++) {
        int is_positive = rotated[i] > 0;
        signs[i / BITS_PER_BYTE] |= is_positive << i % BITS_PER_BYTE;
        along_residual += fabsf(rotated[i]);
        along_centre += (2 * is_positive - 1) * rotated_centre[i];
    }
    float square = vector_dot(residual, residual, class->width);
    head->factor = along_residual > 0 ? square / along_residual : 0;
    head->offset = class->metric == METRIC_INNER_PRODUCT ? -2 * vector_dot(residual, centre, class->width) : square;
    head->offset += 2 * head->factor * along_centre;
    return (Bytes){(char *)head, code_bytes(class)};
}

static inline CodeHead head_of(const char *code) {
    CodeHead head;
    memcpy(&head, code, sizeof head);
    return head;
}

float code_spread(const char *code) { return head_of(code).factor; }

CodeQuery code_query_of(const VectorClass *class, const float *query) {
    CodeQuery prepared = {class->metric, .sign_bytes = count_signs(class) / BITS_PER_BYTE};
    prepared.sums = palloc(prepared.sign_bytes * sizeof *prepared.sums);
    const float *eight = rotate(class, query);
    for (int byte = 0; byte < prepared.sign_bytes; byte++, eight += BITS_PER_BYTE) {
        float *sums = prepared.sums[byte];
        sums[0] = 0;
        for (int bit = 0; bit < BITS_PER_BYTE; bit++) sums[0] -= eight[bit];
        for (int bit = 0; bit < BITS_PER_BYTE; bit++) {
            for (int lower = 0; lower < 1 << bit; lower++) sums[lower | 1 << bit] = sums[lower] + 2 * eight[bit];
        }
    }
    return prepared;
}

/* Estimates by how much a vector's score exceeds its centre's. */
static float estimate_excess(const CodeQuery *query, const char *code) {
    const uint8 *signs = (const uint8 *)code + sizeof(CodeHead);
    float sum = 0, (*sums)[256] = query->sums;
    /* Each addition to the sum waits for the one before, so it takes four bytes at once. */
    for (const uint8 *end = signs + query->sign_bytes; signs < end; signs += 4, sums += 4)
        sum += (sums[0][signs[0]] + sums[1][signs[1]]) + (sums[2][signs[2]] + sums[3][signs[3]]);
    CodeHead head = head_of(code);
    return head.offset - 2 * head.factor * sum;
}

/* The perpendicular part of q - c is also that of q - x, so it is no longer than either. Among similar vectors far from
 * their centre, the second gives the much closer bound: the least d² for which d² + slope d reaches the estimate. Inner
 * products have no such bound, since their scores don't tell |q - x|.
 */
double code_lower_bound(const CodeQuery *query, const char *code, CentreScore centre) {
    double estimate = centre.score - ROUNDING_SHARE * fabsf(centre.score) + estimate_excess(query, code);
    double slope = 2 * DEVIATIONS * sqrt(1 - 2 / M_PI) * head_of(code).factor;
    double bound = estimate - slope * centre.distance;
    if (query->metric == METRIC_INNER_PRODUCT || estimate <= 0) return bound;
    double distance = (sqrt(slope * slope + 4 * estimate) - slope) / 2;
    return Max(bound, distance * distance);
}
