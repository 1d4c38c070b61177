/* Locks the parents of new and changed rows, and fetches and locks the children of deleted and changed ones, in batches.
 *
 * PostgreSQL's own trigger then runs for each row, and finds its locks in the buffer and its rows in the cache. So rows
 * may share a key, or refer to each other.
 *
 * PostgreSQL's queue of events is private, so a batch has to guess the coming rows. New versions get their ctids in the
 * queue's order. Old versions don't, since a join may change rows in another order than it has read them. So this file
 * keeps a list of the parents that each table has lost.
 */

#include "postgres.h"

#include "foreign_keys.h"

#include "../base/builtins.h"
#include "../base/internals.h"
#include "../base/relations.h"
#include "../scan/partitions.h"
#include "../scan/prefetch.h"
#include "../transaction/buffer.h"
#include "../transaction/statement.h"
#include "child_search.h"
#include "entries.h"
#include "key_casts.h"
#include "period_parents.h"
#include "rechecks.h"
#include "unique_checks.h"

#include "access/genam.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/pg_constraint.h"
#include "commands/trigger.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "storage/proc.h"
#include "utils/datum.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

/* After so many other rows without a break, the trigger's are taken to have ended. */
enum { STRANGERS_MAX = 32 };

/* A round that meets a held row, or more children than one page has, is tried again with so many times fewer rows. */
enum { ROUND_SHRINKAGE = 4 };

/* How the rows of a trigger's table lead to keys of an index on the other table. */
typedef struct {
    int count;
    Bitmapset *key;  /* All of the trigger table's columns in the foreign key. */
    bool has_period; /* The last of these is a PERIOD. */
    AttrNumber own[INDEX_MAX_KEYS];
    AttrNumber other[INDEX_MAX_KEYS];
    Oid equalities[INDEX_MAX_KEYS]; /* Each compares a parent's value with a child's. */
    Oid parents_index;
    Oid index;                          /* The one that the batch searches. */
    AttrNumber columns[INDEX_MAX_KEYS]; /* The trigger table's columns, in the index's order. */
    Oid operators[INDEX_MAX_KEYS];      /* Their equalities, in that order. */
    Oid types[INDEX_MAX_KEYS];          /* The types of their values, after these casts. */
    KeyCast casts[INDEX_MAX_KEYS];
} Link;

/* The coming rows of a trigger, and their parents or children. */
typedef struct {
    const TriggerData *event;
    bool is_of_parents; /* The trigger's rows are parents. */
    const ItemPointerData *ctids;
    int count;
    ReadView view;
    Rows others;
    bool
        changes_keys; /* The children's columns lie in unique indexes, so an update of them takes the strongest lock. */
    bool is_overfull; /* The other table has more of their rows than a batch fetches. */
    bool are_apart;   /* As in child_search. */
} Round;

/* The old versions of one table's parents, in the order in which the transaction has deleted or changed them. */
typedef struct {
    Oid table;
    ItemPointerData *ctids;
    int count;
    int room;
} Parents;

/* How far a parents' trigger has come in its table's list. This lasts while its events fire. */
typedef struct {
    int position;
    int round_end;
    int round_rows_max;
    bool are_apart;
} Progress;

static List **parents_of_tables(void) {
    static LocalTransactionId transaction;
    static List *all;
    if (transaction != MyProc->vxid.lxid) all = NIL;
    transaction = MyProc->vxid.lxid;
    return &all;
}

static Parents *parents_of(Relation table) {
    foreach_ptr(Parents, parents, *parents_of_tables()) {
        if (parents->table == RelationGetRelid(table)) return parents;
    }
    return NULL;
}

static bool is_referred_to(Relation table) {
    for (int i = 0; table->trigdesc && i < table->trigdesc->numtriggers; i++) {
        if (RI_FKey_trigger_type(table->trigdesc->triggers[i].tgfoid) == RI_TRIGGER_PK) return true;
    }
    return false;
}

void foreign_keys_note_parent(Relation table, ItemPointer ctid) {
    if (!is_referred_to(table)) return;
    Parents *parents = parents_of(table);
    if (!parents) {
        MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
        parents = palloc_object(Parents);
        *parents = (Parents){RelationGetRelid(table), palloc_object(ItemPointerData), .room = 1};
        *parents_of_tables() = lappend(*parents_of_tables(), parents);
        MemoryContextSwitchTo(caller);
    }
    if (parents->count == NOTED_PARENTS_MAX) return;
    if (parents->count == parents->room) {
        parents->ctids = repalloc_array(parents->ctids, ItemPointerData, 2 * parents->room);
        parents->room *= 2;
    }
    parents->ctids[parents->count++] = *ctid;
}

/* Returns the write that has ended a version, if that is the newest write of its key. */
static Write *end_of(Row row) {
    BufferItem *item = row.value.data ? buffer_find(row.key) : NULL;
    if (!item || !item->write || (!item->write->older && !item->grant)) return NULL;
    return row_is_version(row, item->write->older ? item->write->older->value : item->grant->stored) ? item->write
                                                                                                     : NULL;
}

/* Whether the trigger of a new version's foreign key is still going to get this row, as it gets the first. */
static bool awaits_check(const TriggerData *event, Row row, Row first) {
    if (!row.value.data) return false;
    BufferItem *item = buffer_find(row.key);
    Write *write = item ? item->write : NULL;
    bool is_due = event->tg_trigger->tgdeferrable ||
                  row_fields(row.value).t_field3.t_cid == row_fields(first.value).t_field3.t_cid;
    return is_due && row_is_own(row.value) && row_is_first(row.value) == TRIGGER_FIRED_BY_INSERT(event->tg_event) &&
           (!write || row_is_version(row, write->value));
}

/* The check's row, and the next ones that it will get. Returns their count. */
static int list_coming(const TriggerData *event, ItemPointerData *ctids, int check_count) {
    ItemPointerData ctid = (TRIGGER_FIRED_BY_UPDATE(event->tg_event) ? event->tg_newslot : event->tg_trigslot)->tts_tid;
    Row first = ctid_row(event->tg_relation, &ctid);
    if (!awaits_check(event, first, first)) return 0;
    int count = 0;
    int count_max = Min(BATCH_KEYS_MAX, BATCH_CLAIMS_MAX / Max(check_count, 1));
    ctids[count++] = ctid;
    for (int strangers = 0; count < count_max && strangers < STRANGERS_MAX && ctid_advance(&ctid);) {
        scratch_begin();
        strangers = awaits_check(event, ctid_row(event->tg_relation, &ctid), first) ? 0 : strangers + 1;
        scratch_end();
        if (strangers == 0) ctids[count++] = ctid;
    }
    return count;
}

static Bitmapset *set_of_columns(const AttrNumber *numbers, int count) {
    Bitmapset *columns = NULL;
    for (int i = 0; i < count; i++) columns = bms_add_member(columns, numbers[i] - FirstLowInvalidHeapAttributeNumber);
    return columns;
}

/* Returns the other table, or InvalidOid. */
static Oid read_constraint(const Round *round, Oid constraint, Link *link) {
    HeapTuple row = SearchSysCache1(CONSTROID, ObjectIdGetDatum(constraint));
    if (!row) return InvalidOid;
    Form_pg_constraint form = (Form_pg_constraint)GETSTRUCT(row);
    bool is_parent = round->is_of_parents;
    Oid other = InvalidOid;
    if (form->contype == CONSTRAINT_FOREIGN &&
        (is_parent ? form->confrelid : form->conrelid) == RelationGetRelid(round->event->tg_relation)) {
        other = is_parent ? form->conrelid : form->confrelid;
        link->parents_index = form->conindid;
        DeconstructFkConstraintRow(row, &link->count, is_parent ? link->other : link->own,
                                   is_parent ? link->own : link->other, link->equalities, NULL, NULL, NULL, NULL);
        link->has_period = form->conperiod;
        link->key = set_of_columns(link->own, link->count);
    }
    ReleaseSysCache(row);
    return other;
}

static Oid type_of_column(Relation table, AttrNumber number) {
    Oid type = getBaseType(TupleDescAttr(RelationGetDescr(table), number - 1)->atttypid);
    return type == VARCHAROID ? TEXTOID : type;
}

/* Lets the keys have the foreign key's column `at` in a position. Returns whether an index of the other table can find
 * these values. That isn't so if the query casts the index's column, or if a batch can't foresee the cast of a value.
 */
static bool place_column(const Round *round, Link *link, Relation other, int position, int at) {
    Oid own_type = type_of_column(round->event->tg_relation, link->own[at]);
    Oid other_type = type_of_column(other, link->other[at]);
    KeyCast cast = round->is_of_parents ? key_cast_of(link->equalities[at], own_type, other_type)
                                        : key_cast_of(link->equalities[at], other_type, own_type);
    link->columns[position] = link->own[at];
    link->operators[position] = link->equalities[at];
    link->casts[position] = round->is_of_parents ? (KeyCast){.type = own_type} : cast;
    link->types[position] = link->casts[position].type;
    return round->is_of_parents ? cast.type == other_type : OidIsValid(cast.type);
}

/* Whether the index begins with the key's columns. If so, the link takes their order. */
static bool fits_index(const Round *round, Link *link, Relation other, Relation index) {
    if (index->rd_index->indnkeyatts < link->count) return false;
    Bitmapset *used = NULL;
    for (int i = 0; i < link->count; i++) {
        int at = 0;
        while (at < link->count && link->other[at] != index->rd_index->indkey.values[i]) at++;
        if (at == link->count || bms_is_member(at, used) || !place_column(round, link, other, i, at)) return false;
        used = bms_add_member(used, at);
    }
    return true;
}

/* Whether PostgreSQL's query can search an index by all of its columns, the period too. */
static bool has_periods(const Link *link, Relation other, Relation index) {
    if (!index_is_gist(index) || index->rd_index->indnkeyatts != link->count) return false;
    for (int i = 0; i < link->count; i++) {
        if (link->types[i] != type_of_column(other, index->rd_index->indkey.values[i])) return false;
    }
    return true;
}

/* Looks for a fitting one among some indexes of the other table. */
static bool find_index(const Round *round, Link *link, Relation other, List *indexes) {
    foreach_oid(oid, indexes) {
        Relation index = ConditionalLockRelationOid(oid, AccessShareLock) ? try_index_open(oid, NoLock) : NULL;
        if (!index) return false;
        bool fits = index_has_all_references(index) && fits_index(round, link, other, index) &&
                    (link->has_period ? has_periods(link, other, index) : index_is_searchable(index));
        index_close(index, AccessShareLock);
        link->index = oid;
        if (fits) return true;
    }
    return false;
}

/* PostgreSQL doesn't check a key that an update has kept from another transaction's version. */
static bool needs_check(Relation table, const Link *link, Row row, TupleTableSlot *slot) {
    BufferItem *item = buffer_find(row.key);
    if (!item || !item->write) return false;
    if (item->write->older) return row_lives_in(row, item->write->older->value);
    if (!item->grant || !row_lives_in(row, item->grant->stored)) return false;
    return columns_differ(link->key, row_slot(table, item->grant->stored), slot);
}

/* Whether a parent has lost this key in the way that fires the trigger: by a delete, or by an update. A rollback to a
 * savepoint may have brought the parent back.
 */
static bool has_lost_key(const TriggerData *event, const Link *link, Row row, TupleTableSlot *slot) {
    Write *end = end_of(row);
    if (!end) return false;
    Bytes next = end->moved_to ? end->moved_to->value : end->value;
    if (TRIGGER_FIRED_BY_DELETE(event->tg_event) || next.length == 0)
        return TRIGGER_FIRED_BY_DELETE(event->tg_event) && next.length == 0;
    return columns_differ(link->key, slot, row_slot(event->tg_relation, next));
}

/* Returns a row's foreign key, or NULL if one of its values is null, or fails its cast. */
static Sought *key_in(const Link *link, TupleTableSlot *row) {
    Sought *key = sought_create(0, link->count);
    for (int i = 0; i < link->count; i++) {
        CompactAttribute *column = TupleDescCompactAttr(row->tts_tupleDescriptor, link->columns[i] - 1);
        bool is_null;
        Datum value = slot_getattr(row, link->columns[i], &is_null);
        if (is_null) return NULL;
        key->values[i] = datumCopy(value, column->attbyval, column->attlen);
        if (!key_cast_apply(link->casts[i], &key->values[i])) return NULL;
    }
    return key;
}

static List *list_keys(const Round *round, const Link *link) {
    Relation table = round->event->tg_relation;
    MemoryContext caller = CurrentMemoryContext;
    List *keys = NIL;
    for (int i = 0; i < round->count; i++) {
        scratch_begin();
        ItemPointerData ctid = round->ctids[i];
        Row row = ctid_row(table, &ctid);
        TupleTableSlot *slot = row_slot(table, row.value);
        bool is_needed = round->is_of_parents
                             ? has_lost_key(round->event, link, row, slot)
                             : !TRIGGER_FIRED_BY_UPDATE(round->event->tg_event) || needs_check(table, link, row, slot);
        MemoryContext scratch = MemoryContextSwitchTo(caller);
        Sought *key = is_needed ? key_in(link, slot) : NULL;
        if (key) keys = lappend(keys, key);
        MemoryContextSwitchTo(scratch);
        scratch_end();
    }
    return keys;
}

static bool has_whole_keys(const Division *division, const Share *share) {
    return share->layout->is_strict && share->layout->column_count == division->width;
}

/* In a spread index only a whole key has a bucket. The entries under a prefix lie in all of them. */
static bool needs_all_buckets(const Division *division) {
    foreach_ptr(Share, share, division->shares) {
        if (share->layout->is_spread && !has_whole_keys(division, share)) return true;
    }
    return false;
}

static void find_rows(Round *round, const Division *division, const Share *share) {
    bool is_whole = has_whole_keys(division, share);
    /* The lock of a primary key brings its row. */
    bool needs_read = round->is_of_parents || share->row_space.data || IsolationUsesXactSnapshot();
    Batch batch = {.row_space = share->row_space};
    foreach_ptr(Sought, sought, share->sought) {
        Bytes key = division_key(division, share, sought);
        if (!key.data || (is_whole && item_write_seen(buffer_find(key), InvalidCommandId))) continue;
        if (needs_read) batch_add_prefix(&batch, key, is_whole);
        else rows_add(&round->others, (Row){.key = key});
    }
    Rows found = batch_fetch(batch, round->view.moment, NULL);
    for (int i = 0; i < found.count; i++) rows_add(&round->others, found.rows[i]);
    round->is_overfull |= found.count >= PAGE_ROWS_MAX;
}

/* Finds the children in a table where no index fits, or only a spread one. Returns their parents' keys. */
static List *search_children(Round *round, Link *link, Relation children) {
    for (int i = 0; i < link->count; i++) place_column(round, link, children, i, i);
    List *keys = list_keys(round, link);
    Reference reference = {link->count, link->types, link->other, link->equalities};
    round->others = child_search(children, round->view, reference, keys, &round->are_apart);
    round->is_overfull = round->others.count >= PAGE_ROWS_MAX;
    return keys;
}

/* What a round has looked for in the other table. */
typedef struct {
    List *keys;
    bool is_by_index;
} Lookup;

static List *indexes_to_try(const Round *round, const Link *link, Relation other) {
    return round->is_of_parents ? RelationGetIndexList(other) : list_make1_oid(link->parents_index);
}

static Lookup look_up_values(Round *round, Link *link, Relation other) {
    bool has_index = find_index(round, link, other, indexes_to_try(round, link, other));
    List *keys = has_index ? list_keys(round, link) : NIL;
    Division division = {link->count, link->types, RowShareLock, NIL};
    bool is_by_index = has_index && division_add(&division, other, link->index, keys);
    if (round->is_of_parents && (!has_index || needs_all_buckets(&division)))
        return (Lookup){.keys = search_children(round, link, other)};
    foreach_ptr(Share, share, is_by_index ? division.shares : NIL) find_rows(round, &division, share);
    return (Lookup){keys, is_by_index};
}

/* Searches a GiST index by a key with a PERIOD, and returns how many rows it has read. */
static int fetch_periods(Round *round, Link *link, Relation other, List *indexes, Lookup *lookup) {
    if (!find_index(round, link, other, indexes)) return 0;
    *lookup = (Lookup){list_keys(round, link), .is_by_index = true};
    PeriodIndex index = {link->index, link->types, link->operators};
    int count =
        period_rows_fetch(other, round->view, index, lookup->keys, round->is_of_parents ? NULL : &round->others);
    round->is_overfull |= count >= BATCH_CLAIMS_MAX;
    return count;
}

/* A parent's trigger only reads if its key has a PERIOD: it looks for a child in the lost period, and if there is one,
 * for the parents that now cover that. Without a GiST index, the batch fetches the children of all periods.
 */
static Lookup look_up_periods(Round *round, Link *link, Relation other) {
    Lookup lookup = {0};
    int count = fetch_periods(round, link, other, indexes_to_try(round, link, other), &lookup);
    if (!round->is_of_parents) return lookup;
    Link without_period = *link;
    without_period.count--;
    without_period.has_period = false;
    if (!lookup.is_by_index) lookup = look_up_values(round, &without_period, other);
    if (count + round->others.count == 0 || round->is_overfull) return lookup;
    Link to_itself = *link;
    memcpy(to_itself.other, link->own, sizeof link->own);
    fetch_periods(round, &to_itself, round->event->tg_relation, list_make1_oid(link->parents_index), &(Lookup){0});
    return lookup;
}

static bool changes_children(Oid function) {
    return RI_FKey_trigger_type(function) == RI_TRIGGER_PK && function != F_RI_FKEY_NOACTION_DEL &&
           function != F_RI_FKEY_NOACTION_UPD && function != F_RI_FKEY_RESTRICT_DEL &&
           function != F_RI_FKEY_RESTRICT_UPD;
}

/* Adds the rows that a trigger will look for. Returns the count of its keys, or -1 if no index leads to them. */
static int follow(Round *round, Oid constraint) {
    Link link;
    Oid oid = read_constraint(round, constraint, &link);
    Relation other =
        OidIsValid(oid) && ConditionalLockRelationOid(oid, RowShareLock) ? try_table_open(oid, NoLock) : NULL;
    if (!other) return -1;
    /* The batch reads for the series of PostgreSQL's queries, so their timestamp will do. */
    if (!moments_has_series()) moments_begin_series();
    round->view = view_of(SnapshotSelf);
    moments_note_reader_of_series(round->view.moment);
    Lookup lookup = (link.has_period ? look_up_periods : look_up_values)(round, &link, other);
    moments_note_reader_of_series(NULL);
    if (changes_children(round->event->tg_trigger->tgfoid)) {
        round->changes_keys = bms_is_subset(set_of_columns(link.other, link.count),
                                            RelationGetIndexAttrBitmap(other, INDEX_ATTR_BITMAP_KEY));
    }
    /* For keys with nulls PostgreSQL leaves the other table alone. */
    table_close(other, lookup.keys ? NoLock : RowShareLock);
    return lookup.is_by_index ? list_length(lookup.keys) : -1;
}

/* The checks of a row that run one after the other. SET CONSTRAINTS can part those that are deferrable. */
static List *checks_beside(const TriggerData *event) {
    const Trigger *own = event->tg_trigger;
    const TriggerDesc *all = event->tg_relation->trigdesc;
    bool is_committing = !current_statement->outer;
    if (!all || (own->tgdeferrable && !is_committing)) return NIL;
    List *checks = NIL;
    for (Trigger *other = all->triggers; other < all->triggers + all->numtriggers; other++) {
        if (other->tgfoid == own->tgfoid && other->tgisinternal && other->tgenabled == own->tgenabled &&
            other->tgdeferrable == own->tgdeferrable)
            checks = lappend_oid(checks, other->tgconstraint);
    }
    return checks;
}

/* Locks the parents for all checks of a round's rows, or for none. Returns how many events the round covers, or -1 if
 * another transaction holds a parent, or the rows have more periods than a batch fetches.
 */
static int lock_parents(Round round, List *checks) {
    const Trigger *own = round.event->tg_trigger;
    int key_count = follow(&round, own->tgconstraint);
    foreach_oid(check, checks) {
        if (key_count < 0 || (check != own->tgconstraint && follow(&round, check) < 0)) return round.count;
    }
    if (round.is_overfull && round.count >= ROUND_SHRINKAGE * LOCK_AHEAD_ROWS_MIN) return -1;
    if (!rows_lock_if_free(round.others, LockTupleKeyShare, FLAG_IF_PRESENT)) return -1;
    /* An update has events only for the keys that need a check. */
    return own->tgfoid == F_RI_FKEY_CHECK_UPD && key_count > 0 ? key_count : round.count;
}

/* Returns how many of the check's events it has dealt with. */
static int prepare_checks(const TriggerData *event) {
    ItemPointerData ctids[BATCH_KEYS_MAX];
    List *checks = checks_beside(event);
    Round round = {event, .ctids = ctids, .count = list_coming(event, ctids, list_length(checks))};
    const Trigger *own = event->tg_trigger;
    bool is_later = checks && linitial_oid(checks) != own->tgconstraint;
    /* The first check has had the same rows. */
    if (is_later && own->tgfoid == F_RI_FKEY_CHECK_INS && !own->tgdeferrable) return round.count;
    bool leads = !is_later && list_length(checks) > 1 && list_length(checks) <= BATCH_CLAIMS_MAX;
    if (round.count < (leads ? 1 : LOCK_AHEAD_ROWS_MIN)) return round.count;
    int covered;
    while ((covered = lock_parents(round, checks)) < 0 && round.count >= ROUND_SHRINKAGE * LOCK_AHEAD_ROWS_MIN)
        round.count /= ROUND_SHRINKAGE;
    return covered < 0 ? round.count : covered;
}

/* Fetches the children of a round's parents, and locks them if the trigger will change them. False if a smaller round
 * may do better.
 */
static bool prepare_children(Round *round) {
    Oid function = round->event->tg_trigger->tgfoid;
    follow(round, round->event->tg_trigger->tgconstraint);
    if (round->is_overfull && round->count >= ROUND_SHRINKAGE * LOCK_AHEAD_ROWS_MIN) return false;
    if (!changes_children(function)) return true;
    bool is_strongest = function == F_RI_FKEY_CASCADE_DEL || round->changes_keys;
    return rows_lock_if_free(round->others, is_strongest ? LockTupleExclusive : LockTupleNoKeyExclusive,
                             FLAG_IF_PRESENT);
}

/* Returns a parent's position, or -1. The first event's row lies near the list's end, and later ones follow it. */
static int find_parent(const Parents *parents, ItemPointer ctid, int last_position) {
    for (int i = last_position + 1; last_position >= 0 && i < parents->count; i++) {
        if (ItemPointerEquals(&parents->ctids[i], ctid)) return i;
    }
    int position = parents->count - 1;
    while (position >= 0 && !ItemPointerEquals(&parents->ctids[position], ctid)) position--;
    return position;
}

static void prepare_action(const TriggerData *event, Progress *progress) {
    const Parents *parents = parents_of(event->tg_relation);
    int position = parents ? find_parent(parents, &event->tg_trigslot->tts_tid, progress->position) : -1;
    bool is_prepared = progress->position < position && position < progress->round_end;
    progress->position = position;
    /* The list is full, so no later search would succeed either. */
    if (position < 0) progress->round_rows_max = 0;
    if (position < 0 || is_prepared) return;
    int count = Min(parents->count - position, progress->round_rows_max);
    for (bool is_done = count < LOCK_AHEAD_ROWS_MIN; !is_done;) {
        scratch_begin();
        Round round = {event, .is_of_parents = true, .ctids = parents->ctids + position, .count = count};
        round.are_apart = progress->are_apart;
        is_done = prepare_children(&round) || count < ROUND_SHRINKAGE * LOCK_AHEAD_ROWS_MIN;
        scratch_end();
        progress->are_apart = round.are_apart;
        if (!is_done) count /= ROUND_SHRINKAGE;
        bool has_room = is_done && 2 * round.others.count < PAGE_ROWS_MAX;
        if (!is_done) progress->round_rows_max = count;
        if (has_room) progress->round_rows_max = Min(2 * progress->round_rows_max, BATCH_KEYS_MAX);
    }
    progress->round_end = position + count;
}

static const TriggerData *event_of_stored_table(FunctionCallInfo fcinfo) {
    const TriggerData *event = CALLED_AS_TRIGGER(fcinfo) ? (TriggerData *)fcinfo->context : NULL;
    return event && event->tg_trigger->tgisinternal && table_is_stored(event->tg_relation) ? event : NULL;
}

/* Runs a check whose event may have overtaken the recheck of an earlier row (rechecks.c). */
static Datum check_before_rechecks(FunctionCallInfo fcinfo, Oid function, const TriggerData *event) {
    MemoryContext caller = CurrentMemoryContext;
    PG_TRY();
    {
        internals_original(function)(fcinfo);
    }
    PG_CATCH();
    {
        if (geterrcode() != ERRCODE_FOREIGN_KEY_VIOLATION) PG_RE_THROW();
        MemoryContextSwitchTo(caller);
        ErrorData *error = CopyErrorData();
        FlushErrorState();
        TupleTableSlot *slot = TRIGGER_FIRED_BY_UPDATE(event->tg_event) ? event->tg_newslot : event->tg_trigslot;
        rechecks_report_earlier(event->tg_relation, ctid_row(event->tg_relation, &slot->tts_tid));
        ReThrowError(error);
    }
    PG_END_TRY();
    return PointerGetDatum(NULL);
}

/* The trigger's FmgrInfo lasts while its events fire, and counts the rows that are left of the batch. */
static Datum run_check(FunctionCallInfo fcinfo, Oid function) {
    const TriggerData *event = event_of_stored_table(fcinfo);
    if (event) {
        /* COPY fires its triggers before it settles. A key may have to wait, which must precede the parents' locks. */
        if (statement_is(T_CopyStmt)) claims_settle();
        intptr_t left = (intptr_t)fcinfo->flinfo->fn_extra;
        if (left <= 0) {
            scratch_begin();
            left = prepare_checks(event);
            scratch_end();
        }
        fcinfo->flinfo->fn_extra = (void *)(left - 1);
        if (rechecks_are_late()) return check_before_rechecks(fcinfo, function, event);
    }
    return internals_original(function)(fcinfo);
}

static Datum run_action(FunctionCallInfo fcinfo, Oid function) {
    const TriggerData *event = event_of_stored_table(fcinfo);
    if (event) {
        Progress *progress = fcinfo->flinfo->fn_extra;
        if (!progress) {
            progress = fcinfo->flinfo->fn_extra = MemoryContextAlloc(fcinfo->flinfo->fn_mcxt, sizeof(Progress));
            *progress = (Progress){.position = -1, .round_rows_max = BATCH_KEYS_MAX};
        }
        if (progress->round_rows_max > 0) prepare_action(event, progress);
    }
    return internals_original(function)(fcinfo);
}

static Datum check_insert(PG_FUNCTION_ARGS) { return run_check(fcinfo, F_RI_FKEY_CHECK_INS); }
static Datum check_update(PG_FUNCTION_ARGS) { return run_check(fcinfo, F_RI_FKEY_CHECK_UPD); }

static Datum delete_cascade(PG_FUNCTION_ARGS) { return run_action(fcinfo, F_RI_FKEY_CASCADE_DEL); }
static Datum delete_set_null(PG_FUNCTION_ARGS) { return run_action(fcinfo, F_RI_FKEY_SETNULL_DEL); }
static Datum delete_set_default(PG_FUNCTION_ARGS) { return run_action(fcinfo, F_RI_FKEY_SETDEFAULT_DEL); }
static Datum delete_no_action(PG_FUNCTION_ARGS) { return run_action(fcinfo, F_RI_FKEY_NOACTION_DEL); }
static Datum delete_restrict(PG_FUNCTION_ARGS) { return run_action(fcinfo, F_RI_FKEY_RESTRICT_DEL); }

static Datum update_cascade(PG_FUNCTION_ARGS) { return run_action(fcinfo, F_RI_FKEY_CASCADE_UPD); }
static Datum update_set_null(PG_FUNCTION_ARGS) { return run_action(fcinfo, F_RI_FKEY_SETNULL_UPD); }
static Datum update_set_default(PG_FUNCTION_ARGS) { return run_action(fcinfo, F_RI_FKEY_SETDEFAULT_UPD); }
static Datum update_no_action(PG_FUNCTION_ARGS) { return run_action(fcinfo, F_RI_FKEY_NOACTION_UPD); }
static Datum update_restrict(PG_FUNCTION_ARGS) { return run_action(fcinfo, F_RI_FKEY_RESTRICT_UPD); }

void foreign_keys_init(void) {
    builtin_replace(F_RI_FKEY_CHECK_INS, check_insert);
    builtin_replace(F_RI_FKEY_CHECK_UPD, check_update);
    builtin_replace(F_RI_FKEY_CASCADE_DEL, delete_cascade);
    builtin_replace(F_RI_FKEY_SETNULL_DEL, delete_set_null);
    builtin_replace(F_RI_FKEY_SETDEFAULT_DEL, delete_set_default);
    builtin_replace(F_RI_FKEY_NOACTION_DEL, delete_no_action);
    builtin_replace(F_RI_FKEY_RESTRICT_DEL, delete_restrict);
    builtin_replace(F_RI_FKEY_CASCADE_UPD, update_cascade);
    builtin_replace(F_RI_FKEY_SETNULL_UPD, update_set_null);
    builtin_replace(F_RI_FKEY_SETDEFAULT_UPD, update_set_default);
    builtin_replace(F_RI_FKEY_NOACTION_UPD, update_no_action);
    builtin_replace(F_RI_FKEY_RESTRICT_UPD, update_restrict);
}
