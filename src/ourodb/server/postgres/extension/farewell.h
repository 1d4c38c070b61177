/* Lets the client of a terminated backend go, while the backend still waits for the outcome of a commit. */

#pragma once

#include "postgres.h"

/* Called again and again during that wait. A side commit, such as a sequence's, isn't the client's transaction. */
void farewell_if_terminated(bool is_clients_commit);
