/* Changes of different rows meet in two places. One may take a unique key that the other frees. And both may queue AFTER
 * triggers, which fire in the order of the changes: a cascade may remove the row on which a later check would fail.
 */

#include "change_order.h"

#include "access/genam.h"
#include "catalog/pg_trigger.h"
#include "executor/executor.h"
#include "optimizer/optimizer.h"
#include "utils/fmgroids.h"
#include "utils/rel.h"

static Bitmapset *with_columns(Bitmapset *columns, const AttrNumber *numbers, int count) {
    for (int i = 0; i < count; i++) {
        if (numbers[i] > 0) columns = bms_add_member(columns, numbers[i] - FirstLowInvalidHeapAttributeNumber);
    }
    return columns;
}

/* Returns the columns that a table's unique keys, exclusion constraints and foreign keys read. */
static Bitmapset *columns_of_keys(Relation table) {
    Bitmapset *columns = NULL;
    foreach_oid(id, RelationGetIndexList(table)) {
        Relation index = index_open(id, AccessShareLock);
        if (index->rd_index->indisunique || index->rd_index->indisexclusion) {
            columns = with_columns(columns, index->rd_index->indkey.values, index->rd_index->indnkeyatts);
            pull_varattnos((Node *)RelationGetIndexExpressions(index), 1, &columns);
            pull_varattnos((Node *)RelationGetIndexPredicate(index), 1, &columns);
        }
        index_close(index, NoLock);
    }
    foreach_node(ForeignKeyCacheInfo, key, RelationGetFKeyList(table))
        columns = with_columns(columns, key->conkey, key->nkeys);
    return columns;
}

/* Whether a table has a trigger for each changed row that may do more than check a constraint. The triggers that
 * constraints have for an update are idle unless it changes a key.
 */
static bool has_acting_triggers(const ResultRelInfo *target, int event) {
    for (int i = 0; target->ri_TrigDesc && i < target->ri_TrigDesc->numtriggers; i++) {
        const Trigger *trigger = &target->ri_TrigDesc->triggers[i];
        if (!TRIGGER_FOR_ROW(trigger->tgtype) || !(trigger->tgtype & event)) continue;
        if (event == TRIGGER_TYPE_UPDATE && trigger->tgisinternal) continue;
        if (trigger->tgfoid != F_RI_FKEY_NOACTION_DEL && trigger->tgfoid != F_RI_FKEY_RESTRICT_DEL) return true;
    }
    return false;
}

static bool only_does(const ModifyTableState *change, CmdType operation) {
    if (change->operation != CMD_MERGE) return change->operation == operation;
    return change->mt_merge_subcommands == (operation == CMD_UPDATE ? MERGE_UPDATE : MERGE_DELETE);
}

static bool is_plain_update(ModifyTableState *change) {
    if (!only_does(change, CMD_UPDATE) || ((ModifyTable *)change->ps.plan)->partColsUpdated) return false;
    for (int i = 0; i < change->mt_nrels; i++) {
        ResultRelInfo *target = &change->resultRelInfo[i];
        Bitmapset *keys = columns_of_keys(target->ri_RelationDesc);
        bool has_whole_row = bms_is_member(InvalidAttrNumber - FirstLowInvalidHeapAttributeNumber, keys);
        if (has_whole_row || bms_overlap(keys, ExecGetAllUpdatedCols(target, change->ps.state))) return false;
        if (has_acting_triggers(target, TRIGGER_TYPE_UPDATE)) return false;
    }
    return true;
}

static bool is_plain_delete(ModifyTableState *change) {
    if (!only_does(change, CMD_DELETE)) return false;
    for (int i = 0; i < change->mt_nrels; i++) {
        if (has_acting_triggers(&change->resultRelInfo[i], TRIGGER_TYPE_DELETE)) return false;
    }
    return true;
}

bool changes_commute(ModifyTableState *first, ModifyTableState *second) {
    return is_plain_update(first) || is_plain_update(second) || (is_plain_delete(first) && is_plain_delete(second));
}
