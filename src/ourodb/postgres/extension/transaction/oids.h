/* The counter of OIDs wraps around, as in PostgreSQL. It also numbers databases and spaces, and such a number must not
 * come again while the store may have its keys.
 */

#pragma once

#include "postgres.h"

#include "storage/relfilelocator.h"

void oids_init(void);

/* While all nodes serve, each takes *blocks* of numbers. This leaves the counter in the first half of one. */
void oids_prepare(void);

/* Call this soon after PostgreSQL has drawn a number, before the process can draw another. */
void oids_note_drawn(void);

/* Raises 40001 for a new number that lies outside this server's blocks. */
void oids_check_own(Oid number);

/* Makes later seats count on after the numbers that this one has given out. A LOAD needs it beforehand. */
void oids_reserve(void);

/* Moves the counter past the next numbers whose keys the store has yet to clear: those of a database's spaces, or with
 * InvalidOid those of databases.
 */
void oids_skip_taken(Oid database);

/* These raise 40001 for a number that is taken all the same. The gateway does so for other spaces. */
void oids_check_database(Oid database);
void oids_check_temporary_space(RelFileLocator locator);
