/* Connects to the gateways of this server. */

#pragma once

#include "postgres.h"

/* To that of the server's node. A failure is FATAL. */
pgsocket sockets_connect(const char *path);

/* To the extra gateway that this backend should use. PGINVALID_SOCKET: it should use the first one. */
pgsocket sockets_connect_extra(const char *first_path);
