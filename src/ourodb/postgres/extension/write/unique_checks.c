/* Checks unique keys in batches, where PostgreSQL would search the index for each row.
 *
 * Until its claim is settled, a new row may hide a stored one, whose entries then lead to the new row. So nothing may
 * read in between: a statement settles before any other runs inside it. It also settles before a function that can
 * catch errors, since the duplicate is not that function's error. Only the innermost statement thus has claims.
 *
 * COPY settles late while it may still load an empty table, for which it needs no locks on rows (copying.c).
 *
 * The claims under a new parent (new_parents.h) are *put off*, and share one request before the commit.
 */

#include "unique_checks.h"

#include "../base/errors.h"
#include "../format/keys.h"
#include "../scan/entry_checks.h"
#include "../transaction/read_sets.h"
#include "../transaction/rewrites.h"
#include "../transaction/statement.h"
#include "../transaction/transaction.h"
#include "new_parents.h"

#include "access/genam.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/pg_language.h"
#include "catalog/pg_proc.h"
#include "miscadmin.h"
#include "storage/lwlock.h"
#include "utils/builtins.h"
#include "utils/formatting.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

typedef struct Claim {
    BufferItem *item;
    Write *row; /* NULL for a deletion. */
    Oid table;
    Oid index;
    uint64 line;  /* The line of COPY's input. */
    Write *entry; /* In an index that drifts; else NULL. */
} Claim;

static Claim put_off[BATCH_KEYS_MAX];
static int put_off_count;

static needs_fmgr_hook_type next_needs_hook;
static fmgr_hook_type next_call;

void report_duplicate(Relation table, Oid index, const Datum *values, const bool *nulls, bool is_building) {
    Relation opened = index_open(index, AccessShareLock);
    char *name = RelationGetRelationName(opened);
    char *key = BuildIndexValueDescription(opened, values, nulls);
    /* Applications read these messages, so they are PostgreSQL's. */
    if (is_building)
        ereport(ERROR, errcode(ERRCODE_UNIQUE_VIOLATION), errmsg("could not create unique index \"%s\"", name),
                key ? errdetail("Key %s is duplicated.", key) : errdetail("Duplicate keys exist."),
                errtableconstraint(table, name));
    ereport(ERROR, errcode(ERRCODE_UNIQUE_VIOLATION),
            errmsg("duplicate key value violates unique constraint \"%s\"", name),
            key ? errdetail("Key %s already exists.", key) : 0, errtableconstraint(table, name));
}

static void name_line(void *claim) {
    errcontext("COPY %s, line " UINT64_FORMAT, ((CopyStmt *)current_statement->utility)->relation->relname,
               ((Claim *)claim)->line);
}

pg_noreturn static void report_claim(Claim *claim) {
    static ErrorContextCallback context;
    Statement *statement = current_statement;
    if (statement->defers_claims) {
        /* The error may arise inside a function that runs as another user. */
        SetUserIdAndSecContext(statement->user, statement->security_context);
        context = (ErrorContextCallback){statement->error_context, name_line, claim};
        error_context_stack = claim->line > 0 ? &context : statement->error_context;
    }
    Relation table = table_open(claim->table, NoLock);
    IndexValues values;
    layout_values(layout_of_index(index_open(claim->index, AccessShareLock)), row_slot(table, claim->row->value),
                  &values);
    report_duplicate(table, claim->index, values.values, values.nulls, false);
}

/* Whether the key's earlier value is an entry that no other row needs. The primary key judges one of the own row. */
static bool is_left_over(Claim *claim, ReadView view, Bytes before) {
    if (!claim->entry || before.length == 0) return false;
    if (bytes_equal(before, claim->entry->value)) return true;
    Relation table = table_open(claim->table, NoLock);
    Relation index = index_open(claim->index, AccessShareLock);
    bool is_free = entry_is_left_over(table, layout_of_index(index), view, (Pair){claim->item->key, before});
    index_close(index, NoLock);
    table_close(table, NoLock);
    return is_free;
}

static void judge(Claim *claim, Bytes before) {
    Assert(claim->row);
    if (claim->entry && is_left_over(claim, view_of(SnapshotSelf), before)) return;
    if (before.length > 0) report_claim(claim);
    if (!before.data) return;
    /* Only the key of a row can have VALUE_MOVED. A row that is gone again leaves it there. */
    if (!claim->item->write->value.data) buffer_put(claim->item->key, VALUE_MOVED, claim->item->write->seen_from);
    for (Write *write = claim->item->write; write != claim->row->older; write = write->older) {
        if (write->value.length > 0) row_mark_after_move(write->value);
    }
}

typedef enum { BY_READING, BY_CLAIMING, BY_LOCKING } Way;

static Way way_of(const Claim *claim, Oid locked_table) {
    if (!claim->row) return BY_LOCKING;
    return claim->table == locked_table || space_is_private(buffer_space(claim->item->key)) ? BY_READING : BY_CLAIMING;
}

/* At REPEATABLE READ a key that is free now may have had a row at the moment. One key can't show both rows. */
static void check_free_at_moment(Pair *pairs, List *claims) {
    Assert(IsolationUsesXactSnapshot());
    ReadView view = {view_of(GetTransactionSnapshot()).moment, InvalidCommandId};
    for (int at = 0; at < list_length(claims);)
        at += rewrites_get_some(view.moment, pairs + at, list_length(claims) - at);
    foreach_ptr(Claim, claim, claims) {
        Bytes before = pairs[foreach_current_index(claim)].value;
        if (!before.data || is_left_over(claim, view, before)) continue;
        ereport(ERROR, errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
                errmsg("could not serialize access due to concurrent delete"));
    }
}

/* Applications that look before they insert expect to run the transaction again, as on PostgreSQL. */
static void check_seen_absent(const Claim *claim) {
    Pair pair = {.key = claim->item->key};
    Relation table = table_open(claim->table, NoLock);
    Bytes space = relation_space(table);
    bool has_looked = read_set_has(pair.key) || read_set_has(key_after_long_values(space)) ||
                      (layout_of_table(table)->is_spread && read_set_has(key_of_bucket(space, 0)));
    table_close(table, NoLock);
    if (has_looked) rewrites_get_some(view_of(GetTransactionSnapshot()).moment, &pair, 1);
    if (has_looked && !pair.value.data)
        ereport(ERROR, errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
                errmsg("could not serialize access due to read/write dependencies among transactions"),
                errhint("The transaction might succeed if retried."));
}

/* Returns an empty span from a key, at most up to the next stored one. It outlasts the scratch memory. */
static Span empty_span_from(Bytes key) {
    Span rest = {key, span_under((Bytes){key.data, SPACE_BYTES}).end};
    Pair *found;
    bool has_row = gateway_scan(CONNECTION_MAIN, view_newest().moment, &rest, false, 1, &found) > 0;
    return span_copy(current_statement->memory, (Span){key, has_row ? found->key : rest.first});
}

/* The last of the `keys` is their `end`. */
static bool spans_keys(Span span, Span keys) {
    return span.first.data && bytes_compare(span.first, keys.first) <= 0 && bytes_compare(keys.end, span.end) < 0;
}

/* A load's keys mostly lie where the store has none, which one short scan shows. `empty` keeps that for later batches.
 */
static void read_newest(Pair *pairs, int count, Span *empty) {
    Span span = {0};
    for (int i = 0; i < count; i++) {
        if (i == 0 || bytes_compare(pairs[i].key, span.first) < 0) span.first = pairs[i].key;
        if (i == 0 || bytes_compare(pairs[i].key, span.end) > 0) span.end = pairs[i].key;
        pairs[i].value = NO_BYTES;
    }
    if (count >= BATCH_KEYS_MAX / 3 && memcmp(span.first.data, span.end.data, SPACE_BYTES) == 0) {
        if (!spans_keys(*empty, span)) *empty = empty_span_from(span.first);
        if (spans_keys(*empty, span)) return;
    }
    gateway_get(CONNECTION_MAIN, view_newest().moment, pairs, count);
}

/* Settles claims in one request. False if another transaction holds one of several keys. */
static bool settle_batch(Claim *claims, int count, Way way, Oid locked_table, Span *empty) {
    Assert(count <= BATCH_KEYS_MAX);
    Pair *pairs = palloc_array(Pair, count);
    List *asked = NIL;
    for (int i = 0; i < count; i++) {
        if (way_of(&claims[i], locked_table) != way) continue;
        pairs[list_length(asked)].key = claims[i].item->key;
        asked = lappend(asked, &claims[i]);
    }
    int flags = (way == BY_CLAIMING ? FLAG_IF_ABSENT : 0) | (count > 1 ? FLAG_NO_WAIT : 0);
    if (way == BY_READING) read_newest(pairs, list_length(asked), empty);
    else if (!transaction_lock_stored(pairs, list_length(asked), LockTupleExclusive, flags)) return false;
    foreach_ptr(Claim, claim, asked) {
        Pair *pair = &pairs[foreach_current_index(claim)];
        /* A claim keeps no lock on a key with a value, and this one may be left over. */
        if (way == BY_CLAIMING && claim->entry && pair->value.data)
            transaction_lock_stored(pair, 1, LockTupleExclusive, 0);
        if (way == BY_CLAIMING && IsolationIsSerializable() && pair->value.length > 0) check_seen_absent(claim);
        if (claim->row) judge(claim, pair->value);
    }
    if (way == BY_CLAIMING && IsolationUsesXactSnapshot()) check_free_at_moment(pairs, asked);
    return true;
}

/* Only a single claim waits, after all before it: PostgreSQL reports an earlier row's duplicate without that wait. */
static void settle(Claim *claims, int count, Oid locked_table, Span *empty) {
    CHECK_FOR_INTERRUPTS();
    scratch_begin();
    bool is_settled = count <= BATCH_KEYS_MAX;
    for (int way = BY_LOCKING; way >= BY_READING && is_settled; way--)
        is_settled = settle_batch(claims, count, way, locked_table, empty);
    scratch_end();
    if (is_settled) return;
    settle(claims, count / 2, locked_table, empty);
    settle(claims + count / 2, count - count / 2, locked_table, empty);
}

bool claims_settle(void) {
    Statement *statement = current_statement;
    int count = statement->claim_count;
    if (count == 0) return false;
    if (statement->subtransaction != GetCurrentSubTransactionId())
        refuse("a query under a C function's own savepoint, while the statement writes unique keys",
               "Call the function in a statement of its own.");
    /* The report of a duplicate calls the index's functions, which settle again. */
    statement->claim_count = 0;
    settle(statement->claims, count, InvalidOid, &(Span){0});
    return true;
}

bool lock_after_claims(Locker lock, Pair *pair, LockTupleMode mode, int flags) {
    if (current_statement->claim_count > 0 && lock(pair, 1, mode, flags | FLAG_NO_WAIT)) return true;
    claims_settle();
    return lock(pair, 1, mode, flags);
}

bool error_is_about_a_row(int code) {
    switch (ERRCODE_TO_CATEGORY(code)) {
    case ERRCODE_CARDINALITY_VIOLATION:
    case ERRCODE_DATA_EXCEPTION:
    case ERRCODE_INTEGRITY_CONSTRAINT_VIOLATION:
    case ERRCODE_TRIGGERED_DATA_CHANGE_VIOLATION:
    case ERRCODE_WITH_CHECK_OPTION_VIOLATION:
    case ERRCODE_PLPGSQL_ERROR: return true;
    default: return code == ERRCODE_INSUFFICIENT_PRIVILEGE;
    }
}

void claims_rethrow(void) {
    if (current_statement->claim_count == 0 || !error_is_about_a_row(geterrcode())) PG_RE_THROW();
    MemoryContextSwitchTo(current_statement->memory);
    ErrorData *error = CopyErrorData();
    FlushErrorState();
    /* An exhausted sequence, for one, fails with its page locked. */
    LWLockReleaseAll();
    claims_settle();
    ReThrowError(error);
}

void claims_settle_alone(Relation table) {
    Statement *statement = current_statement;
    Claim *claims = statement->claims;
    int others = 0;
    for (int i = 0; i < statement->claim_count; i++) {
        if (claims[i].table == RelationGetRelid(table)) continue;
        Claim other = claims[i];
        claims[i] = claims[others];
        claims[others++] = other;
    }
    int count = statement->claim_count - others;
    statement->claim_count = 0;
    if (claims) settle(claims + others, count, RelationGetRelid(table), &(Span){0});
    statement->claim_count = others;
}

void claims_settle_put_off(void) {
    if (put_off_count == 0) return;
    claims_settle();
    settle(put_off, put_off_count, InvalidOid, &(Span){0});
    /* A savepoint's rollback would undo the locks, but not the rows. */
    if (!IsSubTransaction()) put_off_count = 0;
}

void claims_end(void) { put_off_count = 0; }

/* A rollback or a utility statement may free the claim's item. */
static bool may_put_off(Relation table, const IndexLayout *layout, Bytes key) {
    if (put_off_count == BATCH_KEYS_MAX || IsSubTransaction() || IsolationUsesXactSnapshot()) return false;
    for (const Statement *statement = current_statement; statement; statement = statement->outer) {
        if (statement->utility && statement->kind != T_ExplainStmt) return false;
    }
    return !layout->may_drift && !space_is_private(buffer_space(key)) && key_has_new_parent(table, layout, key);
}

static void add(Claim claim) {
    Statement *statement = current_statement;
    if (!statement->defers_claims) {
        settle(&claim, 1, InvalidOid, &(Span){0});
        return;
    }
    if (statement->claim_count == statement->claim_room) {
        statement->claim_room = Max(8, 2 * statement->claim_room);
        Size size = statement->claim_room * sizeof(Claim);
        statement->claims =
            statement->claims ? repalloc(statement->claims, size) : MemoryContextAlloc(statement->memory, size);
    }
    statement->claims[statement->claim_count++] = claim;
    if (statement->claim_count == (statement->utility ? (int)COPY_CLAIMS_MAX : BATCH_KEYS_MAX)) claims_settle();
}

void claim_written(Relation table, IndexLayout *layout, BufferItem *item, Write *row) {
    Assert(layout->is_strict && !layout->is_invalid);
    Assert(item->write && row->value.length > 0);
    Write *older = layout->holds_rows ? row->older : item->write->older;
    if (!older && !space_may_store(buffer_space(item->key), item->key)) return;
    Claim claim = {
        item, row, RelationGetRelid(table), layout->index, copying_line(), layout->may_drift ? item->write : NULL};
    /* An earlier row's duplicate comes first. */
    if (older && older->value.length > 0) claims_settle();
    if (older) judge(&claim, older->value);
    else if (!item->grant && may_put_off(table, layout, item->key)) put_off[put_off_count++] = claim;
    else add(claim);
}

void claim_deleted(BufferItem *item) {
    Assert(item->write && item->write->value.length == 0);
    if (!item->write->older && !space_is_private(buffer_space(item->key))) add((Claim){.item = item});
}

/* PL/pgSQL has no handler without its keyword. A procedure runs only in a CALL, which is a statement. */
static bool may_catch_errors(HeapTuple function) {
    Form_pg_proc form = (Form_pg_proc)GETSTRUCT(function);
    Oid language = form->prolang;
    if (form->prokind == PROKIND_PROCEDURE) return false;
    if (language == INTERNALlanguageId || language == ClanguageId || language == SQLlanguageId) return false;
    scratch_begin();
    char *source = TextDatumGetCString(SysCacheGetAttrNotNull(PROCOID, function, Anum_pg_proc_prosrc));
    bool may_catch = strcmp(get_language_name(language, false), "plpgsql") != 0 ||
                     strstr(asc_tolower(source, strlen(source)), "exception");
    scratch_end();
    return may_catch;
}

static bool needs_hook(Oid oid) {
    HeapTuple function = SearchSysCache1(PROCOID, ObjectIdGetDatum(oid));
    bool is_needed = function && may_catch_errors(function);
    if (function) ReleaseSysCache(function);
    return is_needed || (next_needs_hook && next_needs_hook(oid));
}

static void on_call(FmgrHookEventType event, FmgrInfo *function, Datum *state) {
    if (event == FHET_START) claims_settle();
    if (next_call) next_call(event, function, state);
}

void claims_init(void) {
    next_needs_hook = needs_fmgr_hook;
    next_call = fmgr_hook;
    needs_fmgr_hook = needs_hook;
    fmgr_hook = on_call;
}
