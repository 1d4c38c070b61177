/* The counter of OIDs wraps around, as in PostgreSQL. It also numbers databases and spaces, and such a number must not
 * come again while the store may have its keys.
 */

#pragma once

#include "../base/bytes.h"

#include "storage/relfilelocator.h"

void oids_init(void);

/* Runs before PostgreSQL draws numbers, and moves the counter to numbers that this server may use. */
void oids_prepare(void);

/* Raises 40001 for a new number that may be another server's. */
void oids_check_own(Oid number);

/* Moves the counter past the next numbers whose keys the store has yet to clear: those of a database's spaces, or with
 * InvalidOid those of databases.
 */
void oids_skip_taken(Oid database);

/* Call this soon after PostgreSQL has drawn a number, before the process can draw another. */
void oids_note_drawn(void);

/* These raise 40001 for a number that is taken all the same. The gateway does so for other spaces. */
void oids_check_database(Oid database);
void oids_check_temporary_space(RelFileLocator locator);
