/* Claims the free keys of an upsert's coming rows, takes their guards, and locks the rows that it will update.
 *
 * The coming rows lie in a row buffer, where the plan allows one. Otherwise look_ahead.c peeks at a simple source.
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
#include "../scan/partitions.h"
#include "../transaction/buffer.h"
#include "../transaction/statement.h"
#include "../write/conflicts.h"
#include "../write/unique_checks.h"
#include "look_ahead.h"
#include "methods.h"
#include "row_buffers.h"
#include "run_ahead.h"

#include "access/table.h"
#include "access/xact.h"
#include "catalog/partition.h"
#include "executor/executor.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "rewrite/rewriteHandler.h"
#include "utils/datum.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/partcache.h"
#include "utils/snapmgr.h"

typedef struct {
    Relation index;
    bool is_arbiter;
    int first; /* Its position among the upsert's expressions. Its predicate follows its columns. */
} UniqueIndex;

/* What the rows with equal values in one index have in common. */
typedef struct {
    Pair claimed;   /* The key of a strict index with its stored value, or the guard's key. It may have no key. */
    bool is_asked;  /* The batch's request had the key. */
    bool is_taken;  /* A stored row has these values, or one that the transaction has inserted or is about to. */
    bool is_needed; /* Some row will get as far as this index. */
} Value;

/* One row's search in one index. */
typedef struct {
    Bytes key; /* From key_of_search. */
    int row;
    int order; /* The position of its index in Upsert.uniques. */
    bool is_arbiter;
    Share *share;
    Probe *probe; /* These two are for a guarded index. */
    Guard guard;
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
    Relation table; /* The statement's target, or one of its partitions. */
    bool updates;
    bool is_unseen;            /* look_ahead couldn't compute the keys of the coming rows. */
    bool has_unlike_partition; /* Some row goes to a partition with further triggers or constraints. */
    int constraint_count;
    List *uniques; /* The indexes whose keys may be taken, in the order in which a row comes to them. */
    List *expressions;
    int row_count;
    List *keys; /* The ComingKeys. Those of one share follow each other. */
    List *values;
} Upsert;

typedef struct {
    RowBuffer rows;
    PlanState *root;
    ModifyTableState *node;
    bool expects_one_row; /* The planner does, and the input hasn't given that row yet. */
    bool is_tested;
    bool may_fill;
    bool has_peeked_in_vain;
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

/* DEFAULT stands in for a value that look_ahead is not to compute. */
static Node *unknown_value(void) { return (Node *)makeNode(SetToDefault); }

static Node *with_new_values(Node *part, Upsert *upsert);

/* The plan has a null for a generated column, which each partition may compute in its own way. */
static Node *value_of_column(Upsert *upsert, AttrNumber number) {
    ModifyTableState *node = upsert->node;
    Relation target = node->resultRelInfo->ri_RelationDesc;
    if (upsert->table != target)
        number = get_attnum(RelationGetRelid(target), get_attname(RelationGetRelid(upsert->table), number, false));
    if (is_generated(node, number)) {
        if (node->mt_partition_tuple_routing) return unknown_value();
        return with_new_values((Node *)expression_planner((Expr *)build_column_default(target, number)), upsert);
    }
    Node *input = input_of_column(node, number);
    return (Node *)makeVar(OUTER_VAR, number, exprType(input), exprTypmod(input), exprCollation(input), 0);
}

static Node *with_new_values(Node *part, Upsert *upsert) {
    if (part && IsA(part, Var) && ((Var *)part)->varattno > 0) return value_of_column(upsert, ((Var *)part)->varattno);
    return expression_tree_mutator(part, with_new_values, upsert);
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

/* An index's expression may fail for the rows that its predicate leaves out. */
static Node *value_if(Node *predicate, Node *value) {
    CaseWhen *branch = makeNode(CaseWhen);
    branch->expr = (Expr *)predicate;
    branch->result = (Expr *)value;
    CaseExpr *choice = makeNode(CaseExpr);
    choice->casetype = exprType(value);
    choice->casecollid = exprCollation(value);
    choice->args = list_make1(branch);
    choice->defresult = (Expr *)makeNullConst(choice->casetype, exprTypmod(value), choice->casecollid);
    return (Node *)choice;
}

static void add_index(Upsert *upsert, Relation index) {
    if (!index->rd_index->indisunique && !index->rd_index->indisexclusion) return;
    upsert->constraint_count++;
    List *arbiters = ((ModifyTable *)upsert->node->ps.plan)->arbiterIndexes;
    bool is_arbiter = !arbiters || is_among(index, arbiters);
    /* The statement's claims check the keys that are left out here. */
    if (!is_arbiter && (!upsert->updates || (table_is_stored(upsert->table) && !layout_of_index(index)->is_strict)))
        return;
    if (!(is_arbiter && is_buffered(upsert->node)) && gets_fresh_keys(upsert->node, index->rd_index)) return;
    UniqueIndex *unique = palloc_object(UniqueIndex);
    *unique = (UniqueIndex){index, is_arbiter, list_length(upsert->expressions)};
    bool comes_first = is_arbiter && (arbiters || upsert->constraint_count == 1);
    upsert->uniques = list_insert_nth(upsert->uniques, comes_first ? 0 : list_length(upsert->uniques), unique);
    IndexInfo *info = index_info_of(index);
    /* A row with a conflict never comes to a later index. The error of a user's function there couldn't be taken back. */
    bool may_compute = comes_first || !index_calls_users_code(info);
    Node *predicate = (Node *)make_ands_explicit(info->ii_Predicate);
    for (int i = 0, computed = 0; i < info->ii_NumIndexKeyAttrs; i++) {
        AttrNumber number = info->ii_IndexAttrNumbers[i];
        Node *value = number != InvalidAttrNumber
                          ? value_of_column(upsert, number)
                          : with_new_values(value_if(predicate, list_nth(info->ii_Expressions, computed++)), upsert);
        upsert->expressions = lappend(upsert->expressions, may_compute ? value : unknown_value());
    }
    upsert->expressions =
        lappend(upsert->expressions, may_compute ? with_new_values(predicate, upsert) : unknown_value());
}

/* Returns a coming row's values, or NULL if the index's constraint doesn't apply to the row. */
static Sought *key_in(NullableDatum **columns, int width, int row, bool has_distinct_nulls) {
    if (columns[width][row].isnull || !DatumGetBool(columns[width][row].value)) return NULL;
    Sought *key = sought_create(row, width);
    for (int i = 0; i < width; i++) {
        if (columns[i][row].isnull && has_distinct_nulls) return NULL;
        if (columns[i][row].isnull) key->nulls = bms_add_member(key->nulls, i);
        key->values[i] = columns[i][row].value;
    }
    return key;
}

/* A partition may have further triggers and constraints. */
static bool is_like_target(const Upsert *upsert, Oid oid) {
    Relation table = table_open(oid, NoLock);
    int count = layout_of_table(table)->primary != NULL;
    foreach_ptr(IndexLayout, layout, layout_of_table(table)->indexes) count += layout->is_strict || layout->is_guarded;
    bool is_alike = count <= upsert->constraint_count && !may_change_rows(table);
    table_close(table, NoLock);
    return is_alike;
}

/* Names a search within its batch. In a guarded index, other values may have the same name. */
static Bytes key_of_search(IndexLayout *layout, const IndexValues *values) {
    if (!layout->boxes) return key_of_values(layout, values->values, values->nulls);
    Pair entry = cells_entry(layout, values->values, values->nulls, layout->space);
    return bytes_join(entry.key, entry.value);
}

/* Adds the searches in one table's index. False if a key is too long. */
static bool add_share(Upsert *upsert, const Division *division, Share *share, ComingKey common) {
    IndexLayout *layout = share->layout;
    Probe *probe = layout->is_guarded ? palloc_array(Probe, list_length(share->sought)) : NULL;
    foreach_ptr(Sought, sought, share->sought) {
        ComingKey *coming = memcpy(palloc_object(ComingKey), &common, sizeof common);
        coming->row = sought->row;
        coming->share = share;
        coming->key = layout->boxes ? NO_BYTES : division_key(division, share, sought);
        if (!layout->boxes && !coming->key.data) return false;
        upsert->keys = lappend(upsert->keys, coming);
        if (!probe) continue;
        *probe = (Probe){.last_write = LAST_WRITE};
        for (int i = 0; i < division->width; i++) {
            probe->wanted.values[i] = sought->values[i];
            probe->wanted.nulls[i] = bms_is_member(i, sought->nulls);
        }
        coming->key = key_of_search(layout, &probe->wanted);
        coming->guard = guard_for(layout, probe->wanted.values, probe->wanted.nulls);
        coming->probe = probe++;
    }
    return true;
}

/* A division has only the indexes that a query can search by keys, but a probe can search any guarded one. */
static bool divide(Division *division, Relation table, Relation index, List *all) {
    if (!table_is_stored(table) || !layout_of_index(index)->is_guarded)
        return division_add(division, table, RelationGetRelid(index), all);
    Share *share = palloc_object(Share);
    *share = (Share){layout_of_index(index), RelationGetRelid(table), relation_space(table), all};
    division->shares = list_make1(share);
    return index->rd_index->indisvalid;
}

/* Adds the coming rows' keys in one index. False if they are unknown. */
static bool add_keys(Upsert *upsert, int order, Coming coming) {
    const UniqueIndex *unique = list_nth(upsert->uniques, order);
    Form_pg_index form = unique->index->rd_index;
    Division division = {form->indnkeyatts, unique->index->rd_opcintype, RowExclusiveLock, NIL};
    NullableDatum **columns = coming.columns + unique->first;
    List *all = NIL;
    for (int row = 0; row < coming.count; row++) {
        Sought *sought = key_in(columns, division.width, row, !form->indnullsnotdistinct);
        if (sought) all = lappend(all, sought);
    }
    if (!divide(&division, upsert->table, unique->index, all)) return false;
    foreach_ptr(Share, share, division.shares) {
        upsert->has_unlike_partition = !is_like_target(upsert, share->table);
        if (upsert->has_unlike_partition) return false;
        if (!share->layout->is_strict && !unique->is_arbiter) continue;
        if (!share->layout->is_strict && !share->layout->is_guarded) return false;
        if (!add_share(upsert, &division, share, (ComingKey){.order = order, .is_arbiter = unique->is_arbiter}))
            return false;
    }
    return true;
}

static int compare_by_keys(const ListCell *left, const ListCell *right) {
    return bytes_compare(((ComingKey *)lfirst(left))->key, ((ComingKey *)lfirst(right))->key);
}

static int compare_by_rows(const ListCell *left, const ListCell *right) {
    const ComingKey *one = lfirst(left);
    const ComingKey *other = lfirst(right);
    return one->row != other->row ? one->row - other->row : one->order - other->order;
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
        if (!coming->share->layout->boxes) coming->value->claimed.key = coming->key;
        upsert->values = lappend(upsert->values, coming->value);
        last = coming;
    }
}

/* Returns how many of the coming rows go to a partition, before the first that doesn't. */
static int count_rows_of_partition(Upsert *upsert, PlanState *root, int count_max) {
    Node *bounds = (Node *)make_ands_explicit(RelationGetPartitionQual(upsert->table));
    Node *condition = with_new_values((Node *)expression_planner((Expr *)bounds), upsert);
    Coming coming = look_ahead(root, &upsert->node->ps, list_make1(condition), count_max);
    const NullableDatum *fits = coming.count > 0 ? coming.columns[0] : NULL;
    int count = 0;
    while (fits && count < coming.count && !fits[count].isnull && DatumGetBool(fits[count].value)) count++;
    return count;
}

static bool list_keys(Upsert *upsert, PlanState *root, int count_max) {
    List *indexes = NIL;
    foreach_oid(oid, RelationGetIndexList(upsert->table)) indexes = lappend(indexes, index_open(oid, RowExclusiveLock));
    foreach_ptr(RelationData, index, indexes) add_index(upsert, index);
    count_max = Max(Min(count_max, BATCH_CLAIMS_MAX / Max(list_length(upsert->uniques), 1)), LOCK_AHEAD_ROWS_MIN);
    Coming coming = look_ahead(root, &upsert->node->ps, upsert->expressions, count_max);
    upsert->row_count = coming.count;
    upsert->is_unseen = coming.count == 0;
    for (int i = 0; i < list_length(upsert->expressions) && !upsert->is_unseen; i++)
        upsert->is_unseen = !coming.columns[i];
    bool is_known = !upsert->is_unseen && coming.count >= LOCK_AHEAD_ROWS_MIN;
    for (int order = 0; order < list_length(upsert->uniques) && is_known; order++)
        is_known = add_keys(upsert, order, coming);
    foreach_ptr(RelationData, index, indexes) index_close(index, RowExclusiveLock);
    if (is_known) list_values(upsert);
    return is_known && upsert->keys;
}

/* Claims the keys that the transaction hasn't written, and locks the guards of cells. Any other guard is such a key.
 * `locked` gets all keys that were asked for.
 */
static bool claim_keys(const Upsert *upsert, Rows *locked) {
    List *asked = NIL;
    foreach_ptr(Value, value, upsert->values) {
        Bytes key = value->claimed.key;
        Write *own = item_write_seen(buffer_find(key), InvalidCommandId);
        value->is_taken = own && own->value.length > 0;
        if (!key.data || own || space_is_private(buffer_space(key))) continue;
        rows_add(locked, value->claimed);
        value->is_asked = true;
        asked = lappend(asked, value);
    }
    Guard *guards = palloc_array(Guard, list_length(upsert->keys));
    int guard_count = 0;
    foreach_ptr(ComingKey, coming, upsert->keys) {
        if (coming->share->layout->boxes) guards[guard_count++] = coming->guard;
    }
    if (!guards_lock_if_free(guards, guard_count, locked->rows, locked->count)) return false;
    foreach_ptr(Value, value, asked) {
        value->claimed = locked->rows[foreach_current_index(value)];
        value->is_taken = value->claimed.value.length > 0;
    }
    return true;
}

/* Searches one share's guarded index. Its probes keep only what the store has, since the buffer will change. */
static void search_guarded(const Upsert *upsert, int first) {
    const ComingKey *coming = list_nth(upsert->keys, first);
    int count = list_length(coming->share->sought);
    Relation table = table_open(coming->share->table, NoLock);
    Relation index = index_open(coming->share->layout->index, AccessShareLock);
    ReadView view = space_is_private(buffer_space(coming->key)) ? view_newest() : view_of(SnapshotSelf);
    conflicts_find_stored(table, index, view.moment, coming->probe, count);
    for (int i = 0; i < count; i++) {
        Probe probe = coming->probe[i];
        conflict_find_own(table, index, &probe);
        ((ComingKey *)list_nth(upsert->keys, first + i))->value->is_taken |= probe.conflict.value.data != NULL;
    }
    index_close(index, AccessShareLock);
    table_close(table, NoLock);
}

/* Fetches the rows that conflict in one share's strict index. */
static void fetch_strict(const Upsert *upsert, int first) {
    const ComingKey *coming = list_nth(upsert->keys, first);
    Batch taken = {.row_space = coming->share->row_space};
    for (int i = 0; i < list_length(coming->share->sought); i++) {
        Pair claimed = ((ComingKey *)list_nth(upsert->keys, first + i))->value->claimed;
        if (claimed.value.length > 0) batch_add_prefix(&taken, claimed.key, true);
    }
    batch_fetch(taken, view_of(SnapshotSelf).moment, NULL);
}

static void for_arbiters(const Upsert *upsert, bool are_guarded, void (*read)(const Upsert *, int)) {
    for (int first = 0; first < list_length(upsert->keys);) {
        const ComingKey *coming = list_nth(upsert->keys, first);
        if (coming->is_arbiter && coming->share->layout->is_guarded == are_guarded) read(upsert, first);
        first += list_length(coming->share->sought);
    }
}

static Row stored_conflict(const ComingKey *coming) {
    if (coming->probe) return coming->probe->conflict;
    Pair claimed = coming->value->claimed;
    if (claimed.value.length == 0) return (Row){0};
    return coming->share->row_space.data ? row_of_entry(coming->share->row_space, claimed) : claimed;
}

/* Plays the rows through, and returns the stored rows that conflict. A new row goes no further than its first conflict,
 * and one without a conflict takes its keys from the later rows.
 */
static Rows find_conflicts(const Upsert *upsert) {
    Rows rows = {0};
    List *keys = sorted(upsert->keys, compare_by_rows);
    for (int first = 0, end = 0; first < list_length(keys); first = end) {
        int row = ((ComingKey *)list_nth(keys, first))->row;
        bool is_refused = false;
        for (; end < list_length(keys) && ((ComingKey *)list_nth(keys, end))->row == row; end++) {
            const ComingKey *coming = list_nth(keys, end);
            if (is_refused) continue;
            coming->value->is_needed = true;
            is_refused = coming->is_arbiter && coming->value->is_taken;
            if (is_refused && stored_conflict(coming).value.data) rows_add(&rows, stored_conflict(coming));
        }
        for (int i = first; i < end && !is_refused; i++) ((ComingKey *)list_nth(keys, i))->value->is_taken = true;
    }
    return rows;
}

static void give_back_needless(const Upsert *upsert) {
    Rows needless = {0};
    foreach_ptr(Value, value, upsert->values) {
        if (value->is_asked && !value->is_needed) rows_add(&needless, value->claimed);
    }
    transaction_give_back(needless.rows, needless.count);
}

/* The claims tell which keys are taken. An earlier read could miss a row, whose wait would then be out of order. */
static bool lock_batch(const Upsert *upsert) {
    Rows locked = {0};
    if (!claim_keys(upsert, &locked)) return false;
    for_arbiters(upsert, true, search_guarded);
    Rows rows = find_conflicts(upsert);
    give_back_needless(upsert);
    ModifyTableState *node = upsert->node;
    if (upsert->updates &&
        !rows_lock_if_free(rows, ExecUpdateLockMode(node->ps.state, node->resultRelInfo), FLAG_IF_PRESENT)) {
        transaction_give_back(locked.rows, locked.count);
        return false;
    }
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
        if (is_locked && coming->probe) kept->probe = copy_probe(coming->share->layout, coming->probe);
        else if (is_locked && upsert->updates && coming->share->row_space.data)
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

/* Lists the keys in the target. A partition with constraints of its own gets a batch of the rows that come for it without
 * a break. DO UPDATE gets none there, since such a constraint may change the mode of its locks.
 */
static bool list_keys_for(Upsert *upsert, Relation table, PlanState *root, int count_max) {
    if (list_keys(upsert, root, count_max)) return true;
    if (!upsert->has_unlike_partition || upsert->updates || table == upsert->table) return false;
    *upsert = (Upsert){upsert->node, .table = table};
    count_max = count_rows_of_partition(upsert, root, count_max);
    return count_max >= LOCK_AHEAD_ROWS_MIN && list_keys(upsert, root, count_max);
}

/* The buffer may then fill after all, from the next row on. */
static void note_vain_peek(ModifyTableState *node) {
    UpsertBuffer *buffer = (UpsertBuffer *)row_buffer_of(outerPlanState(node));
    if (!buffer || buffer->has_peeked_in_vain) return;
    buffer->has_peeked_in_vain = true;
    buffer->is_tested = false;
}

static void begin_batch(Statement *statement, ModifyTableState *node, Relation table) {
    bool updates = ((ModifyTable *)node->ps.plan)->onConflictAction == ONCONFLICT_UPDATE;
    for (int count_max = BATCH_KEYS_MAX; count_max > 0;) {
        scratch_begin();
        Upsert upsert = {node, node->resultRelInfo->ri_RelationDesc, .updates = updates};
        bool is_known = list_keys_for(&upsert, table, statement->plan, count_max);
        if (upsert.is_unseen && !is_buffered(node)) note_vain_peek(node);
        /* A unique key of an earlier row may have to wait, which PostgreSQL does before it comes to later rows. */
        if (is_known) claims_settle();
        bool is_locked = is_known && lock_batch(&upsert);
        bool may_shrink = is_known && !is_locked && upsert.row_count >= BATCH_SHRINKAGE * LOCK_AHEAD_ROWS_MIN;
        count_max = may_shrink ? Min(count_max, upsert.row_count) / BATCH_SHRINKAGE : 0;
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
        begin_batch(statement, node, table);
        known = find_in_batch(statement, key);
        statement->unbatched_left = known ? 0 : FIRST_PAGE_ROWS;
    }
    statement->is_locked_ahead = known && statement->is_batch_locked;
    if (known) statement->entry_ahead = known->entry;
    if (known && layout->is_guarded) statement->probe_ahead = find_probe(statement, known, layout, values);
}
