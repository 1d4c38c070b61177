/* Writes and passes the values of a column that has an encoding (encodings.h). */

#pragma once

#include "scalars.h"

void encoded_add(StringInfo key, const KeyColumn *column, Datum value);

/* Passes a value, but may stop after the unsorted part that the reader seeks. */
void encoded_pass(KeyReader *key, const KeyColumn *column);
