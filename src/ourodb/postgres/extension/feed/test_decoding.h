/* Prints changes as PostgreSQL's plugin test_decoding does. */

#pragma once

#include "decoding.h"

/* `options` has the client's DefElems. */
Decoder *test_decoding_open(List *options, MessageSink sink, void *state);
