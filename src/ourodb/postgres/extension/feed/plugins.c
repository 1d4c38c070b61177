/* Chooses a slot's plugin. PostgreSQL's own libraries would need its WAL and a catalog of the past, so we have our own. */

#include "plugins.h"

#include "../base/errors.h"
#include "test_decoding.h"
#include "wal2json.h"

static const char *const NAMES[] = {
    [PLUGIN_PGOUTPUT] = "pgoutput", [PLUGIN_TEST_DECODING] = "test_decoding", [PLUGIN_WAL2JSON] = "wal2json"};

Plugin plugin_named(const char *name) {
    for (size_t i = 0; i < lengthof(NAMES); i++) {
        if (strcmp(NAMES[i], name) == 0) return i;
    }
    refuse(psprintf("the output plugin \"%s\"", name),
           "Use pgoutput, wal2json or test_decoding. For Debezium, set plugin.name=pgoutput.");
}

const char *plugin_name(Plugin plugin) { return plugin < lengthof(NAMES) ? NAMES[plugin] : "unknown"; }

PluginOutput plugin_open(Plugin plugin, List *options, MessageSink sink, void *state) {
    switch (plugin) {
    case PLUGIN_PGOUTPUT: return (PluginOutput){.pgoutput = output_open(options, sink, state)};
    case PLUGIN_TEST_DECODING: return (PluginOutput){.decoder = test_decoding_open(options, sink, state)};
    case PLUGIN_WAL2JSON: return (PluginOutput){.decoder = wal2json_open(options, sink, state)};
    }
    elog(ERROR, "a slot has the unknown plugin %d", plugin);
}

void plugin_send(PluginOutput output, List *records) {
    if (output.decoder) decoder_send(output.decoder, records);
    else output_send(output.pgoutput, records);
}
