/* Makes a server of a standby cluster treat its sessions as a hot standby does. */

#pragma once

/* Call it last, and only on a standby cluster: its hooks and functions take the place of the others. */
void hot_standby_init(void);
