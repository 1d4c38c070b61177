/* Runs Lloyd's algorithm on a reservoir sample, for 2√n centres. The same rows always give the same centres. */

#include "kmeans.h"

#include <math.h>

#include "common/pg_prng.h"
#include "miscadmin.h"
#include "utils/float.h"
#include "utils/memutils.h"

enum { SAMPLES_PER_CENTRE = 64, ITERATIONS = 8, MEDIAN_SAMPLES = 255 };

/* The sample may take this much, or maintenance_work_mem if that is more. */
enum { SAMPLE_KB_MIN = 256 << 10 };

/* The grid reaches twice as far as this share of the sample, so that outliers don't make it coarse. */
static const double COVERED_SHARE = 0.98;

struct VectorSample {
    VectorClass class;
    MemoryContext memory;
    pg_prng_state random;
    uint64 offered;
    int room;
    int count;
    void **vectors; /* In random order. They are floats until round_sample makes points of them. */
};

VectorSample *kmeans_begin(const VectorClass *class) {
    MemoryContext memory = BumpContextCreate(CurrentMemoryContext, "OuroDB sample", ALLOCSET_DEFAULT_SIZES);
    VectorSample *sample = MemoryContextAlloc(memory, sizeof *sample);
    double room = 1024.0 * Max(maintenance_work_mem, SAMPLE_KB_MIN) / (class->width * sizeof(float));
    *sample = (VectorSample){*class, memory, .room = Min(room, CENTRES_MAX * SAMPLES_PER_CENTRE)};
    sample->vectors = MemoryContextAlloc(memory, sample->room * sizeof(void *));
    pg_prng_seed(&sample->random, 1);
    return sample;
}

void kmeans_add(VectorSample *sample, Datum value) {
    const float *vector = vector_read(&sample->class, value);
    if (!vector) return;
    Size bytes = sample->class.width * sizeof(float);
    uint64 place = pg_prng_uint64_range(&sample->random, 0, sample->offered++);
    if (sample->count < sample->room) {
        sample->vectors[sample->count++] = sample->vectors[place];
        sample->vectors[place] = MemoryContextAlloc(sample->memory, bytes);
    }
    if (place < (uint64)sample->count) memcpy(sample->vectors[place], vector, bytes);
}

static int compare_doubles(const void *left, const void *right) {
    return float8_cmp_internal(*(double *)left, *(double *)right);
}

static double quantile(double *numbers, int count, double share) {
    qsort(numbers, count, sizeof(double), compare_doubles);
    return numbers[(int)(count * share)];
}

static void choose_grid(const VectorSample *sample, Centres *centres) {
    float **vectors = (float **)sample->vectors;
    for (int i = 0; i < sample->class.width; i++) {
        double coordinates[MEDIAN_SAMPLES];
        for (int n = 0; n < MEDIAN_SAMPLES; n++) coordinates[n] = vectors[n][i];
        centres->origin[i] = quantile(coordinates, MEDIAN_SAMPLES, 0.5);
    }
    double *reaches = palloc0_array(double, sample->count), *squares = palloc0_array(double, sample->count);
    /* Most rows may have one placeholder, which says nothing of the others. */
    int count = 0;
    for (int n = 0; n < sample->count; n++) {
        squares[count] = 0;
        for (int i = 0; i < sample->class.width; i++) {
            reaches[count] = fmax(reaches[count], fabs((double)vectors[n][i] - centres->origin[i]));
            squares[count] += (double)vectors[n][i] * vectors[n][i];
        }
        count += reaches[count] > 0;
    }
    centres->head.step = count > 0 ? 2 * quantile(reaches, count, COVERED_SHARE) / grid_limit(&sample->class) : 1;
    centres->head.usual_length = sqrt(quantile(squares, count, 0.5));
}

static void round_sample(VectorSample *sample, const Centres *centres) {
    int16 *point = palloc_array(int16, sample->class.width);
    for (int n = 0; n < sample->count; n++) {
        grid_round(centres, sample->vectors[n], point);
        memcpy(sample->vectors[n], point, sample->class.width * sizeof(int16));
    }
}

static void seed_centre(VectorSample *sample, Centres *centres, int list) {
    const int16 *any = sample->vectors[pg_prng_uint64_range(&sample->random, 0, sample->count - 1)];
    memcpy(centres->points + list * sample->class.width, any, sample->class.width * sizeof(int16));
}

/* Moves each centre to the mean of the points nearest to it. One without any starts anew. */
static void move_centres(VectorSample *sample, Centres *centres) {
    int width = sample->class.width;
    scratch_begin();
    int32 *sums = palloc0_array(int32, centres->head.count * width),
          *counts = palloc0_array(int32, centres->head.count);
    for (int n = 0; n < sample->count; n++) {
        CHECK_FOR_INTERRUPTS();
        const int16 *point = sample->vectors[n];
        int list = centres_nearest(centres, point);
        counts[list]++;
        for (int i = 0; i < width; i++) sums[list * width + i] += point[i];
    }
    for (int list = 0; list < centres->head.count; list++) {
        if (counts[list] == 0) seed_centre(sample, centres, list);
        for (int i = list * width; i < (list + 1) * width && counts[list] > 0; i++)
            centres->points[i] = rint((double)sums[i] / counts[list]);
    }
    scratch_end();
}

static Centres *find_centres(VectorSample *sample) {
    CentresHead head = {.id = pg_prng_uint64(&pg_global_prng_state), .vector_count = sample->offered};
    head.count = Min(2 * sqrt(sample->offered), CENTRES_MAX);
    Centres *centres = centres_create(&sample->class, head);
    sample->count = Min(sample->count, head.count * SAMPLES_PER_CENTRE);
    choose_grid(sample, centres);
    round_sample(sample, centres);
    for (int list = 0; list < head.count; list++) seed_centre(sample, centres, list);
    for (int i = 0; i < ITERATIONS; i++) move_centres(sample, centres);
    return centres;
}

Centres *kmeans_finish(VectorSample *sample) {
    Centres *centres = sample->offered >= TRAINED_VECTORS_MIN ? find_centres(sample) : NULL;
    MemoryContextDelete(sample->memory);
    return centres;
}
