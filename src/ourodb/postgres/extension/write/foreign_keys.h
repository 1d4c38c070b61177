/* Lets the triggers of foreign keys ask the store once for many rows. */

#pragma once

/* Wraps those of inserts and deletes. */
void foreign_keys_init(void);
