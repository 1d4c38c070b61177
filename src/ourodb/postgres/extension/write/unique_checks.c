/* Checks unique keys and exclusion constraints in batches, where PostgreSQL would search the index for each row.
 *
 * Until its claim is settled, a new row may hide a stored one, whose entries then lead to the new row. So nothing may
 * read in between: a statement settles before any other runs inside it. It also settles before a function that can
 * catch errors, since the duplicate is not that function's error. Only the innermost statement thus has claims, apart
 * from queries that read no table, such as that of an index's function in SQL.
 *
 * A cascade runs one query for each parent. These queries pass the claims on from one to the next (executor_hooks.c), so
 * they may read a hiding row. That is harmless: the statement then fails with the duplicate's error in any case.
 *
 * A batch first takes all its locks, and then judges its claims in the executor's order.
 *
 * While CONCURRENTLY builds or drops an index, a key's entry may be outdated. So a claim there locks its key even if that
 * has a value, and then looks at the entry's row, as it was when PostgreSQL would have checked the claim.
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
#include "conflicts.h"
#include "new_parents.h"
#include "rechecks.h"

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
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

typedef enum { NEW_KEY, DELETED_KEY, GUARDS, GUARDED_ROW } Kind;

typedef struct Claim {
    Kind kind;
    Oid table;
    Oid index;
    bool is_invalid;   /* For NEW_KEY: the index was invalid. That can change before the claim is settled. */
    uint32 last_write; /* Then, and for GUARDED_ROW: the last write before PostgreSQL would have checked it. */
    uint64 line;       /* The line of COPY's input. */
    BufferItem *item;  /* The key; for GUARDED_ROW, that of the row. */
    Write *row;        /* The new row, if any. */
    Write *entry;      /* The key's write, in an index that drifts or is invalid; else NULL. */
    union {
        BufferItem *owner; /* For DELETED_KEY with an `entry`: the row that has gone. */
        Guard *guards;     /* One, or for GUARDS two. The second may have no key. */
    };
} Claim;

typedef struct ClaimList {
    Claim *claims;
    int room;
    int row_count; /* How many claims are like the first. */
    MemoryContext guard_memory;
} ClaimList;

static Claim put_off[BATCH_KEYS_MAX];
static int put_off_count;

static needs_fmgr_hook_type next_needs_hook;
static fmgr_hook_type next_call;

static void name_line(void *claim) {
    errcontext("COPY %s, line " UINT64_FORMAT, ((CopyStmt *)current_statement->utility)->relation->relname,
               ((Claim *)claim)->line);
}

/* Makes an error look as if the claim's row had raised it. It may arise inside a function that runs as another user. */
static void return_to_row(Claim *claim) {
    static ErrorContextCallback context;
    Statement *statement = current_statement;
    if (!statement->defers_claims && !statement->lends_claims) return;
    SetUserIdAndSecContext(statement->user, statement->security_context);
    context = (ErrorContextCallback){statement->error_context, name_line, claim};
    error_context_stack = claim->line > 0 ? &context : statement->error_context;
}

pg_noreturn static void report_claim(Claim *claim) {
    return_to_row(claim);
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

/* Brings back an entry that a delete has taken for its row's. A later row of the batch may have claimed the key. */
static void restore_if_foreign(const Claim *claim, Bytes stored) {
    if (stored.length == 0 || bytes_equal(stored, bytes_from(claim->owner->key, SPACE_BYTES))) return;
    Bytes key = claim->item->key;
    if (claim->item->write == claim->entry) {
        buffer_put(key, stored, claim->entry->seen_from);
        return;
    }
    char *copy = buffer_allocate(buffer_space(key), stored.length);
    claim->entry->value = (Bytes){memcpy(copy, stored.data, stored.length), stored.length};
}

/* PostgreSQL notes the role with which it will run a deferred trigger. */
static void queue_recheck(Relation table, Relation index, const Claim *claim) {
    Oid user;
    int security_context;
    GetUserIdAndSecContext(&user, &security_context);
    SetUserIdAndSecContext(current_statement->user, current_statement->security_context);
    recheck_queue(table, index, (Row){claim->item->key, claim->row->value}, claim->row->number);
    SetUserIdAndSecContext(user, security_context);
}

static void judge_probe(Claim *claim, const Probe *probe) {
    if (!probe->conflict.value.data) return;
    Relation table = table_open(claim->table, NoLock);
    Relation index = index_open(claim->index, AccessShareLock);
    if (index->rd_index->indimmediate) {
        return_to_row(claim);
        report_conflict(table, index, probe);
    }
    queue_recheck(table, index, claim);
    index_close(index, AccessShareLock);
    table_close(table, NoLock);
}

/* How a batch learns what a key had before. The first three take a request each. */
typedef enum { BY_READING, BY_CLAIMING, BY_LOCKING, FROM_BUFFER, BY_SEARCHING } Way;

static Way way_of(const Claim *claim, Oid locked_table) {
    if (claim->kind == DELETED_KEY) return claim->entry && claim->entry->older ? FROM_BUFFER : BY_LOCKING;
    if (claim->kind != NEW_KEY) return BY_SEARCHING;
    if (claim->entry && claim->entry->older) return FROM_BUFFER;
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
        if (!before.data || claim->is_invalid || is_left_over(claim, view, before)) continue;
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

/* The keys of a batch that go one way, and their claims. */
typedef struct {
    Pair *pairs;
    List *claims;
} Keys;

static Keys keys_of(Claim *claims, int count, Way way, Oid locked_table) {
    Keys keys = {.pairs = palloc_array(Pair, count)};
    for (int i = 0; i < count; i++) {
        if (way_of(&claims[i], locked_table) != way) continue;
        keys.pairs[list_length(keys.claims)] = (Pair){.key = claims[i].item->key};
        keys.claims = lappend(keys.claims, &claims[i]);
    }
    return keys;
}

/* Locks the deleted keys, and then all guards and new keys or none: a session that waited for one new key while it held
 * a later one could deadlock, where PostgreSQL's wouldn't. Only a single claim waits.
 */
static bool lock_batch(const Claim *claims, int count, Oid locked_table, Keys deleted, Keys new) {
    Guard *guards = palloc_array(Guard, 2 * count);
    int guard_count = 0;
    /* In the valid indexes, a key with a value mostly fails the statement, and so its lock does no harm. */
    int claim_flags = FLAG_IF_ABSENT;
    for (const Claim *claim = claims; claim < claims + count; claim++) {
        if (claim->is_invalid) claim_flags = 0;
        if (way_of(claim, locked_table) != BY_SEARCHING || claim->table == locked_table) continue;
        guards[guard_count++] = claim->guards[0];
        if (claim->kind == GUARDS) guards[guard_count++] = claim->guards[1];
    }
    int flags = count > 1 ? FLAG_NO_WAIT : 0;
    if (deleted.claims &&
        !transaction_lock_stored(deleted.pairs, list_length(deleted.claims), LockTupleExclusive, flags))
        return false;
    if (count > 1) return guards_lock_if_free(guards, guard_count, new.pairs, list_length(new.claims), claim_flags);
    guards_lock(guards, guard_count);
    return !new.claims || transaction_lock_stored(new.pairs, 1, LockTupleExclusive, claim_flags);
}

/* What a batch has found out for one claim. */
typedef struct {
    Pair before; /* A new key, with the value that it had. */
    Probe *probe;
} Finding;

/* Whether only other rows' values can decide a claim. The primary key judges a former entry of the claim's own row. */
static bool needs_probe(const Claim *claim, const Finding *finding) {
    if (!claim->is_invalid) return claim->kind == GUARDED_ROW;
    return finding->before.value.length > 0 && !bytes_equal(finding->before.value, claim->entry->value);
}

/* Searches for the conflicts of all rows in the index of the first claim, and notes each row's probe. */
static void search_index(const Claim *claims, int count, Oid locked_table, Finding *findings) {
    Relation table = table_open(claims->table, NoLock);
    Relation index = index_open(claims->index, AccessShareLock);
    int probe_count = 0;
    for (int i = 0; i < count; i++)
        probe_count += claims[i].index == claims->index && needs_probe(&claims[i], &findings[i]);
    Probe *probes = palloc_array(Probe, probe_count);
    probe_count = 0;
    for (int i = 0; i < count; i++) {
        if (claims[i].index != claims->index || !needs_probe(&claims[i], &findings[i])) continue;
        Probe *probe = findings[i].probe = &probes[probe_count];
        *probe = (Probe){.last_write = claims[i].last_write, .former = findings[i].before.value};
        if (claims[i].kind == GUARDED_ROW) probe->row_key = claims[i].item->key;
        IndexLayout *layout = layout_of_index(index);
        if (!layout_values(layout, row_slot(table, claims[i].row->value), &probe->wanted) ||
            !layout_constrains(layout, probe->wanted.nulls))
            entry_report_outdated(layout);
        probe_count++;
    }
    conflicts_find(table, index, probes, probe_count, claims->table == locked_table);
    index_close(index, AccessShareLock);
    table_close(table, NoLock);
}

static void judge_key(Claim *claim, Way way, Pair *pair) {
    /* A claim keeps no lock on a key with a value, and this one may be left over. */
    if (way == BY_CLAIMING && claim->entry && pair->value.data) transaction_lock_stored(pair, 1, LockTupleExclusive, 0);
    if (way == BY_CLAIMING && IsolationIsSerializable() && pair->value.length > 0) check_seen_absent(claim);
    judge(claim, pair->value);
}

/* Gives the new keys their former values. A deletion that brings an entry back comes before the claims of that key. */
static Finding *list_findings(const Claim *claims, int count, Oid locked_table, const Keys *keys) {
    Finding *findings = palloc0_array(Finding, count);
    int positions[BY_LOCKING + 1] = {0};
    for (int i = 0; i < count; i++) {
        Way way = way_of(&claims[i], locked_table);
        if (way <= BY_LOCKING) findings[i].before = keys[way].pairs[positions[way]++];
        if (way == FROM_BUFFER) findings[i].before = (Pair){claims[i].item->key, claims[i].entry->older->value};
        if (claims[i].kind == DELETED_KEY && claims[i].entry) restore_if_foreign(&claims[i], findings[i].before.value);
    }
    return findings;
}

/* Settles claims together. False if there are several, and another transaction holds one of their keys. */
static bool settle_batch(Claim *claims, int count, Oid locked_table, Span *empty) {
    Keys keys[BY_LOCKING + 1];
    for (int way = BY_READING; way <= BY_LOCKING; way++) keys[way] = keys_of(claims, count, way, locked_table);
    if (!lock_batch(claims, count, locked_table, keys[BY_LOCKING], keys[BY_CLAIMING])) return false;
    read_newest(keys[BY_READING].pairs, list_length(keys[BY_READING].claims), empty);
    Finding *findings = list_findings(claims, count, locked_table, keys);
    for (int i = 0; i < count; i++) {
        Claim *claim = &claims[i];
        Finding *finding = &findings[i];
        if (needs_probe(claim, finding) && !finding->probe) search_index(claim, count - i, locked_table, finding);
        if (finding->probe) judge_probe(claim, finding->probe);
        else if (claim->kind == NEW_KEY && !claim->is_invalid)
            judge_key(claim, way_of(claim, locked_table), &finding->before);
    }
    if (IsolationUsesXactSnapshot() && keys[BY_CLAIMING].claims)
        check_free_at_moment(keys[BY_CLAIMING].pairs, keys[BY_CLAIMING].claims);
    return true;
}

/* Only a single claim waits, after all before it: PostgreSQL reports an earlier row's duplicate without that wait. */
static void settle_or_halve(Claim *claims, int count, Oid locked_table, Span *empty) {
    CHECK_FOR_INTERRUPTS();
    scratch_begin();
    bool is_settled = settle_batch(claims, count, locked_table, empty);
    scratch_end();
    if (is_settled) return;
    settle_or_halve(claims, count / 2, locked_table, empty);
    settle_or_halve(claims + count / 2, count - count / 2, locked_table, empty);
}

/* A row has at most one claim of a kind in an index. So the claims that are like a batch's first count its rows. A
 * deletion can't fail, so nothing is gained by settling it early.
 */
static bool is_like(const Claim *claim, const Claim *first) {
    return claim->kind != DELETED_KEY && claim->kind == first->kind && claim->index == first->index;
}

static bool fits_batch(const Claim *claim, const Claim *first, int count, int row_count) {
    return count < BATCH_CLAIMS_MAX && (row_count < BATCH_KEYS_MAX || !is_like(claim, first));
}

static void settle(Claim *claims, int count, Oid locked_table) {
    Span empty = {0};
    while (count > 0) {
        int length = 0;
        for (int rows = 0; length < count && fits_batch(&claims[length], claims, length, rows); length++)
            rows += is_like(&claims[length], claims);
        settle_or_halve(claims, length, locked_table, &empty);
        claims += length;
        count -= length;
    }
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
    settle(statement->claims->claims, count, InvalidOid);
    if (statement->claims->guard_memory) MemoryContextReset(statement->claims->guard_memory);
    return true;
}

void claims_settle_all(void) {
    Statement *inner = current_statement;
    claims_settle();
    if (!inner->leaves_claims) return;
    current_statement = inner->outer;
    PG_TRY();
    {
        claims_settle_all();
    }
    PG_FINALLY();
    {
        current_statement = inner;
    }
    PG_END_TRY();
}

/* The row's holder may be deleting it, and locks the guard only when it settles its claims. */
static void give_back_spare_guard(void) {
    Pair guard = {.key = current_statement->spare_guard};
    if (guard.key.data) transaction_give_back(&guard, 1);
}

bool lock_after_claims(Locker lock, Pair *pair, LockTupleMode mode, int flags) {
    bool must_not_wait = current_statement->claim_count > 0 || current_statement->spare_guard.data;
    if (must_not_wait && lock(pair, 1, mode, flags | FLAG_NO_WAIT)) return true;
    give_back_spare_guard();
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
    if (statement->claim_count == 0) return;
    Claim *claims = statement->claims->claims;
    Claim *own = palloc_array(Claim, statement->claim_count);
    int own_count = 0;
    int others = 0;
    for (int i = 0; i < statement->claim_count; i++) {
        if (claims[i].table == RelationGetRelid(table)) own[own_count++] = claims[i];
        else claims[others++] = claims[i];
    }
    statement->claim_count = 0;
    settle(own, own_count, RelationGetRelid(table));
    statement->claim_count = others;
    pfree(own);
    if (others == 0 && statement->claims->guard_memory) MemoryContextReset(statement->claims->guard_memory);
}

void claims_settle_put_off(void) {
    if (put_off_count == 0) return;
    claims_settle();
    settle(put_off, put_off_count, InvalidOid);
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

static ClaimList *list_of(Statement *statement) {
    /* A list that passes from one query to the next must outlast each. */
    MemoryContext memory = statement->borrows_claims ? statement->outer->memory : statement->memory;
    if (!statement->claims) statement->claims = MemoryContextAllocZero(memory, sizeof(ClaimList));
    return statement->claims;
}

static Guard *keep_guards(ClaimList *list, const Guard *guards, int count) {
    if (!list->guard_memory)
        list->guard_memory =
            AllocSetContextCreate(GetMemoryChunkContext(list), "OuroDB guards", ALLOCSET_START_SMALL_SIZES);
    Guard *kept = memcpy(MemoryContextAlloc(list->guard_memory, count * sizeof(Guard)), guards, count * sizeof(Guard));
    for (int i = 0; i < count; i++) kept[i].key = bytes_copy(list->guard_memory, kept[i].key);
    return kept;
}

static bool has_room(const Statement *statement, const Claim *claim) {
    if (statement->claim_count == 0) return true;
    if (statement->utility) return statement->claim_count < (int)COPY_CLAIMS_MAX;
    return fits_batch(claim, statement->claims->claims, statement->claim_count, statement->claims->row_count);
}

static void add(Claim claim) {
    Statement *statement = current_statement;
    if (!statement->defers_claims) {
        settle(&claim, 1, InvalidOid);
        return;
    }
    if (!has_room(statement, &claim)) claims_settle();
    ClaimList *list = list_of(statement);
    if (statement->claim_count == list->room) {
        list->room = Max(8, 2 * list->room);
        Size size = list->room * sizeof(Claim);
        list->claims =
            list->claims ? repalloc(list->claims, size) : MemoryContextAlloc(GetMemoryChunkContext(list), size);
    }
    if (claim.kind == GUARDS || claim.kind == GUARDED_ROW)
        claim.guards = keep_guards(list, claim.guards, claim.kind == GUARDS ? 2 : 1);
    if (statement->claim_count == 0) list->row_count = 0;
    list->claims[statement->claim_count++] = claim;
    list->row_count += is_like(&claim, list->claims);
}

void claim_written(Relation table, IndexLayout *layout, BufferItem *item, Write *row) {
    Assert(layout->is_strict);
    Assert(item->write && row->value.length > 0);
    Write *older = layout->holds_rows ? row->older : item->write->older;
    if (!older && !space_may_store(buffer_space(item->key), item->key)) return;
    Claim claim = {NEW_KEY, RelationGetRelid(table), layout->index, .line = copying_line(), .item = item, .row = row};
    if (layout->may_drift || layout->is_invalid) claim.entry = item->write;
    if (layout->is_invalid) {
        claim.is_invalid = true;
        /* COPY writes many rows before their entries. */
        claim.last_write = claim.line > 0 ? row->number : buffer_last_write();
        add(claim);
        return;
    }
    /* An earlier row's duplicate comes first. */
    if (older && older->value.length > 0) claims_settle();
    /* A pending deletion may yet bring another row's entry back. */
    bool awaits_deletion = older && layout->may_drift && !item->grant && current_statement->claim_count > 0;
    if (older && !awaits_deletion) judge(&claim, older->value);
    else if (!older && !item->grant && may_put_off(table, layout, item->key)) put_off[put_off_count++] = claim;
    else add(claim);
}

void claim_deleted(BufferItem *item) {
    Assert(item->write && item->write->value.length == 0);
    if (!item->write->older && !space_is_private(buffer_space(item->key))) add((Claim){DELETED_KEY, .item = item});
}

/* Writers assume that a key with a grant has no pending deletion. If the second deletion waited for a later batch than
 * the first, it would be pending under the first one's grant. So it joins only a batch that has room.
 */
bool claim_may_delete_again(const BufferItem *item) {
    const Statement *statement = current_statement;
    if (!item->write || item->write->value.length > 0 || item->grant) return false;
    return statement->defers_claims && statement->claim_count > 0 && has_room(statement, &(Claim){.kind = DELETED_KEY});
}

void claim_deleted_if_own(BufferItem *item, BufferItem *owner) {
    Assert(item->write && item->write->value.length == 0 && owner);
    add((Claim){DELETED_KEY, .item = item, .entry = item->write, .owner = owner});
}

void claim_guards(Relation table, const IndexLayout *layout, Guard old, Guard new) {
    Guard both[] = {old, new};
    if (old.key.data || new.key.data)
        add((Claim){.kind = GUARDS, .table = RelationGetRelid(table), .index = layout->index, .guards = both});
}

void claim_check(Relation table, const IndexLayout *layout, Guard guard, BufferItem *item, Write *row) {
    Assert(current_statement->defers_claims);
    add((Claim){GUARDED_ROW, RelationGetRelid(table), layout->index, .last_write = buffer_last_write(),
                .line = copying_line(), .item = item, .row = row, .guards = &guard});
}

bool claim_is_of_valid_index(const BufferItem *item) {
    for (int i = 0; i < current_statement->claim_count; i++) {
        const Claim *claim = &current_statement->claims->claims[i];
        if (claim->kind == NEW_KEY && claim->item == item && !claim->is_invalid) return true;
    }
    return false;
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
    if (event == FHET_START) claims_settle_all();
    if (next_call) next_call(event, function, state);
}

void claims_init(void) {
    next_needs_hook = needs_fmgr_hook;
    next_call = fmgr_hook;
    needs_fmgr_hook = needs_hook;
    fmgr_hook = on_call;
    rechecks_init(claims_settle);
}
