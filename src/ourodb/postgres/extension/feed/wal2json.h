/* Prints changes as the plugin wal2json does. */

#pragma once

#include "decoding.h"

/* `options` has the client's DefElems. */
Decoder *wal2json_open(List *options, MessageSink sink, void *state);
