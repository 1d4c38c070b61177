/* Replaces the functions of the extension pg_stat_statements, in each of its versions. */

#include "statement_counters.h"

#include <math.h>

#include "../base/servers.h"
#include "../base/status.h"
#include "funcapi.h"
#include "local_statements.h"
#include "stats_shares.h"
#include "stored_counters.h"

#include "catalog/pg_authid_d.h"
#include "libpq/pqformat.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/numeric.h"
#include "utils/timestamp.h"

/* The values for planning, and then those for execution, have this order. In a StatsRow the mean is 0, and the
 * deviation's place has the sum of the squared times, since only sums can be added.
 */
enum { AT_COUNT, AT_TOTAL, AT_MIN, AT_MAX, AT_MEAN, AT_DEVIATION, PHASE_VALUES };
enum { AT_CALLS = PHASE_VALUES, AT_SINCE = STATEMENT_VALUES - 2, AT_EXTREMES_SINCE };
enum { AT_EVICTIONS, AT_RESET_TIME };

/* The columns before the values count backwards from them. */
enum { AT_USER = -STATEMENT_KEY_COLUMNS, AT_DATABASE, AT_TOP_LEVEL, AT_QUERY, AT_TEXT };

/* pg_stat_statements.max, for a server that hasn't loaded the library. */
enum { USUAL_STATEMENTS_MAX = 5000 };

/* That setting may be far higher than what fits a status reply or a commit. Beyond these, the least called are left out. */
enum { SENT_STATEMENTS_MAX = 100 * 1000, STORED_STATEMENTS_MAX = 10 * 1000 };

/* clang-format off */
static const char *const COLUMNS[] = {
    "userid", "dbid", "toplevel", "queryid", "query",
    "plans", "total_plan_time", "min_plan_time", "max_plan_time", "mean_plan_time", "stddev_plan_time",
    "calls", "total_exec_time", "min_exec_time", "max_exec_time", "mean_exec_time", "stddev_exec_time",
    "rows", "shared_blks_hit", "shared_blks_read", "shared_blks_dirtied", "shared_blks_written",
    "local_blks_hit", "local_blks_read", "local_blks_dirtied", "local_blks_written", "temp_blks_read", "temp_blks_written",
    "shared_blk_read_time", "shared_blk_write_time", "local_blk_read_time", "local_blk_write_time",
    "temp_blk_read_time", "temp_blk_write_time", "wal_records", "wal_fpi", "wal_bytes", "wal_buffers_full",
    "jit_functions", "jit_generation_time", "jit_inlining_count", "jit_inlining_time", "jit_optimization_count",
    "jit_optimization_time", "jit_emission_count", "jit_emission_time", "jit_deform_count", "jit_deform_time",
    "parallel_workers_to_launch", "parallel_workers_launched", "stats_since", "minmax_stats_since",
};
/* clang-format on */

StaticAssertDecl(lengthof(COLUMNS) == STATEMENT_KEY_COLUMNS + STATEMENT_VALUES,
                 "these are the columns of version 1.12");

/* A database that has moved in may have an older version of the extension, with these names. */
static const char *const FORMER_NAMES[][2] = {
    {"total_time", "total_exec_time"},
    {"min_time", "min_exec_time"},
    {"max_time", "max_exec_time"},
    {"mean_time", "mean_exec_time"},
    {"stddev_time", "stddev_exec_time"},
    {"blk_read_time", "shared_blk_read_time"},
    {"blk_write_time", "shared_blk_write_time"},
};

/* The place of a value among those for planning or execution, or PHASE_VALUES for any other. */
static int place_in_phase(int position) { return position < 2 * PHASE_VALUES ? position % PHASE_VALUES : PHASE_VALUES; }

static double number_in(Datum value, const char *column) {
    if (strcmp(column, "wal_bytes") == 0) return DatumGetFloat8(DirectFunctionCall1(numeric_float8, value));
    return strstr(column, "_time") ? DatumGetFloat8(value) : DatumGetInt64(value);
}

static void add_row(const Datum *columns, const bool *nulls, int encoding, void *rows) {
    const Datum *values = columns + STATEMENT_KEY_COLUMNS;
    StatsRow *row = palloc0_object(StatsRow);
    row->user = DatumGetObjectId(values[AT_USER]);
    row->database = DatumGetObjectId(values[AT_DATABASE]);
    row->is_top_level = DatumGetBool(values[AT_TOP_LEVEL]);
    row->query = DatumGetInt64(values[AT_QUERY]);
    if (!nulls[STATEMENT_KEY_COLUMNS + AT_TEXT]) {
        text *query = DatumGetTextPP(values[AT_TEXT]);
        row->text = (Bytes){VARDATA_ANY(query), VARSIZE_ANY_EXHDR(query)};
        row->encoding = encoding;
    }
    for (int i = 0; i < STATEMENT_VALUES; i++)
        row->values[i] = number_in(values[i], COLUMNS[STATEMENT_KEY_COLUMNS + i]);
    for (double *phase = row->values; phase <= row->values + AT_CALLS; phase += PHASE_VALUES) {
        phase[AT_DEVIATION] = phase[AT_COUNT] * (pow(phase[AT_DEVIATION], 2) + pow(phase[AT_MEAN], 2));
        phase[AT_MEAN] = 0;
    }
    *(List **)rows = lappend(*(List **)rows, row);
}

/* With pg_stat_statements.save = off, the operator wants no texts to outlast the server. */
static bool has_rows(bool is_for_store) {
    return local_statements_exist() &&
           !(is_for_store && strcmp(GetConfigOption("pg_stat_statements.save", false, false), "off") == 0);
}

static int compare_calls(const ListCell *one, const ListCell *other) {
    double left = ((StatsRow *)lfirst(one))->values[AT_CALLS], right = ((StatsRow *)lfirst(other))->values[AT_CALLS];
    return (left < right) - (left > right);
}

static List *most_called(List *rows, int count) {
    if (list_length(rows) > count) list_sort(rows, compare_calls);
    return list_truncate(rows, count);
}

static List *collect(bool has_texts, bool is_for_store) {
    List *rows = NIL;
    if (has_rows(is_for_store)) local_statements_read(has_texts, add_row, &rows);
    return most_called(rows, is_for_store ? STORED_STATEMENTS_MAX : SENT_STATEMENTS_MAX);
}

static Combination combination(int position) {
    if (place_in_phase(position) == AT_MAX) return COMBINE_GREATEST;
    return place_in_phase(position) == AT_MIN || position >= AT_SINCE ? COMBINE_LEAST : COMBINE_SUM;
}

static List *prune(List *rows) {
    const char *setting = local_statements_exist() ? GetConfigOption("pg_stat_statements.max", false, false) : NULL;
    int count = setting ? atoi(setting) : USUAL_STATEMENTS_MAX;
    return most_called(rows, Min(count, STORED_STATEMENTS_MAX));
}

static List *collect_info(bool has_texts, bool is_for_store) {
    if (!has_rows(is_for_store)) return NIL;
    int64 eviction_count;
    TimestampTz reset_at;
    local_statements_read_info(&eviction_count, &reset_at);
    StatsRow *row = palloc0_object(StatsRow);
    row->values[AT_EVICTIONS] = eviction_count;
    row->values[AT_RESET_TIME] = reset_at;
    return list_make1(row);
}

/* A server's start counts as its reset. With the latest of those, monitors would take each restart for one. */
static Combination combination_of_info(int position) { return position == AT_RESET_TIME ? COMBINE_LEAST : COMBINE_SUM; }

static int position_of(const char *name) {
    for (size_t i = 0; i < lengthof(FORMER_NAMES); i++) {
        if (strcmp(FORMER_NAMES[i][0], name) == 0) name = FORMER_NAMES[i][1];
    }
    for (int i = 0; i < (int)lengthof(COLUMNS); i++) {
        if (strcmp(COLUMNS[i], name) == 0) return i - STATEMENT_KEY_COLUMNS;
    }
    elog(ERROR, "pg_stat_statements has the unknown column \"%s\"", name);
}

static double value_at(const StatsRow *row, int position) {
    int place = place_in_phase(position);
    if (place != AT_MEAN && place != AT_DEVIATION) return row->values[position];
    const double *phase = row->values + position - place;
    double mean = phase[AT_COUNT] > 0 ? phase[AT_TOTAL] / phase[AT_COUNT] : 0;
    if (place == AT_MEAN) return mean;
    return phase[AT_COUNT] > 1 ? sqrt(Max(phase[AT_DEVIATION] / phase[AT_COUNT] - mean * mean, 0)) : 0;
}

static NullableDatum text_of(const StatsRow *row, bool is_visible) {
    if (!is_visible) return (NullableDatum){.value = CStringGetTextDatum("<insufficient privilege>")};
    if (!row->text.data) return (NullableDatum){.isnull = true};
    char *query = pnstrdup(row->text.data, row->text.length);
    return (NullableDatum){.value = CStringGetTextDatum(pg_any_to_server(query, row->text.length, row->encoding))};
}

static NullableDatum column_of(const StatsRow *row, int position, Oid type, bool is_visible, bool has_texts) {
    switch (position) {
    case AT_USER: return (NullableDatum){.value = ObjectIdGetDatum(row->user)};
    case AT_DATABASE: return (NullableDatum){.value = ObjectIdGetDatum(row->database)};
    case AT_TOP_LEVEL: return (NullableDatum){.value = BoolGetDatum(row->is_top_level)};
    case AT_QUERY: return (NullableDatum){Int64GetDatum(row->query), !is_visible};
    case AT_TEXT: return has_texts ? text_of(row, is_visible) : (NullableDatum){.isnull = true};
    }
    double value = value_at(row, position);
    if (type == NUMERICOID) return (NullableDatum){.value = NumericGetDatum(int64_to_numeric(value))};
    return (NullableDatum){.value = type == FLOAT8OID ? Float8GetDatum(value) : Int64GetDatum(value)};
}

static Datum list_statements(PG_FUNCTION_ARGS) {
    bool has_texts = PG_NARGS() == 0 || PG_GETARG_BOOL(0);
    bool sees_all = has_privs_of_role(GetUserId(), ROLE_PG_READ_ALL_STATS);
    InitMaterializedSRF(fcinfo, 0);
    ReturnSetInfo *result = (ReturnSetInfo *)fcinfo->resultinfo;
    int count = result->setDesc->natts, *positions = palloc_array(int, count);
    for (int i = 0; i < count; i++) positions[i] = position_of(NameStr(TupleDescAttr(result->setDesc, i)->attname));
    Datum *values = palloc_array(Datum, count);
    bool *nulls = palloc_array(bool, count);
    foreach_ptr(StatsRow, row, stats_shares_sum(SHARE_STATEMENTS, has_texts)) {
        for (int i = 0; i < count; i++) {
            Oid type = TupleDescAttr(result->setDesc, i)->atttypid;
            NullableDatum column = column_of(row, positions[i], type, sees_all || row->user == GetUserId(), has_texts);
            values[i] = column.value;
            nulls[i] = column.isnull;
        }
        tuplestore_putvalues(result->setResult, result->setDesc, values, nulls);
    }
    return 0;
}

static Datum show_info(PG_FUNCTION_ARGS) {
    TupleDesc columns;
    get_call_result_type(fcinfo, NULL, &columns);
    List *rows = stats_shares_sum(SHARE_STATEMENTS_INFO, false);
    const StatsRow *sum = rows ? linitial(rows) : &(StatsRow){0};
    Datum values[] = {Int64GetDatum(sum->values[AT_EVICTIONS]), TimestampTzGetDatum(sum->values[AT_RESET_TIME])};
    return HeapTupleGetDatum(heap_form_tuple(columns, values, (bool[]){false, rows == NIL}));
}

/* The reply has the time of the reset, unless this server lacks the library. */
static void serve_reset(StringInfo request, StringInfo reply) {
    StatementsReset reset;
    pq_copymsgbytes(request, &reset, sizeof reset);
    if (local_statements_exist()) pq_sendint64(reply, local_statements_reset(reset));
}

typedef struct {
    StatementsReset of;
    TimestampTz time;
} TimedReset;

static bool outlasts_reset(StatsRow *row, const void *argument) {
    const TimedReset *reset = argument;
    bool is_meant = (!reset->of.user || reset->of.user == row->user) &&
                    (!reset->of.database || reset->of.database == row->database) &&
                    (!reset->of.query || reset->of.query == row->query);
    if (!is_meant || !reset->of.is_of_extremes) return !is_meant;
    row->values[AT_MIN] = row->values[AT_MAX] = row->values[AT_CALLS + AT_MIN] = row->values[AT_CALLS + AT_MAX] = 0;
    row->values[AT_EXTREMES_SINCE] = reset->time;
    return true;
}

static bool info_outlasts_reset(StatsRow *row, const void *argument) {
    const StatementsReset *reset = argument;
    return reset->user || reset->database || reset->query || reset->is_of_extremes;
}

/* Older versions have fewer arguments, and return void. */
static Datum reset_everywhere(PG_FUNCTION_ARGS) {
    TimedReset reset = {.of.is_of_extremes = PG_NARGS() > 3 && PG_GETARG_BOOL(3)};
    if (PG_NARGS() > 2) {
        reset.of.user = PG_GETARG_OID(0);
        reset.of.database = PG_GETARG_OID(1);
        reset.of.query = PG_GETARG_INT64(2);
    }
    uint64 version = stored_counters_lock();
    StringInfoData times = status_ask(ALL_SERVERS, STATUS_RESET_STATEMENTS, &reset.of, sizeof reset.of).replies;
    for (reset.time = GetCurrentTimestamp(); times.cursor < times.len;) {
        TimestampTz time = pq_getmsgint64(&times);
        reset.time = Min(reset.time, time);
    }
    List *writes = stats_shares_edit(SHARE_STATEMENTS, outlasts_reset, &reset);
    writes = list_concat(writes, stats_shares_edit(SHARE_STATEMENTS_INFO, info_outlasts_reset, &reset.of));
    stored_counters_commit_list(version, writes);
    return PG_NARGS() > 3 ? TimestampTzGetDatum(reset.time) : 0;
}

/* Without the preloaded library, the extension's own functions say what is missing. */
PGFunction statement_counters_replacement(const char *symbol) {
    if (!local_statements_exist() || !stats_shares_are_summed()) return NULL;
    return strstr(symbol, "_reset") ? reset_everywhere : strstr(symbol, "_info") ? show_info : list_statements;
}

void statement_counters_init(void) {
    share_methods[SHARE_STATEMENTS] = (ShareMethods){collect, combination, prune};
    share_methods[SHARE_STATEMENTS_INFO] = (ShareMethods){collect_info, combination_of_info, NULL};
    status_handlers[STATUS_RESET_STATEMENTS] = serve_reset;
}
