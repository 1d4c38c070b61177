/* Lets the client of a terminated backend go, while the backend still waits for the outcome of a commit. */

#pragma once

#include "postgres.h"

/* Asked again and again during that wait. */
bool termination_is_due(void);

/* A side commit, such as a sequence's, isn't the client's transaction. */
void termination_tell_client(bool is_clients_commit);
