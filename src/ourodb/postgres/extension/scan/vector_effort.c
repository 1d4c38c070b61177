/* Translates pgvector's settings. They only ever raise the effort, since its defaults suit other structures. */

#include "vector_effort.h"

#include <math.h>

#include "utils/guc.h"

/* A search for ten rows fetches 40, out of 32√n entries. A longer one needs fewer spare rows for each. */
enum { USUAL_ROWS = 40, ENTRIES_FACTOR = 32, SPARE_FACTOR = 4, SPARE_ROWS = 100, ENTRIES_PER_ROW_MIN = 8 };

/* A search expects a filter to be met within the first number of rows, or if the planner knows that the filter is
 * selective, within up to the second.
 */
enum { FILTERED_ROWS_MIN = 1000, FILTERED_ROWS_MAX = 20 * 1000 };

/* Beyond those rows the filter is rare, and each row that comes too late for the order may shorten the result. So a
 * step that would fetch one in so many rows fetches all, which makes the rest exact.
 */
enum { EXACT_PARTS = 8 };

/* Any number of similar vectors may be within their codes' error of each other. A search fetches so many of them. */
enum { DOUBTFUL_ROWS_MAX = 20 * 1000 };

/* The probes that count as USUAL_ROWS. */
enum { USUAL_PROBES = 10 };

static int search_rows;

/* A filter may never be met, and a search takes memory for each entry. The default is the size that an index is designed
 * for.
 */
void vector_effort_init(void) {
    DefineCustomIntVariable("ourodb.vector_search_rows",
                            "Sets the number of rows after which a search by vector gives up on its filter.",
                            "A large LIMIT and pgvector's settings can raise that number.", &search_rows, 1000000,
                            FILTERED_ROWS_MIN, INT_MAX, PGC_USERSET, 0, NULL, NULL, NULL);
}

static const char *setting_or(const char *name, const char *missing) {
    const char *value = GetConfigOption(name, true, false);
    return value ? value : missing;
}

static double rows_with_spares(double count) { return fmin(SPARE_FACTOR * count, 2 * count + SPARE_ROWS); }

/* pgvector would look at this share of all rows, and is exact if it probes all lists. */
static void follow_probes(Effort *effort, Relation index) {
    double probes = atoi(setting_or("ivfflat.probes", "1"));
    double share = probes / ivfflat_lists_of(index);
    effort->rows_min = share >= 1 ? INFINITY : USUAL_ROWS * fmax(1, probes / USUAL_PROBES);
    effort->entries_min = share * effort->vector_count;
}

Effort effort_of(Relation index, const Centres *centres, double limit, double share) {
    Effort effort = {.vector_count = centres->head.vector_count};
    bool is_ivfflat = centres->class.is_ivfflat;
    if (is_ivfflat) follow_probes(&effort, index);
    else effort.rows_min = fmax(USUAL_ROWS, atoi(setting_or("hnsw.ef_search", "0")));
    double filtered = fmax(FILTERED_ROWS_MIN, fmin(SPARE_FACTOR * limit / share, FILTERED_ROWS_MAX));
    filtered = fmax(filtered, SPARE_FACTOR * effort.rows_min);
    effort.rows_min = fmax(effort.rows_min, rows_with_spares(limit));
    effort.rows_filtered = fmax(filtered, effort.rows_min);
    effort.rows_max = fmax(effort.rows_filtered, fmax(search_rows, SPARE_FACTOR * effort.entries_min));
    const char *iteration = setting_or(is_ivfflat ? "ivfflat.iterative_scan" : "hnsw.iterative_scan", "off");
    effort.is_relaxed = strcmp(iteration, "relaxed_order") == 0;
    if (strcmp(iteration, "off") == 0) return effort;
    double scanned = is_ivfflat ? INFINITY : rows_with_spares(atoi(setting_or("hnsw.max_scan_tuples", "0")));
    effort.rows_max = fmax(effort.rows_max, scanned);
    return effort;
}

double effort_rows(const Effort *effort, double count) {
    return fmin(fmax(effort->rows_min, rows_with_spares(count)), effort->rows_max);
}

double effort_next_rows(const Effort *effort, double rows) {
    double next = fmax(effort->rows_min, 2 * rows);
    bool takes_all = rows >= effort->rows_filtered && EXACT_PARTS * next >= effort->vector_count;
    return ceil(takes_all ? effort->rows_max : fmin(next, effort->rows_max));
}

double effort_doubtful_rows(const Effort *effort, double rows) {
    return fmin(rows + DOUBTFUL_ROWS_MAX, effort->rows_max);
}

double effort_entries(const Effort *effort, double rows) {
    double usual = ENTRIES_FACTOR * sqrt(effort->vector_count * rows / USUAL_ROWS);
    return fmax(usual, fmax(effort->entries_min, ENTRIES_PER_ROW_MIN * rows));
}
