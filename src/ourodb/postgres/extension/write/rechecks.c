/* Queues the rechecks of a deferrable constraint once a batch has found their conflicts, and runs them in batches too.
 *
 * PostgreSQL asks the index at once whether a new row needs a recheck. The batch knows that only later. If the index said
 * yes for every row, the table would have "pending trigger events", and a migration's next ALTER TABLE would fail. So
 * the index says no, and the batch queues the event itself. SET CONSTRAINTS and savepoints then treat it as any other.
 *
 * Such an event follows those of the batch's later rows. If one of these violates a foreign key, its error would come
 * first. So the check of a foreign key that has failed looks for an earlier row whose recheck is due, and would fail too.
 */

#include "rechecks.h"

#include "../base/builtins.h"
#include "../base/internals.h"
#include "../base/relations.h"
#include "../transaction/buffer.h"
#include "../transaction/ctids.h"
#include "conflicts.h"

#include "access/genam.h"
#include "catalog/pg_trigger.h"
#include "commands/trigger.h"
#include "executor/executor.h"
#include "storage/proc.h"
#include "utils/fmgroids.h"
#include "utils/memutils.h"

/* What a batch has found for one version of a row. */
typedef struct {
    uint64 version;
    bool has_conflict;
} Verdict;

/* The verdicts of a trigger's last batch, by ascending versions. They last while its events fire. */
typedef struct {
    int count;
    Verdict of_rows[FLEXIBLE_ARRAY_MEMBER];
} Verdicts;

/* A recheck that has joined the queue late. */
typedef struct {
    Oid table;
    Oid index;
    ItemPointerData ctid;
    uint32 number; /* That of the row's write. */
    bool is_initially_deferred;
} LateRecheck;

static bool (*settle_claims)(void);

static struct {
    LocalTransactionId transaction;
    List *rechecks; /* The transaction's first ones. */
    bool has_set_constraints;
} late;

static void forget_earlier_transaction(void) {
    if (late.transaction == MyProc->vxid.lxid) return;
    memset(&late, 0, sizeof late);
    late.transaction = MyProc->vxid.lxid;
}

void rechecks_note_set_constraints(void) {
    forget_earlier_transaction();
    late.has_set_constraints = true;
}

static void note_late(LateRecheck recheck) {
    forget_earlier_transaction();
    if (list_length(late.rechecks) >= BATCH_CLAIMS_MAX) return;
    MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
    late.rechecks = lappend(late.rechecks, memcpy(palloc_object(LateRecheck), &recheck, sizeof recheck));
    MemoryContextSwitchTo(caller);
}

/* A user's trigger could remove the conflict before a late recheck, where PostgreSQL would have failed. */
bool recheck_may_come_late(Relation table) {
    for (int i = 0; table->trigdesc && i < table->trigdesc->numtriggers; i++) {
        const Trigger *trigger = &table->trigdesc->triggers[i];
        if (!trigger->tgisinternal && TRIGGER_FOR_AFTER(trigger->tgtype)) return false;
    }
    return true;
}

/* Returns the indexes whose triggers recheck a conflict in an index: usually just that one.
 *
 * REINDEX CONCURRENTLY moves the trigger from the original to its copy. If that news arrives between a row's claims in the
 * two, each may lack the trigger in its turn, and a duplicate would commit. So an index without a trigger uses those of the
 * indexes on its columns. A needless recheck is harmless, since it judges by its own index.
 */
static List *rechecked_indexes(Relation table, const IndexLayout *conflicting) {
    for (int i = 0; table->trigdesc && i < table->trigdesc->numtriggers; i++) {
        const Trigger *trigger = &table->trigdesc->triggers[i];
        if (trigger->tgfoid == F_UNIQUE_KEY_RECHECK && trigger->tgconstrindid == conflicting->index)
            return list_make1_oid(conflicting->index);
    }
    List *indexes = NIL;
    foreach_ptr(IndexLayout, layout, layout_of_table(table)->indexes) {
        if (bms_equal(layout->inputs, conflicting->inputs)) indexes = lappend_oid(indexes, layout->index);
    }
    return indexes;
}

void recheck_queue(Relation table, Relation index, Row row, uint32 number) {
    List *indexes = rechecked_indexes(table, layout_of_index(index));
    for (int i = 0; table->trigdesc && i < table->trigdesc->numtriggers; i++) {
        Trigger trigger = table->trigdesc->triggers[i];
        if (trigger.tgfoid != F_UNIQUE_KEY_RECHECK || !list_member_oid(indexes, trigger.tgconstrindid)) continue;
        /* The row's other triggers have their events already, so PostgreSQL gets to see only this one. */
        TriggerDesc only = {.triggers = &trigger, .numtriggers = 1, .trig_insert_after_row = true};
        ResultRelInfo target = {.type = T_ResultRelInfo, .ri_RelationDesc = table, .ri_TrigDesc = &only};
        TupleTableSlot *slot = row_slot(table, row.value);
        slot->tts_tid = ctid_keep(table, row, KEEP_FOR_TRIGGERS);
        EState *executor = CreateExecutorState();
        ExecARInsertTriggers(executor, &target, slot, indexes, NULL);
        FreeExecutorState(executor);
        note_late((LateRecheck){RelationGetRelid(table), trigger.tgconstrindid, slot->tts_tid, number,
                                trigger.tginitdeferred});
    }
}

/* Whether a row is a version that this transaction has written, and not yet replaced. */
static bool is_current(Row row) {
    Write *write = row.value.data ? item_write_seen(buffer_find(row.key), InvalidCommandId) : NULL;
    return row.value.data && row_is_own(row.value) && (!write || row_is_version(row, write->value));
}

bool rechecks_are_late(void) {
    forget_earlier_transaction();
    return late.rechecks != NIL;
}

static void report_if_conflicting(Relation table, LateRecheck *recheck) {
    Row row = ctid_row(table, &recheck->ctid);
    Write *write = item_write_seen(buffer_find(row.key), InvalidCommandId);
    /* The recheck may have run long ago, and the table may have been altered since. */
    Relation index =
        write && row_is_version(row, write->value) ? try_index_open(recheck->index, AccessShareLock) : NULL;
    if (!index) return;
    row.value = write->value;
    Probe probe = {.row_key = row.key, .last_write = LAST_WRITE};
    if (layout_values(layout_of_index(index), row_slot(table, row.value), &probe.wanted))
        conflicts_find(table, index, &probe, 1, false);
    if (probe.conflict.value.data) report_conflict(table, index, &probe);
    index_close(index, AccessShareLock);
}

/* PostgreSQL doesn't tell which constraints are deferred. So after SET CONSTRAINTS only the commit knows what is due. */
void rechecks_report_earlier(Relation table, Row row) {
    Write *write = item_write_seen(buffer_find(row.key), InvalidCommandId);
    bool is_committing = !current_statement->outer;
    foreach_ptr(LateRecheck, recheck, write ? late.rechecks : NIL) {
        bool is_due = is_committing || (!recheck->is_initially_deferred && !late.has_set_constraints);
        if (!is_due || recheck->table != RelationGetRelid(table) || recheck->number >= write->number) continue;
        scratch_begin();
        report_if_conflicting(table, recheck);
        scratch_end();
    }
}

static int compare_versions(const void *left, const void *right) {
    return pg_cmp_u64(((const Verdict *)left)->version, ((const Verdict *)right)->version);
}

/* Judges the event's row, and the own rows that got the next ctids. PostgreSQL's queue is private, but has that order.
 * Only a row with an event is asked for, and the first check of such a row has locked its guard.
 */
static void judge_coming(Relation table, Relation index, ItemPointerData ctid, Verdicts *verdicts) {
    IndexLayout *layout = layout_of_index(index);
    Probe *probes = palloc_array(Probe, BATCH_KEYS_MAX);
    int count = 0;
    int passed = 0;
    do {
        Row row = ctid_row(table, &ctid);
        Probe *probe = &probes[count];
        *probe = (Probe){.row_key = row.key, .last_write = LAST_WRITE};
        if (is_current(row) && layout_values(layout, row_slot(table, row.value), &probe->wanted) &&
            layout_constrains(layout, probe->wanted.nulls))
            verdicts->of_rows[count++].version = row_head(row.value).version;
    } while (count < BATCH_KEYS_MAX && ++passed < BATCH_CLAIMS_MAX &&
             MemoryContextMemAllocated(CurrentMemoryContext, false) < PREFETCH_BYTES_MAX && ctid_advance(&ctid));
    conflicts_find(table, index, probes, count, false);
    for (int i = 0; i < count; i++) verdicts->of_rows[i].has_conflict = probes[i].conflict.value.data != NULL;
    qsort(verdicts->of_rows, count, sizeof(Verdict), compare_versions);
    verdicts->count = count;
}

static const Verdict *verdict_of(const Verdicts *verdicts, Row row) {
    Verdict sought = {.version = row_head(row.value).version};
    return bsearch(&sought, verdicts->of_rows, verdicts->count, sizeof(Verdict), compare_versions);
}

/* A conflicting row that another trigger writes after the batch's verdict has a recheck of its own. */
static bool has_lost_its_conflict(const TriggerData *event, FmgrInfo *function) {
    Relation table = event->tg_relation;
    ItemPointerData ctid = (TRIGGER_FIRED_BY_UPDATE(event->tg_event) ? event->tg_newslot : event->tg_trigslot)->tts_tid;
    Row row = ctid_row(table, &ctid);
    if (!is_current(row)) return false;
    if (!function->fn_extra)
        function->fn_extra =
            MemoryContextAllocZero(function->fn_mcxt, sizeof(Verdicts) + BATCH_KEYS_MAX * sizeof(Verdict));
    Verdicts *verdicts = function->fn_extra;
    if (!verdict_of(verdicts, row)) {
        settle_claims();
        Relation index = index_open(event->tg_trigger->tgconstrindid, RowExclusiveLock);
        verdicts->count = 0;
        if (layout_of_index(index)->is_guarded) judge_coming(table, index, ctid, verdicts);
        index_close(index, RowExclusiveLock);
    }
    const Verdict *verdict = verdict_of(verdicts, row);
    return verdict && !verdict->has_conflict;
}

/* PostgreSQL's own function searches again for a row that still has a conflict, and raises the error. */
static Datum recheck(PG_FUNCTION_ARGS) {
    TriggerData *event = CALLED_AS_TRIGGER(fcinfo) ? (TriggerData *)fcinfo->context : NULL;
    if (event && event->tg_trigger->tgisinternal && table_is_stored(event->tg_relation)) {
        scratch_begin();
        bool is_alone = has_lost_its_conflict(event, fcinfo->flinfo);
        scratch_end();
        if (is_alone) return PointerGetDatum(NULL);
    }
    return internals_original(F_UNIQUE_KEY_RECHECK)(fcinfo);
}

void rechecks_init(bool (*settle)(void)) {
    settle_claims = settle;
    builtin_replace(F_UNIQUE_KEY_RECHECK, recheck);
}
