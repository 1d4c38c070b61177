/* How the store holds large objects. This is a stored format, and the numbers in keys are big-endian.
 *
 *   database | 2995 | 02 | object          ->   owner | the ACL as PostgreSQL's array, unless it is null
 *   database | 2613 | 02 | object | page   ->   00 | the page's bytes
 *   database | 1214 | 02 | role | object   ->   'o' if the role owns the object, or 'a' if it is only in the ACL
 *
 * These are the rows of pg_largeobject_metadata, pg_largeobject and pg_shdepend, and each space has its catalog's OID for
 * a number. No table's storage has such a low one. The values are in the byte order of the machine.
 */

#pragma once

#include "../base/bytes.h"

#include "catalog/dependency.h"
#include "catalog/pg_largeobject.h"
#include "catalog/pg_largeobject_metadata.h"
#include "catalog/pg_shdepend.h"
#include "utils/acl.h"

static const Oid LARGE_OBJECT_SPACES[] = {SharedDependRelationId, LargeObjectRelationId, LargeObjectMetadataRelationId};

/* A row of pg_largeobject_metadata. */
typedef struct {
    Oid oid;
    Oid owner; /* InvalidOid: there is no such object. */
    Acl *acl;  /* NULL: the default. */
} LargeObject;

static inline bool is_large_object_catalog(Oid relation) {
    return relation == LargeObjectRelationId || relation == LargeObjectMetadataRelationId;
}

/* Returns the prefix of the keys of one of these spaces that begin with a number. For an object, that is its key. */
Bytes object_key_in(Oid database, Oid space, Oid first);

Bytes object_key(Oid object);
Bytes object_page_key(Oid object, uint32 page);
Bytes object_role_key(Oid role, Oid object);

/* These return the first and the second number of a key. */
Oid object_key_first(Bytes key);
uint32 object_key_second(Bytes key);

/* Both take and give NO_BYTES for an object that doesn't exist. */
Bytes object_encode(LargeObject object);
LargeObject object_decode(Oid oid, Bytes value);

Bytes object_page_encode(Bytes content);
/* Returns the page's bytes. A hole has none. */
Bytes object_page_decode(Bytes value);
