/* CONNECTION LIMIT of roles and databases, over all servers. */

#pragma once

void connection_limits_init(void);
