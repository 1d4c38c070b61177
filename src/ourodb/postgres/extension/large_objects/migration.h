/* Tells whether a database's large objects are in the store, or still in its catalog, and migrates them. */

#pragma once

#include "../base/bytes.h"

#include "nodes/pg_list.h"
#include "utils/snapshot.h"

void migration_init(void);

/* Whether a snapshot finds the objects in the store. */
bool objects_are_stored_for(Snapshot snapshot);

/* Whether the database has ever had a large object. */
bool objects_may_exist(void);

/* Call this before any change of an object. True: the change goes to the store. False: it goes to the catalog, and no
 * migration begins until the transaction has ended.
 */
bool objects_begin_write(void);

/* Waits until the migration has deleted its objects' rows in pg_shdepend, on which PostgreSQL would act. */
void migration_await_cleanup(void);

/* Called before a commit that changes these catalogs. */
void migration_prepare_commit(List *catalogs);

/* Whether a key of a database's catalog says that the database has the spaces of object_keys.h. */
bool migration_is_marker(Bytes key);

PGDLLEXPORT void ourodb_migrate_objects(Datum argument);
