/* Keeps a statement's catalog and its moment in agreement: it begins with all DDL that has committed, and its moment
 * precedes all DDL that commits later.
 */

#pragma once

#include "../base/gateway.h"

#include "nodes/execnodes.h"
#include "optimizer/planner.h"

/* The state of the local catalog that a plan was made for. */
typedef struct {
    int64 commits;        /* How many commits of DDL it has. */
    uint64 invalidations; /* How many messages the backend had accepted. */
} CatalogVersion;

void catalog_version_init(void);

/* Records a commit of DDL, just before the local catalog shows it. `had_barrier`: it had raised the DDL barrier, at
 * which new statements wait until the local catalog has the DDL.
 */
void catalog_version_note_commit(Moment time, bool had_barrier);

/* Makes the next catalog_version_refresh do its work, because a statement may begin, or the backend has heard of a
 * commit.
 */
void catalog_version_expire(void);

/* Gives the backend all DDL that has committed, unless it has done so since the client's message and the last expiry.
 */
void catalog_version_refresh(void);

/* Runs the planner, and notes DDL that arrives meanwhile. */
PlannedStmt *catalog_version_plan(planner_hook_type planner, Query *query, const char *text, int options,
                                  ParamListInfo parameters);

/* Returns the version of a plan that is about to start. */
CatalogVersion catalog_version_of(const PlannedStmt *plan);

/* Whether no DDL has followed a plan's catalog version, up to the latest time that this backend has seen in a snapshot
 * timestamp or a locked row.
 */
bool catalog_version_is_current(const CatalogVersion *version);

/* Whether a started plan's tables are still as in an earlier version, with storage from before the last time heard. */
bool catalog_version_has_tables(const CatalogVersion *version, EState *state);

/* Moves the snapshot timestamp that a started plan has just taken back to before all DDL that the plan's catalog
 * version lacks.
 */
void catalog_version_limit_moment(const CatalogVersion *version, EState *state, Moment *moment);
