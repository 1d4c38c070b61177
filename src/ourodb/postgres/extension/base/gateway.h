/* The client of the node's gateway. replication/kv/messages/protocol.py defines the requests.
 *
 * A refusal raises an ERROR, and a lost connection is FATAL. Results lie in the current memory context, unaligned.
 */

#pragma once

#include "gateway_calls.h"
#include "gateway_reads.h"
#include "gateway_writes.h"

/* Defines ourodb.socket and ourodb.seat. */
void gateway_init(void);

/* The keys that a transaction may lock and write. */
int gateway_keys_max(void);
/* Sends VERB_COUNT, and returns its answer. */
Bytes gateway_count(Bytes key, Bytes counting);

/* What the node knows of the cluster (VERB_LEVEL). */
typedef struct {
    uint64 incarnation;
    bool has_full_disk;
    Bytes seats;
} ClusterState;

ClusterState gateway_cluster(void);
/* Whether a seat stands, as far as the node knows. */
bool cluster_has_seat(const ClusterState *cluster, uint64 number);
/* Whether no lower seat stands. Extra gateways take their seats after their server, so the lowest is a server's. */
bool cluster_seat_is_lowest(const ClusterState *cluster, uint64 number);

/* The bytes of a space, or of the live spaces under a shorter prefix, each rounded up to the unit. The side
 * connection leads to the gateway that keeps sizes, but only the main one knows the transaction's loads.
 */
int64 gateway_size(Connection connection, Bytes prefix, int unit);
