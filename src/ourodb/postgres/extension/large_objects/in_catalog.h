/* Large objects as rows of the catalog, which catalog.c stores. They lie there until their migration (migration.c). */

#pragma once

#include "../base/bytes.h"

#include "nodes/pg_list.h"
#include "utils/snapshot.h"

void catalog_objects_init(void);

/* The key that the writers of objects have signed. */
Bytes catalog_objects_signature_key(void);

/* Whether a list of OIDs has one of the two catalogs of large objects. */
bool catalog_objects_are_among(List *tables);

/* Makes a snapshot see the objects of all commits that its moment has. */
void catalog_objects_catch_up(Snapshot snapshot);

/* Called for each pair of the current database in an entry that the applier adopts. */
void catalog_objects_adopt(const Pair *pair);
