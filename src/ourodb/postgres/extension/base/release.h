/* What the server may do while nodes of an older release can still take it over. */

#pragma once

#include "postgres.h"

#include "protocol.h"

/* Each ability stands for the feature level from which all nodes have it. */
typedef enum {
    CAN_REUSE_OIDS = RELEASE_5,
    CAN_STORE_DESCRIPTORS = RELEASE_5,
    CAN_STORE_LOCALES = RELEASE_5,
    CAN_STORE_LONG_VALUES = RELEASE_5,
    CAN_STORE_TERMS = RELEASE_5,
    CAN_FLUSH_INTENTS = RELEASE_6,
    CAN_LOCK_FIRST_FREE = RELEASE_6,
    CAN_SHARE_ROW_COUNTS = RELEASE_6,
    CAN_SPREAD_TABLES = RELEASE_6,
    CAN_STORE_SEARCH_INDEXES = RELEASE_6,
    CAN_USE_GLOBAL_XIDS = RELEASE_6,
    CAN_LOCK_FIRST_FREE_BATCHES = RELEASE_7,
    CAN_SHARE_COMMIT_TIMESTAMPS = RELEASE_7,
    CAN_STORE_CHUNKS = RELEASE_7,
    CAN_STORE_LARGE_OBJECTS = RELEASE_7,
    CAN_SUM_STATISTICS = RELEASE_7,
    CAN_SWAP_DEFERRABLE_INDEXES = RELEASE_7,
} Ability;

/* Whether all nodes have an ability. Each call asks the node. */
bool cluster_can(Ability ability);

/* The same, for a caller that goes on to store what 0.3.0 would misread. So this first gives the data a format that
 * 0.3.0 refuses, also in a backup; folder.py does likewise.
 *
 * Once true it stays true. Until then each call asks the node, and the side connection must hold no lock.
 */
bool release_allows(Ability ability);

/* Refuses a feature of 0.4.0, such as "a database in this locale", unless the release allows those. */
void require_release_5(const char *feature);

/* Like release_allows, for what 0.4.0 could damage: if true, the data has a format that 0.4.0 refuses. */
bool raise_to_format_3(void);

/* The same for what 0.5.0 would misread. Once true it stays true, and the backend no longer asks the node. */
bool raise_to_format_4(void);
