/* Builds indexes, and copies tables to new storage.
 *
 * A build reads the newest rows, since its lock keeps writers out, sorts the new keys, and loads them in order. The
 * build of a primary key moves the rows themselves to a new space, and then builds the other indexes anew.
 *
 * With CONCURRENTLY it reads the rows of one moment. PostgreSQL then marks the index as ready, and waits until all
 * writers maintain it. The validation compares index and table as of a second moment, and index_validation.c mends what
 * differs.
 */

#include "builds.h"

#include "../base/relations.h"
#include "../format/index_entries.h"
#include "../format/index_formats.h"
#include "../format/keys.h"
#include "../format/terms.h"
#include "../transaction/descriptors.h"
#include "../transaction/lock_broadcasts.h"
#include "../transaction/oids.h"
#include "../transaction/placement.h"
#include "../transaction/statement.h"
#include "conflicts.h"
#include "entries.h"
#include "index_validation.h"
#include "kmeans.h"
#include "long_values.h"
#include "row_keys.h"
#include "unique_checks.h"

#include "access/table.h"
#include "access/xact.h"
#include "catalog/index.h"
#include "commands/defrem.h"
#include "commands/trigger.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/tuplesort.h"
#include "utils/typcache.h"

/* The sort has one bytea for each row or term: its key without the space, its value, and this. No key begins
 * another.
 */
typedef struct {
    int key_bytes;
    int unique_bytes; /* The first bytes of the key that a duplicate would share, or 0. */
} Tail;

typedef struct {
    Relation table;
    Relation index;
    IndexLayout *layout;
    ReadView view;
    Tuplesortstate *sort;
    Pair sorted; /* What the sort has last given, and its tail. */
    Tail tail;
    StringInfoData last; /* The unique bytes of the last sorted row. */
    IndexBuildResult *counts;
    bool allows_duplicates; /* VACUUM FULL and CLUSTER do in an index that stays invalid. */
    VectorSample *sample;
    ListTally *tallies; /* Those of new centres, which the sort fills in; or NULL. */
} Build;

Bytes build_new_space(Relation relation) {
    oids_skip_taken(MyDatabaseId);
    RelationSetNewRelfilenumber(relation, relation->rd_rel->relpersistence);
    buffer_make_space(relation_space(relation));
    return relation_space(relation);
}

static Bytes successor_with(Relation relation, SpaceDescriptor descriptor) {
    Bytes former = relation_space(relation);
    Bytes space = build_new_space(relation);
    descriptor_give_to_copy(relation, &descriptor);
    if (!relation->rd_index) long_values_move(relation, former);
    return space;
}

Bytes build_successor(Relation relation) { return successor_with(relation, descriptor_of(relation)); }

void build_put(Bytes key, Bytes value) {
    const Space *space = buffer_space(key);
    if (!space_is_private(space)) elog(ERROR, "cannot build in storage that other transactions use");
    transaction_put(key, value);
    /* Other spaces may crowd the buffer, but only this one grows. */
    if (space->written_bytes >= LOAD_BYTES) buffer_relieve(key);
}

void build_finish(Bytes space, Bytes source) {
    Assert(space_is_private(buffer_space(space)));
    buffer_relieve(space);
    buffer_space(space)->first_reader = GetCurrentCommandId(false);
    transaction_fill_from(space, source);
}

static void sort_pair(Build *build, Pair pair, int unique_bytes) {
    Size bytes = VARHDRSZ + pair.key.length + pair.value.length + sizeof(Tail);
    bytea *item = palloc(bytes);
    SET_VARSIZE(item, bytes);
    char *end = mempcpy(mempcpy(VARDATA(item), pair.key.data, pair.key.length), pair.value.data, pair.value.length);
    memcpy(end, &(Tail){pair.key.length, unique_bytes}, sizeof(Tail));
    tuplesort_putdatum(build->sort, PointerGetDatum(item), false);
}

static bool next_sorted(Build *build) {
    Datum item;
    if (!tuplesort_getdatum(build->sort, true, false, &item, &(bool){false}, NULL)) return false;
    Bytes both = {VARDATA(DatumGetPointer(item)), VARSIZE(DatumGetPointer(item)) - VARHDRSZ - sizeof(Tail)};
    memcpy(&build->tail, both.data + both.length, sizeof(Tail));
    build->sorted = (Pair){{both.data, build->tail.key_bytes}, bytes_from(both, build->tail.key_bytes)};
    return true;
}

/* A version stands for one key, so a row with another key is another version. */
static Bytes as_new_version(Bytes value) {
    RowHead head = row_new_head();
    return bytes_join((Bytes){(char *)&head, sizeof head}, bytes_from(value, sizeof head));
}

static void sort_row(Build *build, Row row, TupleTableSlot *slot) {
    IndexLayout *layout = build->layout;
    IndexValues own;
    if (!layout_values(layout, slot, &own)) return;
    Bytes key = key_of_values(layout, own.values, own.nulls);
    bool is_unique =
        layout_constrains(layout, own.nulls) && !layout->info->ii_ExclusionOps && !build->allows_duplicates;
    Pair pair = {bytes_from(key_of_entry(layout, key, own.nulls, row.key), SPACE_BYTES),
                 layout->holds_rows ? as_new_version(row.value) : bytes_from(row.key, SPACE_BYTES)};
    sort_pair(build, pair, is_unique ? key.length - SPACE_BYTES : 0);
    if (layout->order && layout->has_entries) {
        Pair entry = entry_of_values(layout->order, own.values, own.nulls, row.key);
        sort_pair(build, (Pair){bytes_from(entry.key, SPACE_BYTES), entry.value}, 0);
    }
    build->counts->index_tuples++;
}

static void sort_entry(Build *build, Row row, TupleTableSlot *slot) {
    Pair entry = entry_of_slot(build->layout, slot, row.key);
    if (!entry.key.data) return;
    if (build->tallies) list_tally_add(&build->tallies[list_of_entry(entry)], build->layout, entry);
    sort_pair(build, (Pair){bytes_from(entry.key, SPACE_BYTES), entry.value}, 0);
    build->counts->index_tuples++;
}

static void sort_terms(Build *build, Row row, TupleTableSlot *slot) {
    Keys terms = terms_of_row(build->layout, slot, row.key);
    Bytes value = terms.count > 0 ? terms_value(build->layout, build->table, row) : NO_BYTES;
    for (int i = 0; i < terms.count; i++) sort_pair(build, (Pair){bytes_from(terms.keys[i], SPACE_BYTES), value}, 0);
    build->counts->index_tuples += terms.count > 0;
}

static void read_rows(Build *build, void (*visit)(Build *, Row, TupleTableSlot *)) {
    TupleTableSlot *slot = MakeSingleTupleTableSlot(RelationGetDescr(build->table), &TTSOpsHeapTuple);
    Cursor *cursor = cursor_over(build->table, relation_space(build->table));
    /* Without writers any new moment has the newest rows. It may use the cache, and one for each page needs no history.
     */
    bool is_newest = *build->view.moment == MOMENT_NEWEST;
    Moment moment = moment_open();
    cursor->view = (ReadView){is_newest ? &moment : build->view.moment, build->view.command};
    scratch_begin();
    for (const Row *row; (row = cursor_step(cursor, ForwardScanDirection)); build->counts->heap_tuples++) {
        row_show(RelationGetRelid(build->table), row->value, NULL, slot);
        visit(build, *row, slot);
        MemoryContextReset(CurrentMemoryContext);
        if (cursor->position == cursor->count) moment = moment_open();
    }
    scratch_end();
    ExecDropSingleTupleTableSlot(slot);
    cursor_close(cursor);
}

static void sort_by(Build *build, void (*sort)(Build *, Row, TupleTableSlot *)) {
    Oid less = lookup_type_cache(BYTEAOID, TYPECACHE_LT_OPR)->lt_opr;
    build->sort = tuplesort_begin_datum(BYTEAOID, less, InvalidOid, false, maintenance_work_mem, NULL, TUPLESORT_NONE);
    initStringInfo(&build->last);
    read_rows(build, sort);
    tuplesort_performsort(build->sort);
}

static void sort_rows(Build *build) {
    IndexLayout *layout = build->layout;
    sort_by(build, layout_has_terms(layout) ? sort_terms : layout->payload_bytes > 0 ? sort_entry : sort_row);
}

static void sample_row(Build *build, Row row, TupleTableSlot *slot) {
    IndexValues own;
    if (layout_values(build->layout, slot, &own) && !own.nulls[0]) kmeans_add(build->sample, own.values[0]);
}

static void put_centres(Bytes space, const Centres *centres) {
    build_put(centres_key(space, 0), (Bytes){(char *)&centres->head, sizeof centres->head});
    for (int at = 0; at < centres->body.length; at += CENTRES_PIECE_BYTES) {
        Bytes piece = {centres->body.data + at, Min(centres->body.length - at, CENTRES_PIECE_BYTES)};
        build_put(centres_key(space, 1 + at / CENTRES_PIECE_BYTES), piece);
    }
}

/* Trains a vector index in a first pass, whose rows need not be of one moment, and then sorts the entries. */
static void sort_vectors(Build *build) {
    Build sampling = {
        .table = build->table, .layout = build->layout, .view = view_newest(), .counts = &(IndexBuildResult){0}};
    sampling.sample = kmeans_begin(&build->layout->vectors);
    read_rows(&sampling, sample_row);
    Centres *centres = kmeans_finish(sampling.sample);
    /* These centres end with the build, so nobody else may get this layout. */
    layouts_outdate();
    build->layout->centres = centres;
    build->tallies = centres ? centres->tallies : NULL;
    sort_rows(build);
    if (centres) put_centres(build->layout->space, centres);
    layouts_outdate();
}

/* Whether the unique columns of the sorted row have the same bytes as those of the one before. */
static bool repeats_last(Build *build) {
    Bytes unique = {build->sorted.key.data, build->tail.unique_bytes};
    bool repeats = unique.length > 0 && bytes_equal(unique, (Bytes){build->last.data, build->last.len});
    resetStringInfo(&build->last);
    appendBinaryStringInfo(&build->last, unique.data, unique.length);
    return repeats;
}

/* Whether the next sorted row is a duplicate. `own` gets the values of a duplicate. */
static bool is_duplicate(Build *build, Bytes value, IndexValues *own) {
    if (!repeats_last(build)) return false;
    IndexLayout *layout = build->layout;
    Row row = {.value = value};
    if (layout->has_entries) {
        row.key = bytes_join(relation_space(build->table), value);
        row.value = transaction_get_one(build->view, row.key);
    }
    layout_values(layout, row_slot(build->table, row.value), own);
    return layout->is_strict ||
           entry_find_twin(build->table, build->index, build->view, own->values, own->nulls, row.key).value.data;
}

static void load_sorted(Build *build, Bytes space, Bytes source) {
    scratch_begin();
    while (next_sorted(build)) {
        IndexValues own;
        if (is_duplicate(build, build->sorted.value, &own))
            report_duplicate(build->table, build->layout->index, own.values, own.nulls, true);
        build_put(bytes_join(space, build->sorted.key), build->sorted.value);
        MemoryContextReset(CurrentMemoryContext);
    }
    scratch_end();
    tuplesort_end(build->sort);
    build_finish(space, source);
}

static void rebuild(Relation table, Oid index) {
    Relation opened = index_open(index, AccessExclusiveLock);
    build_new_space(opened);
    /* PostgreSQL calls the index's functions as the table's owner. */
    index_build(table, opened, index_info_of(opened), true, false);
    index_close(opened, NoLock);
}

/* Scans and deferred checks know rows by their old keys. PostgreSQL rules both out only for the altered table itself,
 * and not for a partition.
 */
static void check_unused(Relation table) {
    if (!AfterTriggerPendingOnRel(RelationGetRelid(table)) && !borrowed_rows_exist_for(RelationGetRelid(table))) return;
    ereport(ERROR, errcode(ERRCODE_OBJECT_IN_USE),
            errmsg("cannot add a primary key to \"%s\" while it has pending trigger events or active queries",
                   RelationGetRelationName(table)),
            errhint("Run SET CONSTRAINTS ALL IMMEDIATE and close the table's cursors first."));
}

/* Fills the empty space of a primary key that holds the rows, if it has order entries. */
static void fill_order_entries(Build build) {
    build.layout = layout_of_index(build.index)->order;
    if (!build.layout) return;
    *build.counts = (IndexBuildResult){0};
    sort_rows(&build);
    load_sorted(&build, build.layout->space, relation_space(build.table));
}

/* A rebuild of the primary key would move the rows once more. */
static void renew_order_entries(Relation table, Oid primary) {
    Relation index = index_open(primary, AccessExclusiveLock);
    build_successor(index);
    fill_order_entries((Build){table, index, .view = view_newest(), .counts = &(IndexBuildResult){0}});
    index_close(index, NoLock);
}

/* Loads the sorted rows into a new space, and builds the table's indexes anew. */
static void move_sorted_rows(Build *build, SpaceDescriptor descriptor) {
    Relation table = build->table;
    Bytes source = relation_space(table);
    Space *former = buffer_space(source);
    load_sorted(build, successor_with(table, descriptor), source);
    /* PostgreSQL rewrites nothing here, so earlier snapshots would still find their rows. */
    if (!former || former->past != PAST_NONE) buffer_space(relation_space(table))->past = PAST_UNKNOWN;
    foreach_ptr(IndexLayout, layout, layout_of_table(table)->indexes) {
        if (ReindexIsProcessingIndex(layout->index) ||
            (build->index && layout->index == RelationGetRelid(build->index)))
            continue;
        if (layout->is_order && layout->is_primary) renew_order_entries(table, layout->index);
        else rebuild(table, layout->index);
    }
}

static void sort_converted(Build *build, Row row, TupleTableSlot *slot) {
    Bytes key = key_converted(row.key, key_bucket(row.key) < 0);
    if (key.length > KEY_BYTES_MAX / 2)
        ereport(ERROR, errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
                errmsg("a primary key of \"%s\" is too long to be spread", RelationGetRelationName(build->table)));
    sort_pair(build, (Pair){bytes_from(key, SPACE_BYTES), as_new_version(row.value)}, 0);
}

void build_spread(Relation table, bool is_spread) {
    SpaceDescriptor descriptor = descriptor_of(table);
    Assert(descriptor.is_spread != is_spread);
    descriptor.is_spread = is_spread;
    scratch_begin();
    Build build = {.table = table, .view = view_newest(), .counts = &(IndexBuildResult){0}};
    sort_by(&build, sort_converted);
    move_sorted_rows(&build, descriptor);
    scratch_end();
}

static void rekey(Build *build) {
    Assert(build->layout->holds_rows);
    Relation table = build->table;
    check_unused(table);
    LockRelation(table, AccessExclusiveLock);
    sort_rows(build);
    move_sorted_rows(build, descriptor_of(table));
    if (!statement_is(T_AlterTableStmt)) return;
    MemoryContext caller = MemoryContextSwitchTo(current_statement->memory);
    current_statement->rekeyed = lappend_oid(current_statement->rekeyed, RelationGetRelid(table));
    MemoryContextSwitchTo(caller);
}

static bool is_untouched(const Space *space) {
    return space_is_private(space) && !space->last_loaded.data && space->item_count == 0;
}

static void fill_index(Build *build, bool needs_move) {
    build->layout = layout_of_index(build->index);
    if (build->layout->has_entries) {
        if (build->layout->format == FORMAT_LISTS) sort_vectors(build);
        else sort_rows(build);
        load_sorted(build, build->layout->space, relation_space(build->table));
        return;
    }
    if (needs_move) rekey(build);
    else build->counts->heap_tuples = -1;
    fill_order_entries(*build);
}

static bool has_order_entries(Relation index) {
    SpaceDescriptor descriptor = descriptor_of(index);
    for (int i = 0; i < index->rd_index->indnkeyatts; i++) {
        if (descriptor.columns[i].form == FORM_BESIDE) return true;
    }
    return false;
}

/* A table may have been placed by value before its key had order entries, or while these had other weights. Inheriting
 * from the index's former storage wouldn't place them then.
 */
static void place_order_entries(IndexLayout *layout) {
    Space *of_keys = buffer_space(layout->space), *of_entries = buffer_space(layout->order->space);
    if (space_is_private(of_keys)) buffer_place(of_keys, NO_BYTES);
    if (!placement_is_by_value(layout)) return;
    buffer_place(of_entries, NO_BYTES);
    placement_note(layout->index, layout->order->space);
    of_entries->is_moving |= placement_follow(layout);
}

/* Only a new index warns. A rewrite or a REINDEX would repeat what the user can no longer choose. */
static void warn_if_unordered(Relation index, const IndexInfo *info) {
    bool is_new = info->ii_Concurrent ? statement_is(T_IndexStmt) : index->rd_createSubid != InvalidSubTransactionId;
    if (index->rd_amhandler != F_BTHANDLER || !is_new || ReindexIsProcessingIndex(RelationGetRelid(index))) return;
    for (int i = 0; i < index->rd_index->indnkeyatts; i++) {
        if (!column_stays_unordered(index, info, i)) continue;
        Oid collation = index->rd_indcollation[i];
        ereport(
            WARNING, errcode(ERRCODE_WARNING),
            errmsg("in OuroDB, index \"%s\" gives no order and no ranges for column \"%s\"",
                   RelationGetRelationName(index), NameStr(TupleDescAttr(RelationGetDescr(index), i)->attname)),
            OidIsValid(collation) && !get_collation_isdeterministic(collation)
                ? errdetail("Its keys can't follow the nondeterministic collation \"%s\".",
                            get_collation_name(collation))
                : errdetail("Its keys can't follow this order of type %s.",
                            format_type_be(index_column_type(index, i))),
            errhint(
                "A query that sorts by this column, or bounds it, reads all rows that its other conditions leave."));
    }
}

bool build_fills(Relation index) { return index_newest_format(index) != FORMAT_EMPTY; }

IndexBuildResult *build_index(Relation table, Relation index, IndexInfo *info) {
    Build build = {.table = table, .index = index, .counts = palloc0_object(IndexBuildResult)};
    if (!build_fills(index)) {
        if (statement_is(T_IndexStmt))
            ereport(WARNING, errcode(ERRCODE_WARNING),
                    errmsg("OuroDB accepts the %s index \"%s\", but no query will use it",
                           get_am_name(index->rd_rel->relam), RelationGetRelationName(index)));
        descriptor_give_to_copy(index, &(SpaceDescriptor){.format = FORMAT_EMPTY});
        build.counts->heap_tuples = -1;
        return build.counts;
    }
    if (info->ii_Concurrent) lock_broadcasts_await_lockers();
    scratch_begin();
    build.allows_duplicates = !info->ii_Unique && !index->rd_index->indisvalid;
    build.view = info->ii_Concurrent ? view_of(SnapshotSelf) : view_newest();
    warn_if_unordered(index, info);
    RowKeys keys = row_keys_before_build(table, index, info->ii_Concurrent);
    Space *space = buffer_space(relation_space(index));
    /* TRUNCATE empties the indexes of a table with new storage in place, also those whose own storage is old. */
    if (space ? !is_untouched(space) : !relation_has_new_storage(index) && !info->ii_Concurrent) build_new_space(index);
    else if (!space) buffer_make_space(relation_space(index));
    bool needs_move = row_keys_describe(table, index, info->ii_Concurrent, &keys);
    if (index_is_gin(index)) layout_of_index(index); /* Refuses terms without an order, also for an empty table. */
    if (has_order_entries(index) && placement_is_used()) place_order_entries(layout_of_index(index));
    /* Earlier snapshots may find rows in a table that CLUSTER has found empty, and must not seek them by new keys. */
    bool changes_keys = needs_move && keys.is_replaced && statement_is(T_ClusterStmt);
    if (changes_keys || !is_untouched(buffer_space(relation_space(table)))) fill_index(&build, needs_move);
    /* PostgreSQL checks the constraint next, and tells a row from its conflicts by the ctid. */
    if (info->ii_ExclusionOps) current_statement->keeping = KEEP_IDENTITY;
    scratch_end();
    return build.counts;
}

/* `repairs` has those of the index's entries, and then those of its order entries. */
static void repair(const Build *build, Repairs *repairs[2], Pair entry) {
    repairs_add(repairs[build->layout->order && key_is_of_order(entry.key)], entry);
}

static void compare_sorted(Build *build, Repairs *repairs[2]) {
    Cursor *cursor = cursor_over(build->table, build->layout->space);
    cursor->view = build->view;
    const Pair *stored = cursor_step(cursor, ForwardScanDirection);
    while (stored && build->layout->format == FORMAT_LISTS && key_is_of_centres(stored->key))
        stored = cursor_step(cursor, ForwardScanDirection);
    while (next_sorted(build)) {
        scratch_begin();
        Pair wanted = {bytes_join(build->layout->space, build->sorted.key), build->sorted.value};
        for (; stored && bytes_compare(stored->key, wanted.key) < 0; stored = cursor_step(cursor, ForwardScanDirection))
            repair(build, repairs, *stored);
        /* An outdated stamp only has the executor test the row. */
        bool is_stored = stored && bytes_equal(stored->key, wanted.key) &&
                         (build->layout->has_stamps || bytes_equal(stored->value, wanted.value));
        if (is_stored) stored = cursor_step(cursor, ForwardScanDirection);
        IndexValues own;
        /* Different values can give the same entry, so a row may have become a duplicate under its old one. */
        bool has_twin = build->layout->is_guarded && is_duplicate(build, wanted.value, &own);
        if (!is_stored || has_twin) repair(build, repairs, wanted);
        scratch_end();
    }
    for (; stored; stored = cursor_step(cursor, ForwardScanDirection)) repair(build, repairs, *stored);
    cursor_close(cursor);
    tuplesort_end(build->sort);
}

void build_validate(Relation table, Relation index, IndexInfo *info, Snapshot snapshot, ValidateIndexState *state) {
    if (!index_is_usable(index)) return;
    lock_broadcasts_await_lockers();
    lock_broadcasts_note_validation();
    scratch_begin();
    Build build = {table, index, layout_of_index(index), view_of(SnapshotSelf), .counts = &(IndexBuildResult){0}};
    if (build.layout->holds_rows && build.layout->order) build.layout = build.layout->order;
    IndexLayout *order = build.layout->order;
    Repairs *repairs[] = {repairs_create(table, index, build.layout),
                          order ? repairs_create(table, index, order) : NULL};
    sort_rows(&build);
    compare_sorted(&build, repairs);
    repairs_carry_out(repairs[0]);
    if (order) repairs_carry_out(repairs[1]);
    scratch_end();
    /* PostgreSQL drops this snapshot next, and waits for all up to its xmin. Any until now may lack a repair. */
    snapshot->xmin = ReadNextTransactionId();
}

double build_copy(Relation from, Relation to) {
    if (descriptor_of(from).is_spread != descriptor_of(to).is_spread) elog(ERROR, "a table's copy has other buckets");
    TupleDesc columns = RelationGetDescr(from);
    Cursor *cursor = cursor_over(from, relation_space(from));
    double count = 0;
    for (const Row *row; (row = cursor_step(cursor, ForwardScanDirection)); count++) {
        scratch_begin();
        TupleTableSlot *slot = row_slot(from, row->value);
        slot_getallattrs(slot);
        for (int i = 0; i < columns->natts; i++) slot->tts_isnull[i] |= TupleDescCompactAttr(columns, i)->attisdropped;
        HeapTuple tuple = heap_form_tuple(columns, slot->tts_values, slot->tts_isnull);
        Bytes key = bytes_join(relation_space(to), bytes_from(row->key, SPACE_BYTES));
        build_put(key, long_values_rewrite(from, to, tuple, row->value));
        scratch_end();
    }
    cursor_close(cursor);
    build_finish(relation_space(to), relation_space(from));
    buffer_copies_space(relation_space(to), relation_space(from));
    /* PostgreSQL now forgets the defaults of added columns, which the old rows lack. */
    if (columns->constr && columns->constr->missing) buffer_space(relation_space(to))->past = PAST_UNKNOWN;
    return count;
}

static void rebuild_outdated(Oid index) {
    CommandCounterIncrement();
    Relation table = table_open(IndexGetRelation(index, false), AccessExclusiveLock);
    rebuild(table, index);
    table_close(table, NoLock);
}

/* ALTER COLUMN TYPE drops indexes and brings them back with their storage, perhaps after the rows got new keys. */
static bool has_returned(Relation rekeyed, const IndexLayout *layout) {
    /* The rows' move has filled these, in a space that is a little older than theirs. */
    if (layout->is_primary && layout->is_order) return false;
    Space *space = buffer_space(layout->space);
    return !space || space->serial < buffer_space(relation_space(rekeyed))->serial;
}

static void rebuild_returned(Oid oid) {
    Relation table = table_open(oid, NoLock);
    foreach_ptr(IndexLayout, layout, layout_of_table(table)->indexes) {
        if (has_returned(table, layout)) rebuild(table, layout->index);
    }
    table_close(table, NoLock);
}

bool build_is_due(Relation table, Relation index) {
    for (Statement *statement = current_statement; statement; statement = statement->outer) {
        if (statement->kind != T_AlterTableStmt) continue;
        if (list_member_oid(statement->outdated_indexes, RelationGetRelid(index))) return true;
        if (list_member_oid(statement->rekeyed, RelationGetRelid(table)) && has_returned(table, layout_of_index(index)))
            return true;
    }
    return false;
}

void build_after_alter(void) {
    Assert(statement_is(T_AlterTableStmt));
    foreach_oid(index, current_statement->outdated_indexes) rebuild_outdated(index);
    foreach_oid(table, current_statement->rekeyed) rebuild_returned(table);
}
