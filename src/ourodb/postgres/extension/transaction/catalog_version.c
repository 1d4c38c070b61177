/* Gives a plan a moment at which its catalog was the current one.
 *
 * PostgreSQL takes a snapshot microseconds after it has planned, but a moment takes a request. Suppose that meanwhile a
 * transaction revokes a role, and inserts a row for that role's policy: the old plan would show the new row. No hook
 * can have a statement rewritten again, so the moment goes back to just before that commit.
 *
 * That hides nothing which the statement has to see. It has passed the DDL barrier, so the commit got its time after
 * the statement began, and after its backend's earlier commits and row locks. The earlier holders of its
 * table locks have released these only once the local catalog was up to date.
 */

#include "catalog_version.h"

#include "../base/oldest_moments.h"
#include "../base/relations.h"
#include "../base/shared_memory.h"
#include "../format/rows.h"
#include "ddl_barrier.h"
#include "rewrites.h"

#include "access/genam.h"
#include "access/xact.h"
#include "executor/executor.h"
#include "libpq/libpq.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "storage/proc.h"
#include "storage/sinval.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

enum { COMMITS_KEPT = 1 << 16, RELATION_BUCKETS = 512 };

typedef struct {
    Moment time;
    TransactionId xid; /* The id of the local transaction that brings it. */
    bool had_barrier;
} DdlCommit;

static Journal *commits;

static struct {
    bool is_valid;
    TimestampTz message;
    int64 commits; /* How many commits' invalidations the backend has. */
} refreshed;

static struct {
    int depth;
    bool has_missed_ddl; /* The last plan has the following version, and not the present one. */
    CatalogVersion version;
} planning;

/* SharedInvalidMessageCounter at the last invalidation. Relations share buckets by their OIDs. */
static struct {
    uint64 roles;
    uint64 all_relations;
    uint64 relations[RELATION_BUCKETS];
} invalidated;

static void on_role_change(Datum argument, int cache, uint32 hash) { invalidated.roles = SharedInvalidMessageCounter; }

static void on_relation_change(Datum argument, Oid relation) {
    if (OidIsValid(relation)) invalidated.relations[relation % RELATION_BUCKETS] = SharedInvalidMessageCounter;
    else invalidated.all_relations = SharedInvalidMessageCounter;
}

static bool has_changed(Oid relation, const CatalogVersion *since) {
    return Max(invalidated.all_relations, invalidated.relations[relation % RELATION_BUCKETS]) > since->invalidations;
}

void catalog_version_init(void) {
    commits = journal_create(sizeof(DdlCommit), COMMITS_KEPT);
    CacheRegisterSyscacheCallback(AUTHOID, on_role_change, 0);
    CacheRegisterSyscacheCallback(AUTHMEMROLEMEM, on_role_change, 0);
    CacheRegisterRelcacheCallback(on_relation_change, 0);
}

void catalog_version_note_commit(Moment time, bool had_barrier) {
    DdlCommit commit = {time, GetTopTransactionIdIfAny(), had_barrier};
    *(DdlCommit *)journal_begin_item(commits) = commit;
    journal_finish_item(commits);
}

/* This restores MyProc->waitLockMode, so that may_keep_version doesn't take the wait for the planner's wait for a table. */
static void await_end_of(TransactionId xid) {
    LOCKTAG tag;
    SET_LOCKTAG_TRANSACTION(tag, xid);
    LOCKMODE last_awaited = MyProc->waitLockMode;
    LockAcquire(&tag, ShareLock, false, false);
    LockRelease(&tag, ShareLock, false);
    MyProc->waitLockMode = last_awaited;
}

/* Brings this backend's catalog caches up to date with all DDL commits in the shared journal. A commit enters the
 * journal before it sends its invalidation messages, and releases the lock on its xid afterwards, so wait for that lock
 * first. Only the last MaxBackends items are checked, since each backend has at most one unfinished commit.
 */
static void await_commits(void) {
    int64 count = journal_count(commits);
    for (int64 number = Max(refreshed.commits, count - MaxBackends); number < count; number++) {
        DdlCommit commit;
        if (!journal_read(commits, number, &commit) || !TransactionIdIsValid(commit.xid)) continue;
        await_end_of(commit.xid);
    }
    AcceptInvalidationMessages();
    refreshed.commits = count;
}

static void accept_commits(void) { moments_await_catalog(await_commits); }

/* Makes the next use of the catalog check for newly committed DDL. It does nothing during planning: the planner may run
 * functions for its estimates, and their statements must not reset the catalog version of the statement being planned.
 */
void catalog_version_expire(void) {
    if (planning.depth == 0) refreshed.is_valid = planning.has_missed_ddl = false;
}

void catalog_version_refresh(void) {
    if (refreshed.is_valid && refreshed.message == GetCurrentStatementStartTimestamp()) return;
    /* Mark the catalog as refreshed beforehand, since the calls below may use the catalog too, and would recurse into
     * this function. If they raise an error, the rollback clears the flag again.
     */
    refreshed.is_valid = true;
    refreshed.message = GetCurrentStatementStartTimestamp();
    planning.has_missed_ddl = false;
    ddl_barrier_pass();
    accept_commits();
}

static CatalogVersion present_version(void) {
    return (CatalogVersion){journal_count(commits), SharedInvalidMessageCounter};
}

/* DDL has committed during planning. Returns whether the plan may still count as made for the earlier catalog
 * `version`, so that its read timestamp goes back to before that DDL. At READ COMMITTED it may not if the planner has
 * waited for a lock, since the plan must see the rows of that lock's holder. Nor may it if one of its tables has
 * changed, since the plan may rely on the change. Changes of a partitioned parent are ignored: an attached partition
 * counts as changed itself, if the plan uses it.
 */
static bool may_keep_version(const PlannedStmt *plan, const CatalogVersion *version) {
    if (plan->relationOids == NIL) return false;
    if (IsolationUsesXactSnapshot()) return true;
    foreach_oid(relation, plan->relationOids) {
        if (has_changed(relation, version) && get_rel_relkind(relation) != RELKIND_PARTITIONED_TABLE) return false;
    }
    return MyProc->waitLockMode == NoLock;
}

PlannedStmt *catalog_version_plan(planner_hook_type planner, Query *query, const char *text, int options,
                                  ParamListInfo parameters) {
    if (planning.depth > 0) return planner(query, text, options, parameters);
    CatalogVersion version = present_version();
    PlannedStmt *volatile plan = NULL;
    /* Clear this field, so that may_keep_version can tell whether the planner has waited for a lock. PostgreSQL sets it
     * at each such wait, and reads it only during one, so clearing it is harmless.
     */
    MyProc->waitLockMode = NoLock;
    planning.depth++;
    PG_TRY();
    {
        plan = planner(query, text, options, parameters);
    }
    PG_FINALLY();
    {
        planning.depth--;
    }
    PG_END_TRY();
    if (journal_count(commits) > version.commits && may_keep_version(plan, &version)) {
        planning.has_missed_ddl = true;
        planning.version = version;
    }
    return plan;
}

static bool writes(const PlannedStmt *plan) { return plan->commandType != CMD_SELECT || plan->hasModifyingCTE; }

CatalogVersion catalog_version_of(const PlannedStmt *plan) {
    /* In the extended protocol a write is planned at Bind, but starts at Execute, and each new message normally
     * refreshes the catalog. If our reply to Bind is still unsent, the client has learned nothing in between. So count
     * both messages as one statement, and skip the second refresh.
     */
    if (writes(plan) && MyProcPort && pq_is_send_pending()) refreshed.message = GetCurrentStatementStartTimestamp();
    catalog_version_refresh();
    CatalogVersion version = planning.has_missed_ddl ? planning.version : present_version();
    planning.has_missed_ddl = false;
    accept_commits();
    return version;
}

bool catalog_version_is_current(const CatalogVersion *version) { return journal_count(commits) == version->commits; }

/* Whether one of the plan's tables, or an index that it has locked, got its present storage after the timestamp
 * `moment`, in which case the plan's read timestamp can't go back that far. That can happen because a plan locks its
 * indexes only when it starts, and so may have waited there for a REINDEX.
 */
static bool uses_later_space(EState *state, Moment moment) {
    bool is_later = false;
    for (Index i = 0; i < state->es_range_table_size; i++) {
        Relation table = state->es_relations[i];
        if (!table || !table_is_stored(table)) continue;
        is_later |= rewrites_is_later(relation_space(table), moment);
        foreach_oid(oid, RelationGetIndexList(table)) {
            if (!CheckRelationOidLockedByMe(oid, AccessShareLock, true)) continue;
            Relation index = index_open(oid, NoLock);
            is_later |= rewrites_is_later(relation_space(index), moment);
            index_close(index, NoLock);
        }
    }
    return is_later;
}

bool catalog_version_has_tables(const CatalogVersion *version, EState *state) {
    foreach_oid(relation, state->es_plannedstmt->relationOids) {
        if (has_changed(relation, version)) return false;
    }
    /* REINDEX invalidates only the index. */
    Moment heard = gateway_last_heard();
    return !rewrites_exist_after(heard) || !uses_later_space(state, heard);
}

/* Raises 40001 if DDL since the catalog `version` may have made the plan wrong. The plan's table locks keep most DDL
 * away, but not a change of roles, which decides the row security policies that apply, nor a new partition or child of
 * a parent table.
 */
static void refuse_outdated_plan(const CatalogVersion *version, EState *state) {
    foreach_node(RangeTblEntry, entry, state->es_range_table) {
        HeapTuple row = entry->rtekind == RTE_RELATION ? SearchSysCacheCopy1(RELOID, entry->relid) : NULL;
        if (!row) continue;
        Form_pg_class table = (Form_pg_class)GETSTRUCT(row);
        if ((table->relrowsecurity && invalidated.roles > version->invalidations) ||
            (table->relhassubclass && has_changed(entry->relid, version)))
            ereport(ERROR, errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
                    errmsg("could not serialize access, because the policies or partitions of \"%s\" have changed",
                           NameStr(table->relname)),
                    errhint("Run the transaction again."));
    }
}

/* The time of the last commit of DDL that a version has, or 0. */
static Moment last_time_of(const CatalogVersion *version) {
    DdlCommit last;
    return version->commits > 0 && journal_read(commits, version->commits - 1, &last) ? last.time : 0;
}

/* A standby cluster replays many commits as one, and its servers adopt their DDL one by one. A plan that was made in
 * between has no moment of its own. Going back would pair the first commit's GRANT with the rows that it deleted. So the
 * moment stays, as for a commit without a barrier. But the rows may then lack entries in an index that the second
 * commit has begun to drop, so the plan's tables must be unchanged.
 */
static void refuse_changed_tables(const CatalogVersion *version, EState *state) {
    foreach_oid(relation, state->es_plannedstmt->relationOids) {
        if (has_changed(relation, version))
            ereport(ERROR, errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
                    errmsg("canceling statement due to conflict with recovery"),
                    errdetail("The definition of a table changed while the statement was starting."),
                    errhint("Run the transaction again."));
    }
}

void catalog_version_limit_moment(const CatalogVersion *version, EState *state, Moment *moment) {
    Assert(!moment_is_open(*moment));
    Moment limit = *moment, without_barrier = MOMENT_NEWEST;
    bool is_amid_commit = false;
    for (int64 number = version->commits, count = journal_count(commits); number < count; number++) {
        DdlCommit commit;
        if (!journal_read(commits, number, &commit)) {
            without_barrier = 0;
            continue;
        }
        bool has_same_time = commit.time == last_time_of(version);
        if (commit.had_barrier && !has_same_time) limit = Min(limit, commit.time - 1);
        else without_barrier = Min(without_barrier, commit.time);
        is_amid_commit |= has_same_time && commit.time <= *moment;
    }
    if (limit == *moment && without_barrier > limit) return;
    bool has_later_space = uses_later_space(state, limit);
    if (!has_later_space) {
        *moment = limit;
        oldest_moment_note(limit);
    }
    /* Moving the read timestamp back to before the DDL doesn't protect a plan that writes or locks rows: a row lock
     * returns the newest version, whatever the timestamp. Such a plan goes on to check its privileges again.
     */
    bool locks_rows = writes(state->es_plannedstmt) || state->es_plannedstmt->rowMarks;
    if (!has_later_space && without_barrier > limit && !locks_rows) return;
    accept_commits();
    ExecCheckPermissions(state->es_range_table, state->es_rteperminfos, true);
    if (without_barrier <= limit || has_later_space) refuse_outdated_plan(version, state);
    if (is_amid_commit) refuse_changed_tables(version, state);
}
