/* The store holds each locale of glibc that a server has used, so all servers sort and fold text alike.
 *
 *   0 | 1 | "locale"                          the version of glibc that all servers report for collations
 *   0 | 1 | "locale" | name | 00 | offset     a piece of the packed locale (locale_files.h)
 *
 * None of these keys ever changes.
 */

#pragma once

#include "postgres.h"

void locales_init(void);

/* Unpacks all stored locales into a new data folder. */
void locales_adopt(void);

/* Stores a locale unless the store has it. False if it has no files here. */
bool locale_hold(const char *name);
