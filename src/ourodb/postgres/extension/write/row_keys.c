/* Keeps a rebuilt primary key true to its rows.
 *
 * A build gives an index the newest forms, but REINDEX and VACUUM FULL leave the rows under their keys. So a primary key
 * that held the rows keeps its forms, and gets order entries where the newest would have had weights. One that had
 * entries keeps having them, in FORMAT_SECONDARY. CLUSTER, TRUNCATE and ALTER TABLE's rewrites give the rows new keys.
 *
 * REINDEX CONCURRENTLY swaps two indexes while others use them, and each backend learns of that at another time. So
 * original and copy both get FORMAT_ROWS: either finds the rows, whichever the catalog calls primary.
 */

#include "row_keys.h"

#include "../base/relations.h"
#include "../format/catalog_keys.h"
#include "../format/weights.h"
#include "../transaction/descriptors.h"
#include "../transaction/statement.h"
#include "../transaction/transaction.h"

#include "access/genam.h"
#include "catalog/index.h"
#include "catalog/storage.h"
#include "miscadmin.h"

static Oid copied_key;

void row_keys_expect_copy(Oid primary) { copied_key = primary; }

static bool is_exact(Relation index, const SpaceDescriptor *descriptor) {
    for (int i = 0; i < index->rd_index->indnkeyatts; i++) {
        if (descriptor->columns[i].form < FORM_EXACT) return false;
    }
    return index->rd_index->indisunique && index->rd_index->indimmediate;
}

static bool held_rows(Relation index, const SpaceDescriptor *former) {
    return former->format != FORMAT_SECONDARY && is_exact(index, former);
}

/* The form that describes the same rows' keys as `former`, and has as much of the order of `newest` as it can. */
static ColumnForm kept_form(ColumnForm former, ColumnForm newest) {
    if (former.form == FORM_WEIGHED || former.encoding != newest.encoding || newest.form < FORM_EXACT) return former;
    if (newest.form == FORM_WEIGHED) newest.form = FORM_BESIDE;
    return newest;
}

static bool has_other_weights(Relation index, const SpaceDescriptor *former) {
    for (int i = 0; i < index->rd_index->indnkeyatts; i++) {
        ColumnForm form = former->columns[i];
        if (form.form == FORM_WEIGHED && form.fingerprint != weights_fingerprint(form_collation(form, index, i)))
            return true;
    }
    return false;
}

bool row_keys_need_order_entries(Relation primary) {
    SpaceDescriptor former = descriptor_of(primary);
    if (has_other_weights(primary, &former))
        ereport(ERROR, errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                errmsg("the rows' keys of index \"%s\" were built with another version of its collation",
                       RelationGetRelationName(primary)),
                errhint("Run REINDEX INDEX without CONCURRENTLY."));
    IndexInfo *info = index_info_of(primary);
    for (int i = 0; i < primary->rd_index->indnkeyatts; i++) {
        if (kept_form(former.columns[i], form_of_new_index(primary, info, i)).form == FORM_BESIDE) return true;
    }
    return false;
}

static bool is_reindexed(void) {
    return statement_is(T_ReindexStmt) || statement_is(T_VacuumStmt) || statement_is(T_ClusterStmt);
}

static RowKeys before_copy(Relation table, Relation copy) {
    Oid oid = RelationGetPrimaryKeyIndex(table, false);
    if (!is_reindexed() || !OidIsValid(oid) || !copy->rd_index->indisunique || !index_is_searchable(copy))
        return (RowKeys){0};
    Relation primary = index_open(oid, AccessShareLock);
    /* If the primary key has entries, nothing tells its copy from that of another unique index. That does no harm. */
    RowKeys keys = {.is_replaced = !layout_of_index(primary)->holds_rows, true, {.format = FORMAT_SECONDARY}};
    if (oid == copied_key) {
        descriptor_change_format(primary, FORMAT_ROWS);
        keys = (RowKeys){true, true, descriptor_of(primary)};
    }
    index_close(primary, AccessShareLock);
    return keys;
}

RowKeys row_keys_before_build(Relation table, Relation index, bool is_concurrent) {
    if (is_concurrent) return before_copy(table, index);
    if (!index->rd_index->indisprimary || !ReindexIsProcessingIndex(RelationGetRelid(index))) return (RowKeys){0};
    /* PostgreSQL has dropped the index's former storage last. */
    RelFileLocator *dropped;
    if (smgrGetPendingDeletes(true, &dropped) == 0)
        elog(ERROR, "index \"%s\" is rebuilt in its former storage", RelationGetRelationName(index));
    RowKeys keys = {.is_replaced = true};
    keys.is_known = descriptor_of_former(index, dropped[0].relNumber, &keys.former);
    return keys;
}

/* Whether a border is a text without weights. Only the string's end then has a zero (scalars.c). */
static bool is_plain_text(Bytes border, bool is_descending) {
    int start = SPACE_BYTES + 1;
    const char *zero =
        border.length > start ? memchr(border.data + start, is_descending ? 0xff : 0, border.length - start) : NULL;
    return zero && zero + 2 == border.data + border.length;
}

/* A table's new storage inherits the borders that a user has set, which are bytes of the former keys' first column. Rows
 * with weights would lie on any side of a border without, and so leave their place.
 */
static bool has_borders_without_weights(Relation table, Relation index) {
    /* New storage gets its ranges only later, so ask for those of the committed one. */
    HeapTuple row = catalog_stored_row(MyDatabaseId, RelationRelationId, RelationGetRelid(table), MOMENT_NEWEST);
    if (!row) return false;
    Bytes space = space_of(MyDatabaseId, ((Form_pg_class)GETSTRUCT(row))->relfilenode);
    Reply ranges = gateway_shards(SHARDS_SHOW, &space, 1);
    for (int at = 0; ranges.shard_count > 0 && at < ranges.count; at += SHARD_CELLS) {
        if (is_plain_text(ranges.cells[at], index->rd_indoption[0] & INDOPTION_DESC)) return true;
    }
    return false;
}

static bool has_same_row_keys(Relation index, const SpaceDescriptor *former, const SpaceDescriptor *newest) {
    for (int i = 0; i < index->rd_index->indnkeyatts; i++) {
        ColumnForm before = former->columns[i], now = newest->columns[i];
        if ((before.form == FORM_WEIGHED) != (now.form == FORM_WEIGHED) || before.encoding != now.encoding)
            return false;
    }
    return true;
}

bool row_keys_describe(Relation table, Relation index, bool is_concurrent, const RowKeys *keys) {
    SpaceDescriptor descriptor = descriptor_for_index(index);
    const SpaceDescriptor *former = &keys->former;
    bool stays = is_reindexed() && !statement_is(T_ClusterStmt);
    bool needs_move = true;
    if (!keys->is_replaced || !keys->is_known) {
        needs_move = keys->is_replaced || !is_reindexed();
    } else if (!held_rows(index, former)) {
        if (stays && is_exact(index, &descriptor)) descriptor.format = FORMAT_SECONDARY;
    } else if (!has_other_weights(index, former)) {
        bool is_same = has_same_row_keys(index, former, &descriptor);
        if (is_same || stays) {
            for (int i = 0; i < index->rd_index->indnkeyatts; i++)
                descriptor.columns[i] = kept_form(former->columns[i], descriptor.columns[i]);
            descriptor.format = is_concurrent ? FORMAT_ROWS : FORMAT_PLAIN;
            needs_move = !is_reindexed();
        }
    }
    bool weighs_rows = needs_move && index->rd_index->indisprimary && descriptor.format == FORMAT_PLAIN &&
                       is_exact(index, &descriptor) && descriptor.columns->form == FORM_WEIGHED &&
                       !descriptor.columns->encoding;
    if (weighs_rows && has_borders_without_weights(table, index)) descriptor.columns->form = FORM_BESIDE;
    descriptor_give_to_copy(index, &descriptor);
    return needs_move;
}
