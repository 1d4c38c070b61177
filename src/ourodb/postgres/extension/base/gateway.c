/* Starts the gateway's client, and asks for the cluster's state, for sizes and for the numbers of sequences. */

#include "gateway.h"

#include <limits.h>

#include "utils/guc.h"

static int keys_max;

void gateway_init(void) {
    moments_init();
    connections_init();
    DefineCustomIntVariable("ourodb.keys_max", "The keys that a transaction may lock and write.", NULL, &keys_max,
                            TRANSACTION_KEYS_MAX, 1, INT_MAX, PGC_POSTMASTER, 0, NULL, NULL, NULL);
}

int gateway_keys_max(void) { return keys_max; }

ClusterState gateway_cluster(void) {
    Line *line = connection_line(CONNECTION_MAIN);
    line_add_head(line, (Request){.verb = VERB_LEVEL});
    Answer answer = answer_accepted(line_await(line));
    Bytes incarnation = take_cell(&answer);
    ClusterState cluster = {.has_full_disk = take_cell(&answer).length > 0};
    cluster.incarnation = word_in(incarnation, 0);
    cluster.seats = take_cell(&answer);
    return cluster;
}

bool cluster_has_seat(const ClusterState *cluster, uint64 number) {
    for (int at = sizeof number; at < cluster->seats.length; at += sizeof number) {
        if (word_in(cluster->seats, at) == number) return true;
    }
    return number > word_in(cluster->seats, 0);
}

bool cluster_seat_is_lowest(const ClusterState *cluster, uint64 number) {
    for (int at = sizeof number; at < cluster->seats.length; at += sizeof number) {
        if (word_in(cluster->seats, at) < number) return false;
    }
    return true;
}

int64 gateway_size(Connection connection, Bytes prefix, int unit) {
    Line *line = connection_line(connection);
    line_add_request(line, (Request){.verb = VERB_SIZE, .unit = unit}, &(Pair){.key = prefix}, 1);
    return answer_accepted(line_await(line)).bytes;
}

Bytes gateway_count(Bytes key, Bytes counting) {
    Line *line = connection_line(CONNECTION_MAIN);
    line_add_request(line, (Request){.verb = VERB_COUNT}, (Pair[]){{.key = key}, {.key = counting}}, 2);
    Answer answer = answer_accepted(line_await(line));
    return take_cell(&answer);
}
