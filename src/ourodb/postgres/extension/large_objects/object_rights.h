/* Owners and privileges of stored large objects. */

#pragma once

#include "postgres.h"

#include "nodes/parsenodes.h"

/* What a utility statement has to do to stored objects once PostgreSQL has run its part. */
typedef struct {
    Node *statement; /* NULL: nothing. */
    List *oids;      /* The objects of a GRANT, or the roles of the other statements. */
    List *names;     /* The names of the roles to drop. */
} RightsWork;

/* Called before PostgreSQL runs a utility statement. Replaces `statement` with what is left for PostgreSQL to run, which
 * may be NULL.
 */
RightsWork object_rights_begin(Node **statement);
void object_rights_finish(RightsWork work);

/* Returns the roles that own stored objects of this database, or are in their ACLs. */
List *object_rights_roles(void);
bool object_rights_is_owner(Oid role);

/* Changes an object's owner, if the user may. */
void object_rights_give(Oid oid, Oid owner);

/* The counterparts of shdepReassignOwned and shdepDropOwned. */
void object_rights_reassign(Oid role, Oid successor);
void object_rights_drop(Oid role);
