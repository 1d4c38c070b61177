/* Closes the server's TCP port as soon as the server begins to stop. */

#pragma once

void listeners_init(void);
