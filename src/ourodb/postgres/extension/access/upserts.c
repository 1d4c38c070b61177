/* Claims the free keys of an upsert's coming rows, takes their guards, and locks the rows that it will update.
 *
 * The coming rows lie in a row buffer, where the plan allows one. Otherwise look_ahead.c peeks at a simple source.
 * new_rows.c finds each row's partition, and computes its keys there.
 *
 * Each row still searches for its conflict by itself, above the transaction's writes (entries.c), so a key may come
 * twice. If another transaction holds any of the keys, the batch takes none, and a shorter one tries again. In the end
 * the rows wait in their own order. So a batch has the keys of all unique indexes and partitions: a row that waits
 * elsewhere must not hold the later ones.
 */

#include "upserts.h"

#include "../base/relations.h"
#include "../format/cells.h"
#include "../format/index_drift.h"
#include "../format/keys.h"
#include "../scan/entry_checks.h"
#include "../scan/prefetch.h"
#include "../transaction/buffer.h"
#include "../transaction/statement.h"
#include "../write/conflicts.h"
#include "../write/unique_checks.h"
#include "lock_order.h"
#include "methods.h"
#include "new_rows.h"
#include "row_buffers.h"
#include "run_ahead.h"

#include "access/table.h"
#include "access/xact.h"
#include "catalog/partition.h"
#include "executor/executor.h"
#include "nodes/nodeFuncs.h"
#include "utils/datum.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"

/* One index of one table, and the coming rows that have keys in it. */
typedef struct {
    Share share;
    int order; /* A row comes to its indexes in this order. */
    bool is_arbiter;
    LockTupleMode mode; /* In which DO UPDATE locks a row of the table. */
} UniqueIndex;

/* What the rows with equal values in one index have in common. */
typedef struct {
    Pair claimed;     /* The key of a strict index with its stored value, or the guard's key. It may have no key. */
    bool is_asked;    /* The batch's request had the key. */
    bool is_taken;    /* A stored row has these values, or one that the transaction has inserted or is about to. */
    bool is_needed;   /* Some row will get as far as this index. */
    bool is_outdated; /* In an invalid index: the key has an entry, but its row no longer gives it. */
} Value;

/* One row's search in one index. */
typedef struct {
    Bytes key; /* From key_of_search. */
    int row;
    const UniqueIndex *unique;
    Probe *probe; /* These two are for a guarded index. */
    Guard guard;
    Bytes found; /* And so is the key of the row that it finds, above the transaction's writes. */
    Value *value;
} ComingKey;

/* What the statement keeps of a batch for one search. */
typedef struct BatchKey {
    Bytes key;
    Bytes entry;  /* The stored value, if the batch holds the entry's row. */
    Probe *probe; /* In a guarded index whose guard the batch holds: what the store has. */
} BatchKey;

typedef struct {
    ModifyTableState *node;
    bool updates;
    NewRows rows;
    List *uniques;
    List *keys; /* The ComingKeys. Those of one index follow each other. */
    List *values;
    UpsertOutcome *outcomes; /* By row. NULL unless the buffer keeps them. */
} Upsert;

typedef struct {
    RowBuffer rows;
    PlanState *root;
    ModifyTableState *node;
    bool expects_one_row; /* The planner does, and the input hasn't given that row yet. */
    bool is_tested;
    bool may_fill;
    bool has_peeked_in_vain;
    bool keeps_outcomes; /* They tell the subqueries of DO UPDATE and RETURNING their coming keys. */
} UpsertBuffer;

/* A batch that meets a held key is tried again with so many times fewer rows. */
enum { BATCH_SHRINKAGE = 4 };

/* Whether the node returns each row that look_ahead shows. */
static bool drops_no_row(PlanState *node) {
    if (node->qual) return false;
    if (IsA(node, SubqueryScanState)) return drops_no_row(((SubqueryScanState *)node)->subplan);
    if (IsA(node, CteScanState)) return drops_no_row(((CteScanState *)node)->cteplanstate);
    if (!is_index_node(node))
        return IsA(node, ValuesScanState) || IsA(node, FunctionScanState) || IsA(node, SeqScanState);
    ScanState *scan = (ScanState *)node;
    return table_is_stored(scan->ss_currentRelation) &&
           ((Cursor *)(*index_node_of(scan).scan)->opaque)->search.is_exact;
}

static bool may_change_rows(Relation table) { return table->trigdesc && table->trigdesc->trig_insert_before_row; }

static bool is_upsert(PlanState *node) {
    return IsA(node, ModifyTableState) && ((ModifyTable *)node->plan)->onConflictAction != ONCONFLICT_NONE;
}

static List *upserts_of(PlanState *root) {
    List *upserts = NIL;
    foreach_ptr(PlanState, node, root->state->es_auxmodifytables) {
        if (is_upsert(node)) upserts = lappend(upserts, node);
    }
    return is_upsert(root) ? list_append_unique_ptr(upserts, root) : upserts;
}

/* Numbers that are drawn ahead are lost if the statement fails. So that is done only where a peek won't do: it can't see
 * through a filter, a join or most functions, and without a conflict target each row searches for its new number too.
 */
static bool may_fill(const UpsertBuffer *buffer) {
    PlanState *input = buffer->rows.node;
    if (lock_order_is_strict(buffer->root, &buffer->node->ps)) return false;
    if (run_ahead_is_harmless(buffer->root, input)) return true;
    bool may_peek = ((ModifyTable *)buffer->node->ps.plan)->arbiterIndexes && drops_no_row(input) &&
                    !buffer->has_peeked_in_vain && list_length(upserts_of(buffer->root)) == 1;
    return !may_peek && run_ahead_only_draws_numbers(buffer->root, input);
}

/* How many rows to buffer from the present one on. A statement of one row is spared the tests of its plan. */
static int rows_to_buffer(UpsertBuffer *buffer) {
    if (buffer->expects_one_row) {
        buffer->expects_one_row = false;
        return 1;
    }
    if (!buffer->is_tested) buffer->may_fill = may_fill(buffer);
    buffer->is_tested = true;
    if (!buffer->may_fill) return 1;
    int64 count = run_ahead_rows(buffer->root, buffer->rows.node, run_ahead_fetched_count(buffer->root));
    return Min(count, BATCH_KEYS_MAX);
}

static TupleTableSlot *next_buffered(PlanState *input) {
    UpsertBuffer *buffer = (UpsertBuffer *)row_buffer_of(input);
    if (!buffer) elog(ERROR, "an upsert has lost its buffer");
    if (row_buffer_is_empty(&buffer->rows)) {
        TupleTableSlot *first = row_buffer_pull(&buffer->rows);
        int count = first ? rows_to_buffer(buffer) : 1;
        if (count == 1) return first;
        row_buffer_fill(&buffer->rows, first, count, NULL);
        current_statement->unbatched_left = 0;
        if (buffer->keeps_outcomes) current_statement->batch_keys = NULL;
    }
    return row_buffer_take(&buffer->rows);
}

void upsert_buffer_create(PlanState *root, PlanState *node) {
    if (!is_upsert(node)) return;
    ModifyTableState *upsert = (ModifyTableState *)node;
    if (!upsert->mt_partition_tuple_routing && !table_is_stored(upsert->resultRelInfo->ri_RelationDesc)) return;
    UpsertBuffer *buffer = row_buffer_create(outerPlanState(node), sizeof(UpsertBuffer));
    buffer->root = root;
    buffer->node = upsert;
    buffer->keeps_outcomes = node->subPlan != NIL;
    buffer->expects_one_row = outerPlanState(node)->plan->plan_rows <= 1;
    row_buffer_attach(&buffer->rows, next_buffered);
}

/* Whether the upsert's present row has come from its buffer. */
static bool is_buffered(ModifyTableState *node) {
    const RowBuffer *buffer = row_buffer_of(outerPlanState(node));
    return buffer && buffer->position > 0;
}

/* The plan's only upsert into this table or its like, if its coming rows are known. It may be in WITH. A statement has
 * one batch at a time, so of several upserts only those have any that get their rows by the buffer.
 */
static ModifyTableState *find_upsert(PlanState *root, Relation table) {
    ModifyTableState *found = NULL;
    List *upserts = upserts_of(root);
    foreach_ptr(ModifyTableState, node, upserts) {
        bool is_routed = node->mt_partition_tuple_routing && table->rd_rel->relispartition;
        if (!is_routed && node->resultRelInfo->ri_RelationDesc != table) continue;
        if (found) return NULL;
        found = node;
    }
    if (!found || may_change_rows(table)) return NULL;
    return is_buffered(found) || (list_length(upserts) == 1 && drops_no_row(outerPlanState(found))) ? found : NULL;
}

static Node *input_of_column(ModifyTableState *node, AttrNumber number) {
    return (Node *)list_nth_node(TargetEntry, outerPlanState(node)->plan->targetlist, number - 1)->expr;
}

static bool is_generated(ModifyTableState *node, AttrNumber number) {
    return TupleDescAttr(RelationGetDescr(node->resultRelInfo->ri_RelationDesc), number - 1)->attgenerated;
}

static bool is_fresh(Node *value) {
    Oid function = IsA(value, FuncExpr) ? ((FuncExpr *)value)->funcid : InvalidOid;
    return IsA(value, NextValueExpr) || function == F_NEXTVAL || function_makes_uuids(function);
}

/* Whether a column of the index gets a number from a sequence, a random UUID, or a null. */
static bool gets_fresh_keys(ModifyTableState *node, Form_pg_index index) {
    Oid target = RelationGetRelid(node->resultRelInfo->ri_RelationDesc);
    for (int i = 0; i < index->indnkeyatts; i++) {
        AttrNumber number = index->indkey.values[i];
        if (number == InvalidAttrNumber) continue;
        if (index->indrelid != target) number = get_attnum(target, get_attname(index->indrelid, number, false));
        if (number == InvalidAttrNumber) return true;
        if (is_generated(node, number)) continue;
        Node *value = input_of_column(node, number);
        if (is_fresh(strip_implicit_coercions(value)) ||
            (IsA(value, Const) && ((Const *)value)->constisnull && !index->indnullsnotdistinct))
            return true;
    }
    return false;
}

/* The plan names the indexes of the statement's target. A partition's indexes descend from these. */
static bool is_among(Relation index, List *arbiters) {
    Oid oid = RelationGetRelid(index);
    foreach_oid(ancestor, index->rd_rel->relispartition ? get_partition_ancestors(oid) : NIL) {
        if (list_member_oid(arbiters, ancestor)) return true;
    }
    return list_member_oid(arbiters, oid);
}

static List *key_expressions(const IndexInfo *info, TupleDesc columns) {
    List *expressions = NIL;
    for (int i = 0, computed = 0; i < info->ii_NumIndexKeyAttrs; i++) {
        AttrNumber number = info->ii_IndexAttrNumbers[i];
        expressions = lappend(expressions, number != InvalidAttrNumber ? column_reference(columns, number)
                                                                       : list_nth(info->ii_Expressions, computed++));
    }
    return expressions;
}

/* A partition may have further unique indexes, and its own generated columns. The executor makes a ResultRelInfo only
 * with the partition's first row. This one must not stay in the query's memory, since each batch makes another.
 */
static LockTupleMode mode_of_updates(ModifyTableState *node, Relation table) {
    if (table == node->resultRelInfo->ri_RelationDesc) return ExecUpdateLockMode(node->ps.state, node->resultRelInfo);
    EState state = *node->ps.state;
    state.es_query_cxt = CurrentMemoryContext;
    ResultRelInfo *partition = makeNode(ResultRelInfo);
    InitResultRelInfo(partition, table, 0, node->resultRelInfo, 0);
    return ExecUpdateLockMode(&state, partition);
}

/* Such a function may run a query or catch errors, and so have the statement settle its claims for each row. That takes
 * no request if the batch holds all their keys.
 */
static bool has_users_functions(Relation table) {
    foreach_ptr(IndexLayout, layout, layout_of_table(table)->indexes) {
        if (layout->may_drift && index_calls_users_code(layout->info)) return true;
    }
    return false;
}

/* Returns NULL if the batch leaves an index out. The statement's claims then check its keys. */
static UniqueIndex *describe_unique(const Upsert *upsert, Relation table, Relation index, bool wants_all) {
    Form_pg_index form = index->rd_index;
    if (!form->indisready || (!form->indisunique && !form->indisexclusion)) return NULL;
    IndexLayout *layout = layout_of_index(index);
    List *arbiters = ((ModifyTable *)upsert->node->ps.plan)->arbiterIndexes;
    bool is_arbiter = !arbiters || is_among(index, arbiters);
    if (!layout->is_strict && !(is_arbiter && layout->is_guarded)) return NULL;
    if (!is_arbiter && !upsert->updates && !wants_all) return NULL;
    bool wants_fresh_keys = (is_arbiter || wants_all) && is_buffered(upsert->node);
    if (!wants_fresh_keys && gets_fresh_keys(upsert->node, form)) return NULL;
    UniqueIndex *unique = palloc_object(UniqueIndex);
    Share share = {layout, RelationGetRelid(table), layout->has_entries ? relation_space(table) : NO_BYTES, NIL};
    *unique = (UniqueIndex){share, .is_arbiter = is_arbiter};
    return unique;
}

/* The executor searches all arbiters before it inserts into any index. */
static List *describe_uniques(const Upsert *upsert, Relation table) {
    List *arbiters = NIL;
    List *others = NIL;
    bool wants_all = has_users_functions(table);
    foreach_oid(oid, RelationGetIndexList(table)) {
        Relation index = index_open(oid, RowExclusiveLock);
        UniqueIndex *unique = describe_unique(upsert, table, index, wants_all);
        index_close(index, RowExclusiveLock);
        if (unique && unique->is_arbiter) arbiters = lappend(arbiters, unique);
        else if (unique) others = lappend(others, unique);
    }
    return list_concat(arbiters, others);
}

/* Computes the values of some coming rows in the indexes of the table that they go to. */
static void add_table(Relation table, List *positions, void *context) {
    Upsert *upsert = context;
    if (!table_is_stored(table) || may_change_rows(table)) {
        new_rows_limit(&upsert->rows, linitial_int(positions));
        return;
    }
    List *uniques = describe_uniques(upsert, table);
    new_rows_limit(&upsert->rows, Max(BATCH_CLAIMS_MAX / Max(list_length(uniques), 1), LOCK_AHEAD_ROWS_MIN));
    LockTupleMode mode = upsert->updates ? mode_of_updates(upsert->node, table) : LockTupleExclusive;
    foreach_ptr(UniqueIndex, unique, uniques) {
        const IndexInfo *info = unique->share.layout->info;
        unique->order = foreach_current_index(unique);
        unique->mode = mode;
        unique->share.sought = new_rows_compute(&upsert->rows, table, positions, info->ii_Predicate,
                                                key_expressions(info, RelationGetDescr(table)));
    }
    upsert->uniques = list_concat(upsert->uniques, uniques);
}

/* Names a search within its batch. In a guarded index, other values may have the same name. */
static Bytes key_of_search(IndexLayout *layout, const IndexValues *values) {
    if (!layout->boxes) return key_of_values(layout, values->values, values->nulls);
    Pair entry = cells_entry(layout, values->values, values->nulls, layout->space);
    return bytes_join(entry.key, entry.value);
}

/* Adds the searches in one index, for the rows that its constraint applies to. False if a key is too long. */
static bool add_keys(Upsert *upsert, UniqueIndex *unique) {
    Share *share = &unique->share;
    IndexLayout *layout = share->layout;
    foreach_ptr(Sought, sought, share->sought) {
        if (sought->row >= upsert->rows.count || (sought->nulls && !layout->info->ii_NullsNotDistinct))
            share->sought = foreach_delete_current(share->sought, sought);
    }
    Oid types[INDEX_MAX_KEYS];
    for (int i = 0; i < layout->column_count; i++) types[i] = layout->columns[i].type;
    Division division = {.width = layout->column_count, .types = types};
    Probe *probe = layout->is_guarded ? palloc_array(Probe, list_length(share->sought)) : NULL;
    foreach_ptr(Sought, sought, share->sought) {
        ComingKey *coming = palloc_object(ComingKey);
        *coming = (ComingKey){.row = sought->row, .unique = unique};
        coming->key = layout->boxes ? NO_BYTES : division_key(&division, share, sought);
        if (!layout->boxes && !coming->key.data) return false;
        upsert->keys = lappend(upsert->keys, coming);
        if (!probe) continue;
        *probe = (Probe){.last_write = LAST_WRITE};
        for (int i = 0; i < division.width; i++) {
            probe->wanted.values[i] = sought->values[i];
            probe->wanted.nulls[i] = bms_is_member(i, sought->nulls);
        }
        coming->key = key_of_search(layout, &probe->wanted);
        coming->guard = guard_for(layout, probe->wanted.values, probe->wanted.nulls);
        coming->probe = probe++;
    }
    return true;
}

static int compare_by_keys(const ListCell *left, const ListCell *right) {
    return bytes_compare(((ComingKey *)lfirst(left))->key, ((ComingKey *)lfirst(right))->key);
}

static int compare_by_rows(const ListCell *left, const ListCell *right) {
    const ComingKey *one = lfirst(left);
    const ComingKey *other = lfirst(right);
    return one->row != other->row ? one->row - other->row : one->unique->order - other->unique->order;
}

static List *sorted(List *keys, list_sort_comparator compare) {
    keys = list_copy(keys);
    list_sort(keys, compare);
    return keys;
}

/* Gives the searches for equal keys one Value. */
static void list_values(Upsert *upsert) {
    const ComingKey *last = NULL;
    foreach_ptr(ComingKey, coming, sorted(upsert->keys, compare_by_keys)) {
        if (last && bytes_equal(last->key, coming->key)) {
            coming->value = last->value;
            continue;
        }
        coming->value = palloc0_object(Value);
        /* A guard of cells, or one that unequal keys share, can't be given back for one row. */
        if (!coming->unique->share.layout->boxes) coming->value->claimed.key = coming->key;
        upsert->values = lappend(upsert->values, coming->value);
        last = coming;
    }
}

/* `searched` is the index in which the present row is searching. */
static bool list_keys(Upsert *upsert, Relation table, const IndexLayout *searched) {
    new_rows_look(&upsert->rows, table, key_expressions(searched->info, RelationGetDescr(table)));
    if (upsert->rows.count >= LOCK_AHEAD_ROWS_MIN) new_rows_route(&upsert->rows, add_table, upsert);
    if (upsert->rows.count < LOCK_AHEAD_ROWS_MIN) return false;
    foreach_ptr(UniqueIndex, unique, upsert->uniques) {
        if (!add_keys(upsert, unique)) return false;
    }
    list_values(upsert);
    return upsert->keys != NIL;
}

/* Claims the keys that the transaction hasn't written, and locks the guards of cells. Any other guard is such a key.
 * `locked` gets the keys that were free.
 */
static bool claim_keys(const Upsert *upsert, Rows *locked) {
    List *asked = NIL;
    Rows keys = {0};
    foreach_ptr(Value, value, upsert->values) {
        Bytes key = value->claimed.key;
        Write *own = item_write_seen(buffer_find(key), InvalidCommandId);
        value->is_taken = own && own->value.length > 0;
        if (!key.data || own || space_is_private(buffer_space(key))) continue;
        rows_add(&keys, value->claimed);
        value->is_asked = true;
        asked = lappend(asked, value);
    }
    Guard *guards = palloc_array(Guard, list_length(upsert->keys));
    int guard_count = 0;
    foreach_ptr(ComingKey, coming, upsert->keys) {
        if (coming->unique->share.layout->boxes) guards[guard_count++] = coming->guard;
    }
    if (!guards_lock_if_free(guards, guard_count, keys.rows, keys.count, FLAG_IF_ABSENT)) return false;
    foreach_ptr(Value, value, asked) {
        value->claimed = keys.rows[foreach_current_index(value)];
        value->is_taken = value->claimed.value.length > 0;
        if (!value->is_taken) rows_add(locked, value->claimed);
    }
    return true;
}

/* Searches one guarded index. Its probes keep only what the store has, since the buffer will change. */
static void search_guarded(const Upsert *upsert, int first) {
    const ComingKey *coming = list_nth(upsert->keys, first);
    int count = list_length(coming->unique->share.sought);
    Relation table = table_open(coming->unique->share.table, NoLock);
    Relation index = index_open(coming->unique->share.layout->index, AccessShareLock);
    ReadView view = space_is_private(buffer_space(coming->key)) ? view_newest() : view_of(SnapshotSelf);
    conflicts_find_stored(table, index, view.moment, coming->probe, count);
    for (int i = 0; i < count; i++) {
        Probe probe = coming->probe[i];
        conflict_find_own(table, index, &probe);
        ComingKey *searched = list_nth(upsert->keys, first + i);
        searched->value->is_taken |= probe.conflict.value.data != NULL;
        if (probe.conflict.value.data) searched->found = probe.conflict.key;
    }
    index_close(index, AccessShareLock);
    table_close(table, NoLock);
}

/* Fetches the rows that conflict in one strict index. */
static void fetch_strict(const Upsert *upsert, int first) {
    const ComingKey *coming = list_nth(upsert->keys, first);
    Batch taken = {.row_space = coming->unique->share.row_space};
    for (int i = 0; i < list_length(coming->unique->share.sought); i++) {
        Pair claimed = ((ComingKey *)list_nth(upsert->keys, first + i))->value->claimed;
        if (claimed.value.length > 0) batch_add_prefix(&taken, claimed.key, true);
    }
    batch_fetch(taken, view_of(SnapshotSelf).moment, NULL);
}

/* In an invalid index, an entry takes its key only if its row still gives it. */
static void find_outdated(const Upsert *upsert, int first) {
    const Share *share = &((ComingKey *)list_nth(upsert->keys, first))->unique->share;
    if (!share->layout->is_invalid) return;
    fetch_strict(upsert, first);
    Relation table = table_open(share->table, NoLock);
    ReadView view = view_of(SnapshotSelf);
    for (int i = 0; i < list_length(share->sought); i++) {
        Value *value = ((ComingKey *)list_nth(upsert->keys, first + i))->value;
        if (value->claimed.value.length == 0) continue;
        scratch_begin();
        Row row = {.key = bytes_join(share->row_space, value->claimed.value)};
        row.value = transaction_get_one(view, row.key);
        if (!entry_is_of_row(table, share->layout, value->claimed.key, row))
            *value = (Value){.claimed.key = value->claimed.key, .is_outdated = true};
        scratch_end();
    }
    table_close(table, NoLock);
}

static void for_arbiters(const Upsert *upsert, bool are_guarded, void (*read)(const Upsert *, int)) {
    for (int first = 0; first < list_length(upsert->keys);) {
        const ComingKey *coming = list_nth(upsert->keys, first);
        if (coming->unique->is_arbiter && coming->unique->share.layout->is_guarded == are_guarded) read(upsert, first);
        first += list_length(coming->unique->share.sought);
    }
}

static Row stored_conflict(const ComingKey *coming) {
    if (coming->probe) return coming->probe->conflict;
    Pair claimed = coming->value->claimed;
    if (claimed.value.length == 0) return (Row){0};
    return coming->unique->share.row_space.data ? row_of_entry(coming->unique->share.row_space, claimed) : claimed;
}

/* Unlike stored_conflict, this counts the transaction's own rows. */
static Bytes key_of_conflict(const ComingKey *coming) {
    if (coming->probe) return coming->found;
    Write *own = item_write_seen(buffer_find(coming->key), InvalidCommandId);
    Bytes row_space = coming->unique->share.row_space;
    if (!own || own->value.length == 0) return stored_conflict(coming).key;
    return row_space.data ? bytes_join(row_space, own->value) : coming->key;
}

/* The stored rows that DO UPDATE will lock. Partitions may differ in the mode. */
typedef struct {
    Rows without_keys;
    Rows with_keys;
} Conflicts;

/* Plays the rows through, and returns the stored rows that conflict. A new row goes no further than its first conflict,
 * and one without a conflict takes its keys from the later rows.
 */
static Conflicts find_conflicts(const Upsert *upsert) {
    Conflicts conflicts = {0};
    List *keys = sorted(upsert->keys, compare_by_rows);
    for (int first = 0, end = 0; first < list_length(keys); first = end) {
        int row = ((ComingKey *)list_nth(keys, first))->row;
        bool is_refused = false;
        for (; end < list_length(keys) && ((ComingKey *)list_nth(keys, end))->row == row; end++) {
            const ComingKey *coming = list_nth(keys, end);
            if (is_refused) continue;
            coming->value->is_needed = true;
            is_refused = coming->unique->is_arbiter && coming->value->is_taken;
            Rows *rows = coming->unique->mode == LockTupleExclusive ? &conflicts.with_keys : &conflicts.without_keys;
            if (is_refused && stored_conflict(coming).value.data) rows_add(rows, stored_conflict(coming));
            if (is_refused && upsert->outcomes)
                upsert->outcomes[row] = (UpsertOutcome){coming->unique->share.table, key_of_conflict(coming)};
        }
        for (int i = first; i < end && !is_refused; i++) ((ComingKey *)list_nth(keys, i))->value->is_taken = true;
    }
    return conflicts;
}

static void give_back_needless(const Upsert *upsert) {
    Rows needless = {0};
    foreach_ptr(Value, value, upsert->values) {
        if (value->is_asked && !value->is_needed) rows_add(&needless, value->claimed);
    }
    transaction_give_back(needless.rows, needless.count);
}

/* Each of the next two follows the request that has `claimed` some keys. If it is refused, it gives these back too. */
static bool lock_conflicts(Conflicts conflicts, Rows claimed) {
    Rows first = conflicts.without_keys;
    if (first.count > 0 && !rows_lock_if_free(first, LockTupleNoKeyExclusive, FLAG_IF_PRESENT)) {
        transaction_give_back(claimed.rows, claimed.count);
        return false;
    }
    if (conflicts.with_keys.count == 0 || rows_lock_if_free(conflicts.with_keys, LockTupleExclusive, FLAG_IF_PRESENT))
        return true;
    transaction_give_back(first.rows, first.count);
    (first.count > 0 ? transaction_give_back_earlier : transaction_give_back)(claimed.rows, claimed.count);
    return false;
}

static bool lock_outdated(const Upsert *upsert, Rows claimed) {
    Rows keys = {0};
    foreach_ptr(Value, value, upsert->values) {
        if (value->is_outdated && value->is_needed) rows_add(&keys, value->claimed);
    }
    if (keys.count == 0 || rows_lock_if_free(keys, LockTupleExclusive, 0)) return true;
    transaction_give_back(claimed.rows, claimed.count);
    return false;
}

/* The claims tell which keys are taken. An earlier read could miss a row, whose wait would then be out of order. */
static bool lock_batch(const Upsert *upsert) {
    Rows locked = {0};
    if (!claim_keys(upsert, &locked)) return false;
    for_arbiters(upsert, false, find_outdated);
    for_arbiters(upsert, true, search_guarded);
    Conflicts conflicts = find_conflicts(upsert);
    give_back_needless(upsert);
    /* Only an upsert without a conflict target searches invalid indexes, unless its plan is older than their state. */
    if (upsert->updates ? !lock_conflicts(conflicts, locked) : !lock_outdated(upsert, locked)) return false;
    /* A lock brings its row, but not that of the transaction's moment. */
    if (!upsert->updates || IsolationUsesXactSnapshot()) for_arbiters(upsert, false, fetch_strict);
    return true;
}

static Probe *copy_probe(const IndexLayout *layout, const Probe *probe) {
    Probe *copy = memcpy(palloc_object(Probe), probe, sizeof *probe);
    for (int i = 0; i < layout->column_count; i++) {
        int16 length;
        bool is_by_value;
        get_typlenbyval(layout->columns[i].type, &length, &is_by_value);
        if (!probe->wanted.nulls[i]) copy->wanted.values[i] = datumCopy(probe->wanted.values[i], is_by_value, length);
    }
    copy->conflict.key = bytes_copy(CurrentMemoryContext, probe->conflict.key);
    copy->conflict.value = bytes_copy(CurrentMemoryContext, probe->conflict.value);
    return copy;
}

/* Keeps what the store had only where a lock keeps it so: an entry if its row is held, and a probe if its guard is. */
static void keep_keys(Statement *statement, const Upsert *upsert) {
    if (statement->batch_memory) MemoryContextReset(statement->batch_memory);
    else statement->batch_memory = AllocSetContextCreate(statement->memory, "OuroDB batch", ALLOCSET_DEFAULT_SIZES);
    MemoryContext caller = MemoryContextSwitchTo(statement->batch_memory);
    BatchKey *kept = statement->batch_keys = palloc0_array(BatchKey, list_length(upsert->keys));
    foreach_ptr(ComingKey, coming, upsert->keys) {
        kept->key = bytes_copy(CurrentMemoryContext, coming->key);
        bool is_locked = statement->is_batch_locked && coming->value->is_needed;
        if (is_locked && coming->probe) kept->probe = copy_probe(coming->unique->share.layout, coming->probe);
        else if (is_locked && upsert->updates && coming->unique->share.row_space.data)
            kept->entry = bytes_copy(CurrentMemoryContext, coming->value->claimed.value);
        kept++;
    }
    MemoryContextSwitchTo(caller);
    statement->batch_key_count = list_length(upsert->keys);
    qsort(statement->batch_keys, statement->batch_key_count, sizeof(BatchKey), compare_first_keys);
}

static const BatchKey *find_in_batch(const Statement *statement, Bytes key) {
    if (!statement->batch_keys) return NULL;
    return bsearch(&key, statement->batch_keys, statement->batch_key_count, sizeof(BatchKey), compare_first_keys);
}

/* The buffer may then fill after all, from the next row on. False: it has had that chance. */
static bool note_vain_peek(ModifyTableState *node) {
    UpsertBuffer *buffer = (UpsertBuffer *)row_buffer_of(outerPlanState(node));
    if (!buffer || buffer->has_peeked_in_vain) return false;
    buffer->has_peeked_in_vain = true;
    buffer->is_tested = false;
    return true;
}

/* Returns the buffer if the batch can tell it the outcomes. It can't tell which of its own rows overlap. */
static RowBuffer *keeper_of_outcomes(const Upsert *upsert) {
    UpsertBuffer *buffer = (UpsertBuffer *)row_buffer_of(outerPlanState(upsert->node));
    foreach_ptr(UniqueIndex, unique, upsert->uniques) {
        if (unique->share.layout->boxes) return NULL;
    }
    return is_buffered(upsert->node) && buffer->keeps_outcomes ? &buffer->rows : NULL;
}

static void keep_outcomes(RowBuffer *buffer, const Upsert *upsert) {
    if (!buffer->outcomes)
        buffer->outcomes = MemoryContextAllocZero(buffer->memory, buffer->count * sizeof(UpsertOutcome));
    for (int row = 0; row < upsert->rows.count && buffer->position - 1 + row < buffer->count; row++) {
        UpsertOutcome *kept = &buffer->outcomes[buffer->position - 1 + row];
        *kept = upsert->outcomes[row];
        kept->key = bytes_copy(buffer->memory, kept->key);
    }
}

static void begin_batch(Statement *statement, ModifyTableState *node, Relation table, const IndexLayout *searched) {
    bool updates = ((ModifyTable *)node->ps.plan)->onConflictAction == ONCONFLICT_UPDATE;
    if (lock_order_is_strict(statement->plan, &node->ps)) return;
    /* Only the buffer has the keys that come from a sequence. */
    if (!is_buffered(node) && has_users_functions(table) && note_vain_peek(node)) return;
    for (int count_max = BATCH_KEYS_MAX; count_max > 0;) {
        scratch_begin();
        Upsert upsert = {node, updates, .rows = {statement->plan, node, .count = count_max}};
        bool is_known = list_keys(&upsert, table, searched);
        if (upsert.rows.is_unseen && !is_buffered(node)) note_vain_peek(node);
        /* A unique key of an earlier row may have to wait, which PostgreSQL does before it comes to later rows. */
        if (is_known) claims_settle();
        RowBuffer *keeper = is_known ? keeper_of_outcomes(&upsert) : NULL;
        if (keeper) upsert.outcomes = palloc0_array(UpsertOutcome, upsert.rows.count);
        bool is_locked = is_known && lock_batch(&upsert);
        if (is_locked && keeper) keep_outcomes(keeper, &upsert);
        bool may_shrink = is_known && !is_locked && upsert.rows.count >= BATCH_SHRINKAGE * LOCK_AHEAD_ROWS_MIN;
        count_max = may_shrink ? upsert.rows.count / BATCH_SHRINKAGE : 0;
        if (is_known && count_max < LOCK_AHEAD_ROWS_MIN) {
            statement->is_batch_locked = is_locked;
            keep_keys(statement, &upsert);
            count_max = 0;
        }
        scratch_end();
    }
}

static bool is_probe_of(const IndexLayout *layout, const Probe *probe, const IndexValues *values) {
    for (int i = 0; i < layout->column_count; i++) {
        int16 length;
        bool is_by_value;
        get_typlenbyval(layout->columns[i].type, &length, &is_by_value);
        if (probe->wanted.nulls[i] != values->nulls[i]) return false;
        if (!values->nulls[i] && !datum_image_eq(probe->wanted.values[i], values->values[i], is_by_value, length))
            return false;
    }
    return true;
}

/* Spellings of one citext, for one, share their key. */
static const Probe *find_probe(const Statement *statement, const BatchKey *known, const IndexLayout *layout,
                               const IndexValues *values) {
    const BatchKey *each = known;
    while (each > statement->batch_keys && bytes_equal(each[-1].key, known->key)) each--;
    for (; each < statement->batch_keys + statement->batch_key_count && bytes_equal(each->key, known->key); each++) {
        if (each->probe && is_probe_of(layout, each->probe, values)) return each->probe;
    }
    return NULL;
}

void upserts_lock_ahead(Relation table, Relation index, const IndexValues *values) {
    Statement *statement = current_statement;
    statement->is_locked_ahead = false;
    ModifyTableState *node = statement->plan ? find_upsert(statement->plan, table) : NULL;
    if (!node) return;
    IndexLayout *layout = layout_of_index(index);
    /* The executor also searches a deferrable constraint in this way, after it has inserted the row. */
    if (!index->rd_index->indimmediate || (!layout->is_strict && !layout->is_guarded)) return;
    Bytes key = key_of_search(layout, values);
    const BatchKey *known = find_in_batch(statement, key);
    bool is_foreseen = is_buffered(node) || !gets_fresh_keys(node, index->rd_index);
    if (!known && is_foreseen && statement->unbatched_left-- == 0) {
        begin_batch(statement, node, table, layout);
        known = find_in_batch(statement, key);
        statement->unbatched_left = known ? 0 : FIRST_PAGE_ROWS;
    }
    statement->is_locked_ahead = known && statement->is_batch_locked;
    if (known) statement->entry_ahead = known->entry;
    if (known && layout->is_guarded) statement->probe_ahead = find_probe(statement, known, layout, values);
}
