/* The extension with which a stock PostgreSQL keeps its tables, indexes and catalog in OuroDB.
 *
 * From the executor down: table_method.c and index_method.c are what PostgreSQL calls. They read through cursor.c, and
 * write through modify.c and entries.c, in the formats of rows.h and keys.c. transaction.c keeps the writes in buffer.c
 * until the commit, and gateway.h speaks to the node. This file starts the parts, and ends transactions.
 *
 * layers.txt has the order of the files, and internals.c what they use beyond PostgreSQL's public interfaces.
 */

#include "postgres.h"

#include "../access/ages.h"
#include "../access/bitmap_scan.h"
#include "../access/index_method.h"
#include "../access/look_ahead.h"
#include "../access/planner.h"
#include "../access/sizes.h"
#include "../access/table_method.h"
#include "../base/activity.h"
#include "../base/cache.h"
#include "../base/internals.h"
#include "../base/oldest_moments.h"
#include "../base/process_ids.h"
#include "../base/servers.h"
#include "../base/workers.h"
#include "../catalog/catalog.h"
#include "../catalog/counted_sequences.h"
#include "../catalog/databases.h"
#include "../catalog/libraries.h"
#include "../catalog/locales.h"
#include "../catalog/rescue.h"
#include "../catalog/settings_file.h"
#include "../feed/capture.h"
#include "../feed/outbox.h"
#include "../feed/slot_functions.h"
#include "../feed/trimmer.h"
#include "../format/layouts.h"
#include "../format/weights.h"
#include "../large_objects/in_catalog.h"
#include "../large_objects/migration.h"
#include "../large_objects/object_changes.h"
#include "../large_objects/object_dependencies.h"
#include "../large_objects/object_functions.h"
#include "../large_objects/object_scans.h"
#include "../large_objects/object_tuples.h"
#include "../scan/centres.h"
#include "../scan/cursor.h"
#include "../scan/read_ahead.h"
#include "../scan/vector_effort.h"
#include "../servers/advisory_locks.h"
#include "../servers/cancels.h"
#include "../servers/connection_limits.h"
#include "../servers/counters_worker.h"
#include "../servers/database_counters.h"
#include "../servers/io_counters.h"
#include "../servers/launcher.h"
#include "../servers/lock_hook.h"
#include "../servers/lock_views.h"
#include "../servers/notifications.h"
#include "../servers/session_views.h"
#include "../servers/sessions.h"
#include "../servers/signals.h"
#include "../servers/statement_counters.h"
#include "../servers/stats_shares.h"
#include "../servers/status_worker.h"
#include "../servers/table_counters.h"
#include "../servers/training_launcher.h"
#include "../servers/wal_senders.h"
#include "../transaction/as_of.h"
#include "../transaction/cached_reads.h"
#include "../transaction/catalog_version.h"
#include "../transaction/commit_timestamps.h"
#include "../transaction/ctids.h"
#include "../transaction/ddl_barrier.h"
#include "../transaction/descriptors.h"
#include "../transaction/flushes.h"
#include "../transaction/global_locks.h"
#include "../transaction/global_xids.h"
#include "../transaction/lock_broadcasts.h"
#include "../transaction/long_handles.h"
#include "../transaction/long_reads.h"
#include "../transaction/oids.h"
#include "../transaction/replay_position.h"
#include "../transaction/rewrites.h"
#include "../transaction/row_counts.h"
#include "../transaction/snapshots.h"
#include "../transaction/stale_reads.h"
#include "../transaction/transaction.h"
#include "../transaction/xid_functions.h"
#include "../transaction/xmins.h"
#include "../write/adopted_indexes.h"
#include "../write/foreign_keys.h"
#include "../write/long_values.h"
#include "../write/taken_rows.h"
#include "../write/unique_checks.h"
#include "catalog_hooks.h"
#include "ctid_ranges.h"
#include "executor_hooks.h"
#include "explain.h"
#include "extensions.h"
#include "hot_standby.h"
#include "library_imports.h"
#include "outside_calls.h"
#include "parallel_workers.h"
#include "refusals.h"
#include "utility.h"

#include "access/xact.h"
#include "miscadmin.h"

PG_MODULE_MAGIC;

/* The store commits at PRE_COMMIT, the last event at which an error still rolls PostgreSQL's transaction back. */
static void on_transaction(XactEvent event, void *argument) {
    if (event == XACT_EVENT_PRE_COMMIT) {
        lock_broadcasts_before_commit();
        claims_settle_put_off();
        ctids_close_file();
        long_values_before_commit();
        outbox_take_xid();
        xmins_before_commit();
        transaction_flush();
        catalog_publish();
        outbox_before_commit();
        transaction_check_reads();
        global_xid_before_commit();
        commit_timestamps_before_commit();
        notifications_before_commit();
        transaction_commit();
    } else if (event == XACT_EVENT_PARALLEL_PRE_COMMIT) {
        /* A parallel worker commits nothing, and its exit frees the rest. */
        ctids_close_file();
    } else if (event == XACT_EVENT_COMMIT || event == XACT_EVENT_ABORT) {
        transaction_end(event == XACT_EVENT_COMMIT);
        outbox_end();
        claims_end();
        ctids_end();
        handles_end();
        long_reads_end();
        long_values_end();
        bitmap_scan_end();
        centres_end();
        layouts_end();
    }
}

static void on_subtransaction(SubXactEvent event, SubTransactionId own, SubTransactionId parent, void *argument) {
    if (event != SUBXACT_EVENT_ABORT_SUB) return;
    transaction_roll_back(own);
    long_values_roll_back(own);
    outbox_roll_back(own);
}

static void share_locks(void) {
    /* Global locks end after the lock broadcasts have waited for all servers to adopt a commit. */
    global_locks_init();
    lock_broadcasts_init();
}

static void follow_other_servers(void) {
    lock_hook_init();
    /* Notifications leave before global and broadcast locks end. */
    notifications_init();
    launcher_init();
}

static void store_large_objects(void) {
    catalog_objects_init();
    migration_init(lock_hook_install);
    object_scans_init();
    object_changes_init();
    object_functions_init();
    object_dependencies_init();
}

static void share_sessions(void) {
    status_worker_init();
    sessions_init();
    session_views_init();
    wal_senders_init();
    io_counters_init();
    connection_limits_init();
    lock_views_init();
    signals_init();
    cancels_init();
}

static void share_transaction_ids(void) {
    global_xids_init();
    xid_functions_init();
    xmins_init();
}

void _PG_init(void) {
    if (!process_shared_preload_libraries_in_progress)
        ereport(ERROR, errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                errmsg("OuroDB's extension runs only in a server that `ouro serve --postgres` has started"));
    internals_check();
    /* A later hook runs first, and calls the earlier one. Those of extensions.c and utility.c must be the earliest. */
    servers_init();
    oids_init();
    settings_file_init();
    advisory_locks_init();
    workers_reserve();
    process_ids_init();
    oldest_moments_init();
    gateway_init();
    cache_init();
    cached_reads_init();
    ddl_barrier_init();
    catalog_version_init();
    share_locks();
    flushes_init();
    rewrites_init();
    ctids_init(object_ctid_names_row);
    cursor_init();
    taken_rows_init();
    handles_init();
    long_reads_init();
    weights_init();
    layouts_init(descriptor_of);
    vector_lists_init(centres_of);
    vector_effort_init();
    executor_hooks_init();
    parallel_workers_init();
    explain_init();
    planner_init();
    as_of_init();
    stale_reads_init();
    replay_position_init();
    rescue_init();
    RegisterXactCallback(on_transaction, NULL);
    RegisterSubXactCallback(on_subtransaction, NULL);
    table_method_init();
    slots_init();
    trimmer_init();
    outbox_init();
    capture_init();
    slot_functions_init();
    refusals_init();
    databases_init();
    extensions_init();
    libraries_check();
    locales_init();
    counted_sequences_init();
    library_imports_init();
    snapshots_init();
    utility_init();
    /* Its hooks call those of extensions.c. */
    claims_init();
    outside_calls_init();
    foreign_keys_init();
    adopted_indexes_init();
    descriptors_init();
    index_method_init();
    look_ahead_init();
    read_ahead_init();
    sizes_init();
    row_counts_init();
    ages_init();
    commit_timestamps_init();
    ctid_ranges_init();
    share_transaction_ids();
    catalog_hooks_init();
    follow_other_servers();
    /* Its wrappers of the heap run before those of row_marks.c. */
    store_large_objects();
    training_launcher_init();
    counters_worker_init();
    table_counters_init();
    stats_shares_init();
    database_counters_init();
    statement_counters_init();
    share_sessions();
    if (is_standby && IsPostmasterEnvironment) hot_standby_init();
    if (gateway_is_configured()) activity_init();
}
