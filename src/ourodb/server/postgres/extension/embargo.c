/* The store commits before the local catalog does. In between, a reader could find a row that names a new table, and
 * then miss the table. An embargo is one of PostgreSQL's locks, which a commit frees after it has announced its DDL.
 */

#include "embargo.h"

#include "catalog/pg_class.h"
#include "storage/lock.h"

/* PostgreSQL locks relations by another kind of tag. */
static LOCKTAG tag_of(Bytes key) {
    Oid space[2];
    memcpy(space, key.data, SPACE_BYTES);
    LOCKTAG tag;
    SET_LOCKTAG_OBJECT(tag, pg_ntoh32(space[0]), RelationRelationId, pg_ntoh32(space[1]), 0);
    return tag;
}

void embargo_impose(Bytes prefix) {
    LOCKTAG tag = tag_of(prefix);
    LockAcquire(&tag, RowExclusiveLock, false, false);
}

void embargo_wait(Bytes key) {
    LOCKTAG tag = tag_of(key);
    LockAcquire(&tag, ShareLock, false, false);
    LockRelease(&tag, ShareLock, false);
}
