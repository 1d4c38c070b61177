/* The output plugins by their names, behind one interface for a slot's readers. */

#pragma once

#include "decoding.h"
#include "slots.h"

/* Refuses a plugin that the feed lacks. */
Plugin plugin_named(const char *name);
const char *plugin_name(Plugin plugin);

/* One of the two is set. */
typedef struct {
    Output *pgoutput;
    Decoder *decoder;
} PluginOutput;

/* Opens an output in the current memory context, inside a transaction. `options` has the client's DefElems. */
PluginOutput plugin_open(Plugin plugin, List *options, MessageSink sink, void *state);

/* Sends the records of one time, as one transaction. */
void plugin_send(PluginOutput output, List *records);
