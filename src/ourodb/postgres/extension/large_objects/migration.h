/* Tells whether a database's large objects are in the store, or still in its catalog, and migrates them. */

#pragma once

#include "../base/bytes.h"

#include "nodes/pg_list.h"
#include "utils/snapshot.h"

/* `install_lock_hook` has a background worker take its strong locks on all servers. */
void migration_init(void (*install_lock_hook)(void));

/* Whether a snapshot finds the objects in the store. */
bool objects_are_stored_for(Snapshot snapshot);

/* Whether the database has ever had a large object. */
bool objects_may_exist(void);

/* Call this before any change of an object. It waits until the database's objects are in the store. */
void objects_begin_write(void);

/* Waits until the migration has deleted its objects' rows in pg_shdepend, on which PostgreSQL would act. */
void migration_await_cleanup(void);

/* Refuses a commit that has changed the catalogs of large objects, if these are among the changed ones. */
void migration_check_commit(List *catalogs);

/* Whether a key of a database's catalog says that the database has the spaces of object_keys.h. */
bool migration_is_marker(Bytes key);

PGDLLEXPORT void ourodb_migrate_objects(Datum argument);
