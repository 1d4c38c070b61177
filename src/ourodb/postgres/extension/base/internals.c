/* Lists and checks what the extension uses beyond PostgreSQL's public interfaces. Read it before a new major version.
 *
 * The tables below have the replaced built-in functions, imports and checks of settings. The rest is:
 *
 *   private header                 for                                           checked by
 *   utils/fmgrtab.h                the table of built-in functions (builtins.c)  check_builtins
 *   utils/guc_tables.h             the checks and sources of settings            check_settings
 *   utils/pgstat_internal.h        the counts of changed rows, and scans         check_statistics
 *   commands/copyfrom_internal.h   the table, line and defaults of COPY          check_copy
 *   access/toast_internals.h       a function that compresses (long_values.c)    the linker, which names what it lacks
 *   replication/walsender_private.h  the parser of commands (walsender.c)        the same
 *   storage/predicate_internals.h  the waits of DEFERRABLE (lock_views.c)        the same
 *   access/gin_private.h           calls of GIN's operator classes               the compiler and the linker
 *
 *   borrowed field of a snapshot   holds (transaction.c)
 *   snapXactCompletionCount        the moment of a copied snapshot               check_snapshots
 *   speculativeToken               the mark of "latest" and catalog snapshots    check_snapshots
 *
 *   file            what else it does                                            checked by
 *   descriptors.c   keeps a note in the file of a visibility map                 check_short_file
 *   snapshots.c     appends to the file of an exported snapshot                  check_export
 *   snapshots.c     changes which transactions a snapshot hides                  check_hidden_transactions
 *   oids.c          moves the counter of OIDs                                    check_oid_counter
 *   scan_plan.c     opens scans in the executor's nodes                          check_scan_nodes
 *   row_buffers.c   replaces the function that gives a node's next row           only the tests
 *   parallel_values.c  does so too                                               only the tests
 *   look_ahead.c    reads the results in the node of a function                  check_function_nodes
 *   activity.c      wraps the function that sends messages to the client         check_messages
 *   process_ids.c   wraps that function too                                      check_messages
 *   hot_standby.c   does so too, and gives a setting another variable            only the tests
 *   logins.c        calls the parsers of pg_hba.conf and pg_ident.conf           check_login_parsers
 *   builtins.c      replaces the heap's function that reads TOAST                itself
 *   lock_hook.c     replaces a function of the backend's table of locks          local_locks.c, at the start
 *   catalog_hooks.c replaces its hash function, and those of catalog caches      itself, at the start
 *   row_marks.c     wraps the heap's functions that change and lock a row        only the tests
 *   object_scans.c  wraps those that read, and keeps a pointer in their scan    only the tests
 *   object_changes.c  wraps those that change and lock a row                    only the tests
 *   xmins.c         replaces how slots and PL/pgSQL read system columns          only the tests
 *   sequences.c     reads and sets the row in a sequence's page                  itself, at each use of the page
 *
 *   public name                   what we take it for                            checked by
 *   rd_refcnt                     counts the uses of a table (copying.c)         check_table_uses
 *   fmgr_hook                     may replace the function (extensions.c)        check_function_hook
 *   funcformat                    outlasts the planner (counted_sequences.c)     check_call_format
 *   SharedInvalidMessageCounter   counts invalidations (catalog_version.c)       check_invalidations
 *
 * A new catalog has no sequence that the start could look at.
 *
 * These files use public names, and rely on how PostgreSQL behaves around them. That shows only in whole statements, so
 * tests/postgres judges it, and the start doesn't:
 *
 *   adopted_indexes.c      a rebuilt index's former storage is the first of the pending deletes
 *   analyze.c              ANALYZE chooses as many pages as it wants rows, and scales their count by these
 *   counters_worker.c      autovacuum goes by mod_since_analyze, which may be negative
 *   builds.c               CREATE INDEX CONCURRENTLY reads its snapshot's xmin after the validation
 *   catalog_changes.c      a catalog's changed page has a new LSN, and isn't all-visible
 *   catalog_hooks.c        a cached plan locks its tables before it checks that it is valid
 *   catalog_version.c      a backend's waitLockMode outlasts its wait
 *   ctid_ranges.c          the planner gives the conditions to the scans only after it has asked about the tables
 *   unique_checks.c        a backend can ask the gateway between an error and its abort
 *   commits.c              ExitOnAnyError ends a backend whose commit stands; also in gateway_writes.c
 *   xmins.c                only ON CONFLICT reads xmin in the memory context "ExecutorState"
 *   foreign_keys.c         the triggers of foreign keys leave fn_extra alone
 *   planner.c              an index path may change its order and conditions while it is priced
 *   index_method.c         an index scan fetches each row into its node's scan slot
 *   index_method.c         each new OID is looked up in an index with SnapshotAny, or changes a row of pg_class
 *   parallel_workers.c     a plan that is marked as already executed launches no workers
 *   parallel_values.c      processes pass values only in queues of rows, parallel hash joins and parameters
 *   pipelines.c            a join is done with a streamed row when it asks for the next; any node counts if asked to
 *   long_reads.c           a TOAST pointer may name any table, and doesn't outlast its transaction
 *   lock_ahead.c           the scan below an UPDATE computes the new values, in the order of the assigned columns
 *   lock_modes.c           ModifyTable and LockRows choose rows, actions and modes as this file predicts them
 *   row_buffers.c          a plan can go on after an error of its own expressions
 *   run_ahead.c            each kind of node reads at least as many of its child's rows as this file expects
 *   look_ahead.c           nodes of VALUES and aggregates show their next rows; operators fail without a leak
 *   launcher.c             a process that is taken from a lock's queue reports a deadlock
 *   launcher.c             a conflict with recovery ends a transaction with 40001
 *   lock_hook.c            GRANT and a change in place lock their row's place, and then look for its newest version
 *   notifications.c        a transaction's notifications get the MyDatabaseId and MyProcPid of its commit
 *   walsender.c            the main loop flushes ReadyForQuery last before it reads, and recovers from errors there
 *   cancels.c              a new process first receives into the buffer that later gets its decrypted bytes
 *   listeners.c            the postmaster has its signal handlers before its libraries, and its sockets after them
 *   session_views.c        the functions about sessions read a private copy, whose entries can be exchanged
 *   local_statements.c     pg_stat_statements needs the catalog only through five imports, and has the columns of 1.12
 *   outside_calls.c        every wait for a latch or a socket calls epoll_wait
 *   library_imports.c      the server loads each library with dlopen, and binds its imports at once
 *   object_scans.c         large objects are read through the methods; a search is followed by the fetch of its row
 *   object_calls.c         CatalogTupleDelete is simple_heap_delete; heap_modify_tuple keeps t_ctid
 *   object_rights.c        a GRANT on all objects in no schema is checked, and changes nothing
 *   termination.c          a backend lives on without its client
 *   adoption.c             catalog rows and empty files make a relation
 */

#include "internals.h"

#include <unistd.h>

#include "errors.h"
#include "imports.h"

#include "access/table.h"
#include "access/tableam.h"
#include "access/transam.h"
#include "catalog/pg_am.h"
#include "commands/async.h"
#include "commands/copyfrom_internal.h"
#include "executor/executor.h"
#include "libpq/hba.h"
#include "libpq/libpq.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "optimizer/optimizer.h"
#include "optimizer/planner.h"
#include "storage/sinval.h"
#include "storage/smgr.h"
#include "tcop/tcopprot.h"
#include "utils/fmgroids.h"
#include "utils/fmgrprotos.h"
#include "utils/fmgrtab.h"
#include "utils/guc_tables.h"
#include "utils/inval.h"
#include "utils/pgstat_internal.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

/* PostgreSQL compares the major version when it loads the library. */
#if PG_MAJORVERSION_NUM != 18 || defined(EXEC_BACKEND)
#error "OuroDB's extension needs the headers of PostgreSQL 18"
#endif

#define BUILTIN(oid, original) {oid, original, #original}

static const struct {
    Oid oid;
    PGFunction original;
    const char *name;
} BUILTINS[] = {
    /* table_method.c: our method stands behind the name heap. */
    BUILTIN(F_HEAP_TABLEAM_HANDLER, heap_tableam_handler),
    /* index_method.c: an index of a stored table has no pages. */
    BUILTIN(F_BTHANDLER, bthandler),
    BUILTIN(F_HASHHANDLER, hashhandler),
    BUILTIN(F_GISTHANDLER, gisthandler),
    BUILTIN(F_GINHANDLER, ginhandler),
    BUILTIN(F_SPGHANDLER, spghandler),
    BUILTIN(F_BRINHANDLER, brinhandler),
    BUILTIN(F_BRIN_SUMMARIZE_NEW_VALUES, brin_summarize_new_values),
    BUILTIN(F_BRIN_SUMMARIZE_RANGE, brin_summarize_range),
    BUILTIN(F_BRIN_DESUMMARIZE_RANGE, brin_desummarize_range),
    BUILTIN(F_GIN_CLEAN_PENDING_LIST, gin_clean_pending_list),
    /* counted_sequences.c: a sequence's leader counts. */
    BUILTIN(F_NEXTVAL, nextval_oid),
    BUILTIN(F_SETVAL_REGCLASS_INT8, setval_oid),
    BUILTIN(F_SETVAL_REGCLASS_INT8_BOOL, setval3_oid),
    BUILTIN(F_PG_SEQUENCE_LAST_VALUE, pg_sequence_last_value),
    BUILTIN(F_PG_GET_SEQUENCE_DATA, pg_get_sequence_data),
    /* lock_hook.c: the other servers may hold the lock. */
    BUILTIN(F_PG_ADVISORY_LOCK_INT8, pg_advisory_lock_int8),
    BUILTIN(F_PG_ADVISORY_LOCK_INT4_INT4, pg_advisory_lock_int4),
    BUILTIN(F_PG_ADVISORY_LOCK_SHARED_INT8, pg_advisory_lock_shared_int8),
    BUILTIN(F_PG_ADVISORY_LOCK_SHARED_INT4_INT4, pg_advisory_lock_shared_int4),
    BUILTIN(F_PG_ADVISORY_XACT_LOCK_INT8, pg_advisory_xact_lock_int8),
    BUILTIN(F_PG_ADVISORY_XACT_LOCK_INT4_INT4, pg_advisory_xact_lock_int4),
    BUILTIN(F_PG_ADVISORY_XACT_LOCK_SHARED_INT8, pg_advisory_xact_lock_shared_int8),
    BUILTIN(F_PG_ADVISORY_XACT_LOCK_SHARED_INT4_INT4, pg_advisory_xact_lock_shared_int4),
    BUILTIN(F_PG_TRY_ADVISORY_LOCK_INT8, pg_try_advisory_lock_int8),
    BUILTIN(F_PG_TRY_ADVISORY_LOCK_INT4_INT4, pg_try_advisory_lock_int4),
    BUILTIN(F_PG_TRY_ADVISORY_LOCK_SHARED_INT8, pg_try_advisory_lock_shared_int8),
    BUILTIN(F_PG_TRY_ADVISORY_LOCK_SHARED_INT4_INT4, pg_try_advisory_lock_shared_int4),
    BUILTIN(F_PG_TRY_ADVISORY_XACT_LOCK_INT8, pg_try_advisory_xact_lock_int8),
    BUILTIN(F_PG_TRY_ADVISORY_XACT_LOCK_INT4_INT4, pg_try_advisory_xact_lock_int4),
    BUILTIN(F_PG_TRY_ADVISORY_XACT_LOCK_SHARED_INT8, pg_try_advisory_xact_lock_shared_int8),
    BUILTIN(F_PG_TRY_ADVISORY_XACT_LOCK_SHARED_INT4_INT4, pg_try_advisory_xact_lock_shared_int4),
    BUILTIN(F_PG_ADVISORY_UNLOCK_INT8, pg_advisory_unlock_int8),
    BUILTIN(F_PG_ADVISORY_UNLOCK_INT4_INT4, pg_advisory_unlock_int4),
    BUILTIN(F_PG_ADVISORY_UNLOCK_SHARED_INT8, pg_advisory_unlock_shared_int8),
    BUILTIN(F_PG_ADVISORY_UNLOCK_SHARED_INT4_INT4, pg_advisory_unlock_shared_int4),
    BUILTIN(F_PG_ADVISORY_UNLOCK_ALL, pg_advisory_unlock_all),
    /* notifications.c, settings_file.c: the other servers do the same. */
    BUILTIN(F_PG_NOTIFY, pg_notify),
    BUILTIN(F_PG_NOTIFICATION_QUEUE_USAGE, pg_notification_queue_usage),
    BUILTIN(F_PG_RELOAD_CONF, pg_reload_conf),
    /* snapshots.c: a snapshot has a moment. */
    BUILTIN(F_PG_EXPORT_SNAPSHOT, pg_export_snapshot),
    BUILTIN(F_PG_CURRENT_SNAPSHOT, pg_current_snapshot),
    BUILTIN(F_TXID_CURRENT_SNAPSHOT, pg_current_snapshot),
    /* xid_functions.c: ids rise over all servers. */
    BUILTIN(F_PG_XACT_STATUS, pg_xact_status),
    BUILTIN(F_TXID_STATUS, pg_xact_status),
    BUILTIN(F_PG_CURRENT_XACT_ID, pg_current_xact_id),
    BUILTIN(F_TXID_CURRENT, pg_current_xact_id),
    BUILTIN(F_PG_CURRENT_XACT_ID_IF_ASSIGNED, pg_current_xact_id_if_assigned),
    BUILTIN(F_TXID_CURRENT_IF_ASSIGNED, pg_current_xact_id_if_assigned),
    /* commit_timestamps.c: the store has the times of the commits. */
    BUILTIN(F_PG_XACT_COMMIT_TIMESTAMP, pg_xact_commit_timestamp),
    BUILTIN(F_PG_XACT_COMMIT_TIMESTAMP_ORIGIN, pg_xact_commit_timestamp_origin),
    BUILTIN(F_PG_LAST_COMMITTED_XACT, pg_last_committed_xact),
    /* ctids.c: a stored row lies on no page. */
    BUILTIN(F_TIDLT, tidlt),
    BUILTIN(F_TIDLE, tidle),
    BUILTIN(F_TIDGT, tidgt),
    BUILTIN(F_TIDGE, tidge),
    /* foreign_keys.c: one request serves many rows. */
    BUILTIN(F_RI_FKEY_CHECK_INS, RI_FKey_check_ins),
    BUILTIN(F_RI_FKEY_CHECK_UPD, RI_FKey_check_upd),
    BUILTIN(F_RI_FKEY_CASCADE_DEL, RI_FKey_cascade_del),
    BUILTIN(F_RI_FKEY_SETNULL_DEL, RI_FKey_setnull_del),
    BUILTIN(F_RI_FKEY_NOACTION_DEL, RI_FKey_noaction_del),
    BUILTIN(F_RI_FKEY_RESTRICT_DEL, RI_FKey_restrict_del),
    BUILTIN(F_RI_FKEY_SETDEFAULT_DEL, RI_FKey_setdefault_del),
    BUILTIN(F_RI_FKEY_CASCADE_UPD, RI_FKey_cascade_upd),
    BUILTIN(F_RI_FKEY_SETNULL_UPD, RI_FKey_setnull_upd),
    BUILTIN(F_RI_FKEY_NOACTION_UPD, RI_FKey_noaction_upd),
    BUILTIN(F_RI_FKEY_RESTRICT_UPD, RI_FKey_restrict_upd),
    BUILTIN(F_RI_FKEY_SETDEFAULT_UPD, RI_FKey_setdefault_upd),
    /* rechecks.c: one request serves many rows. */
    BUILTIN(F_UNIQUE_KEY_RECHECK, unique_key_recheck),
    /* object_functions.c: large objects lie in the store. */
    BUILTIN(F_LO_CLOSE, be_lo_close),
    BUILTIN(F_LOWRITE, be_lowrite),
    BUILTIN(F_LO_TRUNCATE, be_lo_truncate),
    BUILTIN(F_LO_TRUNCATE64, be_lo_truncate64),
    BUILTIN(F_LO_CREAT, be_lo_creat),
    BUILTIN(F_LO_CREATE, be_lo_create),
    BUILTIN(F_LO_FROM_BYTEA, be_lo_from_bytea),
    BUILTIN(F_LO_IMPORT_TEXT, be_lo_import),
    BUILTIN(F_LO_IMPORT_TEXT_OID, be_lo_import_with_oid),
    BUILTIN(F_LO_OPEN, be_lo_open),
    BUILTIN(F_LO_GET_OID, be_lo_get),
    BUILTIN(F_LO_GET_OID_INT8_INT4, be_lo_get_fragment),
    BUILTIN(F_LO_PUT, be_lo_put),
    BUILTIN(F_LO_EXPORT, be_lo_export),
    BUILTIN(F_LO_UNLINK, be_lo_unlink),
    BUILTIN(F_HAS_LARGEOBJECT_PRIVILEGE_OID_TEXT, has_largeobject_privilege_id),
    BUILTIN(F_HAS_LARGEOBJECT_PRIVILEGE_OID_OID_TEXT, has_largeobject_privilege_id_id),
    BUILTIN(F_HAS_LARGEOBJECT_PRIVILEGE_NAME_OID_TEXT, has_largeobject_privilege_name_id),
    /* sizes.c: the bytes lie in the store. */
    BUILTIN(F_PG_RELATION_SIZE_REGCLASS_TEXT, pg_relation_size),
    BUILTIN(F_PG_TABLE_SIZE, pg_table_size),
    BUILTIN(F_PG_INDEXES_SIZE, pg_indexes_size),
    BUILTIN(F_PG_TOTAL_RELATION_SIZE, pg_total_relation_size),
    BUILTIN(F_PG_DATABASE_SIZE_OID, pg_database_size_oid),
    BUILTIN(F_PG_DATABASE_SIZE_NAME, pg_database_size_name),
    BUILTIN(F_PG_TABLESPACE_SIZE_OID, pg_tablespace_size_oid),
    BUILTIN(F_PG_TABLESPACE_SIZE_NAME, pg_tablespace_size_name),
    /* slot_functions.c, capture.c: the feed lies in the store. */
    BUILTIN(F_PG_CREATE_LOGICAL_REPLICATION_SLOT, pg_create_logical_replication_slot),
    BUILTIN(F_PG_COPY_LOGICAL_REPLICATION_SLOT_NAME_NAME_BOOL_NAME, pg_copy_logical_replication_slot_a),
    BUILTIN(F_PG_COPY_LOGICAL_REPLICATION_SLOT_NAME_NAME_BOOL, pg_copy_logical_replication_slot_b),
    BUILTIN(F_PG_COPY_LOGICAL_REPLICATION_SLOT_NAME_NAME, pg_copy_logical_replication_slot_c),
    BUILTIN(F_PG_DROP_REPLICATION_SLOT, pg_drop_replication_slot),
    BUILTIN(F_PG_REPLICATION_SLOT_ADVANCE, pg_replication_slot_advance),
    BUILTIN(F_PG_GET_REPLICATION_SLOTS, pg_get_replication_slots),
    BUILTIN(F_PG_LOGICAL_SLOT_GET_BINARY_CHANGES, pg_logical_slot_get_binary_changes),
    BUILTIN(F_PG_LOGICAL_SLOT_PEEK_BINARY_CHANGES, pg_logical_slot_peek_binary_changes),
    BUILTIN(F_PG_LOGICAL_SLOT_GET_CHANGES, pg_logical_slot_get_changes),
    BUILTIN(F_PG_LOGICAL_SLOT_PEEK_CHANGES, pg_logical_slot_peek_changes),
    BUILTIN(F_PG_CURRENT_WAL_LSN, pg_current_wal_lsn),
    BUILTIN(F_PG_CURRENT_WAL_FLUSH_LSN, pg_current_wal_flush_lsn),
    BUILTIN(F_PG_CURRENT_WAL_INSERT_LSN, pg_current_wal_insert_lsn),
    BUILTIN(F_PG_LOGICAL_EMIT_MESSAGE_BOOL_TEXT_TEXT_BOOL, pg_logical_emit_message_text),
    BUILTIN(F_PG_LOGICAL_EMIT_MESSAGE_BOOL_TEXT_BYTEA_BOOL, pg_logical_emit_message_bytea),
    /* process_ids.c, session_views.c, lock_views.c, signals.c: a session belongs to the cluster. */
    BUILTIN(F_PG_BACKEND_PID, pg_backend_pid),
    BUILTIN(F_PG_STAT_GET_ACTIVITY, pg_stat_get_activity),
    BUILTIN(F_PG_STAT_GET_PROGRESS_INFO, pg_stat_get_progress_info),
    BUILTIN(F_PG_STAT_GET_DB_NUMBACKENDS, pg_stat_get_db_numbackends),
    BUILTIN(F_PG_STAT_CLEAR_SNAPSHOT, pg_stat_clear_snapshot),
    BUILTIN(F_PG_STAT_GET_BACKEND_IDSET, pg_stat_get_backend_idset),
    BUILTIN(F_PG_STAT_GET_BACKEND_PID, pg_stat_get_backend_pid),
    BUILTIN(F_PG_STAT_GET_BACKEND_DBID, pg_stat_get_backend_dbid),
    BUILTIN(F_PG_STAT_GET_BACKEND_USERID, pg_stat_get_backend_userid),
    BUILTIN(F_PG_STAT_GET_BACKEND_SUBXACT, pg_stat_get_backend_subxact),
    BUILTIN(F_PG_STAT_GET_BACKEND_ACTIVITY, pg_stat_get_backend_activity),
    BUILTIN(F_PG_STAT_GET_BACKEND_WAIT_EVENT_TYPE, pg_stat_get_backend_wait_event_type),
    BUILTIN(F_PG_STAT_GET_BACKEND_WAIT_EVENT, pg_stat_get_backend_wait_event),
    BUILTIN(F_PG_STAT_GET_BACKEND_ACTIVITY_START, pg_stat_get_backend_activity_start),
    BUILTIN(F_PG_STAT_GET_BACKEND_XACT_START, pg_stat_get_backend_xact_start),
    BUILTIN(F_PG_STAT_GET_BACKEND_START, pg_stat_get_backend_start),
    BUILTIN(F_PG_STAT_GET_BACKEND_CLIENT_ADDR, pg_stat_get_backend_client_addr),
    BUILTIN(F_PG_STAT_GET_BACKEND_CLIENT_PORT, pg_stat_get_backend_client_port),
    BUILTIN(F_PG_STAT_GET_BACKEND_IO, pg_stat_get_backend_io),
    BUILTIN(F_PG_STAT_GET_BACKEND_WAL, pg_stat_get_backend_wal),
    BUILTIN(F_PG_STAT_RESET_BACKEND_STATS, pg_stat_reset_backend_stats),
    BUILTIN(F_PG_LOCK_STATUS, pg_lock_status),
    BUILTIN(F_PG_BLOCKING_PIDS, pg_blocking_pids),
    BUILTIN(F_PG_ISOLATION_TEST_SESSION_IS_BLOCKED, pg_isolation_test_session_is_blocked),
    BUILTIN(F_PG_SAFE_SNAPSHOT_BLOCKING_PIDS, pg_safe_snapshot_blocking_pids),
    BUILTIN(F_PG_CANCEL_BACKEND, pg_cancel_backend),
    BUILTIN(F_PG_TERMINATE_BACKEND, pg_terminate_backend),
    BUILTIN(F_PG_LOG_BACKEND_MEMORY_CONTEXTS, pg_log_backend_memory_contexts),
    /* table_counters.c: the counters are sums over all servers. */
    BUILTIN(F_PG_STAT_GET_NUMSCANS, pg_stat_get_numscans),
    BUILTIN(F_PG_STAT_GET_TUPLES_RETURNED, pg_stat_get_tuples_returned),
    BUILTIN(F_PG_STAT_GET_TUPLES_FETCHED, pg_stat_get_tuples_fetched),
    BUILTIN(F_PG_STAT_GET_TUPLES_INSERTED, pg_stat_get_tuples_inserted),
    BUILTIN(F_PG_STAT_GET_TUPLES_UPDATED, pg_stat_get_tuples_updated),
    BUILTIN(F_PG_STAT_GET_TUPLES_DELETED, pg_stat_get_tuples_deleted),
    BUILTIN(F_PG_STAT_GET_TUPLES_HOT_UPDATED, pg_stat_get_tuples_hot_updated),
    BUILTIN(F_PG_STAT_GET_TUPLES_NEWPAGE_UPDATED, pg_stat_get_tuples_newpage_updated),
    BUILTIN(F_PG_STAT_GET_LIVE_TUPLES, pg_stat_get_live_tuples),
    BUILTIN(F_PG_STAT_GET_DEAD_TUPLES, pg_stat_get_dead_tuples),
    BUILTIN(F_PG_STAT_GET_MOD_SINCE_ANALYZE, pg_stat_get_mod_since_analyze),
    BUILTIN(F_PG_STAT_GET_INS_SINCE_VACUUM, pg_stat_get_ins_since_vacuum),
    BUILTIN(F_PG_STAT_GET_BLOCKS_FETCHED, pg_stat_get_blocks_fetched),
    BUILTIN(F_PG_STAT_GET_BLOCKS_HIT, pg_stat_get_blocks_hit),
    BUILTIN(F_PG_STAT_GET_VACUUM_COUNT, pg_stat_get_vacuum_count),
    BUILTIN(F_PG_STAT_GET_AUTOVACUUM_COUNT, pg_stat_get_autovacuum_count),
    BUILTIN(F_PG_STAT_GET_ANALYZE_COUNT, pg_stat_get_analyze_count),
    BUILTIN(F_PG_STAT_GET_AUTOANALYZE_COUNT, pg_stat_get_autoanalyze_count),
    BUILTIN(F_PG_STAT_GET_TOTAL_VACUUM_TIME, pg_stat_get_total_vacuum_time),
    BUILTIN(F_PG_STAT_GET_TOTAL_AUTOVACUUM_TIME, pg_stat_get_total_autovacuum_time),
    BUILTIN(F_PG_STAT_GET_TOTAL_ANALYZE_TIME, pg_stat_get_total_analyze_time),
    BUILTIN(F_PG_STAT_GET_TOTAL_AUTOANALYZE_TIME, pg_stat_get_total_autoanalyze_time),
    BUILTIN(F_PG_STAT_GET_LASTSCAN, pg_stat_get_lastscan),
    BUILTIN(F_PG_STAT_GET_LAST_VACUUM_TIME, pg_stat_get_last_vacuum_time),
    BUILTIN(F_PG_STAT_GET_LAST_AUTOVACUUM_TIME, pg_stat_get_last_autovacuum_time),
    BUILTIN(F_PG_STAT_GET_LAST_ANALYZE_TIME, pg_stat_get_last_analyze_time),
    BUILTIN(F_PG_STAT_GET_LAST_AUTOANALYZE_TIME, pg_stat_get_last_autoanalyze_time),
    BUILTIN(F_PG_STAT_RESET, pg_stat_reset),
    BUILTIN(F_PG_STAT_RESET_SINGLE_TABLE_COUNTERS, pg_stat_reset_single_table_counters),
    BUILTIN(F_PG_STAT_RESET_SINGLE_FUNCTION_COUNTERS, pg_stat_reset_single_function_counters),
    /* io_counters.c: the counters are sums over all servers. */
    BUILTIN(F_PG_STAT_GET_IO, pg_stat_get_io),
    BUILTIN(F_PG_STAT_RESET_SHARED, pg_stat_reset_shared),
    /* wal_senders.c: a subscriber may read from any server. */
    BUILTIN(F_PG_STAT_GET_WAL_SENDERS, pg_stat_get_wal_senders),
    /* database_counters.c: the counters are sums over all servers. */
    BUILTIN(F_PG_STAT_GET_FUNCTION_CALLS, pg_stat_get_function_calls),
    BUILTIN(F_PG_STAT_GET_FUNCTION_TOTAL_TIME, pg_stat_get_function_total_time),
    BUILTIN(F_PG_STAT_GET_FUNCTION_SELF_TIME, pg_stat_get_function_self_time),
    BUILTIN(F_PG_STAT_GET_DB_STAT_RESET_TIME, pg_stat_get_db_stat_reset_time),
    BUILTIN(F_PG_STAT_GET_DB_XACT_COMMIT, pg_stat_get_db_xact_commit),
    BUILTIN(F_PG_STAT_GET_DB_XACT_ROLLBACK, pg_stat_get_db_xact_rollback),
    BUILTIN(F_PG_STAT_GET_DB_BLOCKS_FETCHED, pg_stat_get_db_blocks_fetched),
    BUILTIN(F_PG_STAT_GET_DB_BLOCKS_HIT, pg_stat_get_db_blocks_hit),
    BUILTIN(F_PG_STAT_GET_DB_TUPLES_RETURNED, pg_stat_get_db_tuples_returned),
    BUILTIN(F_PG_STAT_GET_DB_TUPLES_FETCHED, pg_stat_get_db_tuples_fetched),
    BUILTIN(F_PG_STAT_GET_DB_TUPLES_INSERTED, pg_stat_get_db_tuples_inserted),
    BUILTIN(F_PG_STAT_GET_DB_TUPLES_UPDATED, pg_stat_get_db_tuples_updated),
    BUILTIN(F_PG_STAT_GET_DB_TUPLES_DELETED, pg_stat_get_db_tuples_deleted),
    BUILTIN(F_PG_STAT_GET_DB_CONFLICT_TABLESPACE, pg_stat_get_db_conflict_tablespace),
    BUILTIN(F_PG_STAT_GET_DB_CONFLICT_LOCK, pg_stat_get_db_conflict_lock),
    BUILTIN(F_PG_STAT_GET_DB_CONFLICT_SNAPSHOT, pg_stat_get_db_conflict_snapshot),
    BUILTIN(F_PG_STAT_GET_DB_CONFLICT_LOGICALSLOT, pg_stat_get_db_conflict_logicalslot),
    BUILTIN(F_PG_STAT_GET_DB_CONFLICT_BUFFERPIN, pg_stat_get_db_conflict_bufferpin),
    BUILTIN(F_PG_STAT_GET_DB_CONFLICT_STARTUP_DEADLOCK, pg_stat_get_db_conflict_startup_deadlock),
    BUILTIN(F_PG_STAT_GET_DB_CONFLICT_ALL, pg_stat_get_db_conflict_all),
    BUILTIN(F_PG_STAT_GET_DB_TEMP_FILES, pg_stat_get_db_temp_files),
    BUILTIN(F_PG_STAT_GET_DB_TEMP_BYTES, pg_stat_get_db_temp_bytes),
    BUILTIN(F_PG_STAT_GET_DB_DEADLOCKS, pg_stat_get_db_deadlocks),
    BUILTIN(F_PG_STAT_GET_DB_BLK_READ_TIME, pg_stat_get_db_blk_read_time),
    BUILTIN(F_PG_STAT_GET_DB_BLK_WRITE_TIME, pg_stat_get_db_blk_write_time),
    BUILTIN(F_PG_STAT_GET_DB_SESSIONS, pg_stat_get_db_sessions),
    BUILTIN(F_PG_STAT_GET_DB_SESSION_TIME, pg_stat_get_db_session_time),
    BUILTIN(F_PG_STAT_GET_DB_ACTIVE_TIME, pg_stat_get_db_active_time),
    BUILTIN(F_PG_STAT_GET_DB_IDLE_IN_TRANSACTION_TIME, pg_stat_get_db_idle_in_transaction_time),
    BUILTIN(F_PG_STAT_GET_DB_SESSIONS_ABANDONED, pg_stat_get_db_sessions_abandoned),
    BUILTIN(F_PG_STAT_GET_DB_SESSIONS_FATAL, pg_stat_get_db_sessions_fatal),
    BUILTIN(F_PG_STAT_GET_DB_SESSIONS_KILLED, pg_stat_get_db_sessions_killed),
    BUILTIN(F_PG_STAT_GET_DB_PARALLEL_WORKERS_TO_LAUNCH, pg_stat_get_db_parallel_workers_to_launch),
    BUILTIN(F_PG_STAT_GET_DB_PARALLEL_WORKERS_LAUNCHED, pg_stat_get_db_parallel_workers_launched),
    /* ages.c: stored tables need no freezing. */
    BUILTIN(F_AGE_XID, xid_age),
    BUILTIN(F_MXID_AGE, mxid_age),
    /* recovery_functions.c: a standby cluster's server is in no recovery. */
    BUILTIN(F_PG_IS_IN_RECOVERY, pg_is_in_recovery),
    BUILTIN(F_PG_LAST_WAL_REPLAY_LSN, pg_last_wal_replay_lsn),
    BUILTIN(F_PG_LAST_WAL_RECEIVE_LSN, pg_last_wal_receive_lsn),
    BUILTIN(F_PG_LAST_XACT_REPLAY_TIMESTAMP, pg_last_xact_replay_timestamp),
    BUILTIN(F_PG_IS_WAL_REPLAY_PAUSED, pg_is_wal_replay_paused),
    BUILTIN(F_PG_GET_WAL_REPLAY_PAUSE_STATE, pg_get_wal_replay_pause_state),
    BUILTIN(F_PG_WAL_REPLAY_RESUME, pg_wal_replay_resume),
    BUILTIN(F_PG_WAL_REPLAY_PAUSE, pg_wal_replay_pause),
    BUILTIN(F_PG_PROMOTE, pg_promote),
    BUILTIN(F_PG_SWITCH_WAL, pg_switch_wal),
    BUILTIN(F_PG_CREATE_RESTORE_POINT, pg_create_restore_point),
    BUILTIN(F_PG_LOG_STANDBY_SNAPSHOT, pg_log_standby_snapshot),
    BUILTIN(F_PG_WALFILE_NAME, pg_walfile_name),
    BUILTIN(F_PG_WALFILE_NAME_OFFSET, pg_walfile_name_offset),
    BUILTIN(F_PG_RESTORE_RELATION_STATS, pg_restore_relation_stats),
    BUILTIN(F_PG_RESTORE_ATTRIBUTE_STATS, pg_restore_attribute_stats),
    BUILTIN(F_PG_CLEAR_RELATION_STATS, pg_clear_relation_stats),
    BUILTIN(F_PG_CLEAR_ATTRIBUTE_STATS, pg_clear_attribute_stats),
    /* refusals.c: the local log has no rows. */
    BUILTIN(F_PG_BACKUP_START, pg_backup_start),
    BUILTIN(F_PG_REPLICATION_ORIGIN_CREATE, pg_replication_origin_create),
    BUILTIN(F_PG_CREATE_PHYSICAL_REPLICATION_SLOT, pg_create_physical_replication_slot),
};

/* The functions of the C library that are replaced by cancels.c, listeners.c, outside_calls.c, library_imports.c and locales.c. */
static const char *const IMPORTS[] = {
    "recv",      "listen",    "epoll_wait",           "pclose", "dlopen",
#ifdef __GLIBC__
    "setlocale", "newlocale", "gnu_get_libc_version",
#endif
    NULL,
};

/* Settings whose checks refusals.c replaces. It would lose a check that it doesn't know. */
static const char *const SETTINGS[] = {"allow_system_table_mods", "track_counts"};

PGFunction internals_original(Oid function) {
    for (size_t i = 0; i < lengthof(BUILTINS); i++) {
        if (BUILTINS[i].oid == function) return BUILTINS[i].original;
    }
    return NULL;
}

static void expect(bool is_same, const char *kind, const char *name) {
    if (!is_same) refuse_server(psprintf("its %s %s differs", kind, name));
}

static void check_builtins(void) {
    for (size_t i = 0; i < lengthof(BUILTINS); i++) {
        Oid oid = BUILTINS[i].oid;
        uint16 at = oid <= fmgr_last_builtin_oid ? fmgr_builtin_oid_index[oid] : InvalidOidBuiltinMapping;
        expect(at < fmgr_nbuiltins && fmgr_builtins[at].foid == oid && fmgr_builtins[at].func == BUILTINS[i].original,
               "built-in function", BUILTINS[i].name);
    }
}

static void check_settings(void) {
    expect(atoi(GetConfigOption("block_size", false, false)) == BLCKSZ, "setting", "block_size");
    for (size_t i = 0; i < lengthof(SETTINGS); i++) {
        struct config_generic *setting = find_option(SETTINGS[i], false, true, DEBUG5);
        expect(setting && setting->vartype == PGC_BOOL && !((struct config_bool *)setting)->check_hook, "setting",
               SETTINGS[i]);
    }
}

void internals_check(void) {
    check_builtins();
    check_settings();
    for (const char *const *name = IMPORTS; *name; name++) expect(import_exists(*name), "import of", *name);
}

static void check_statistics(void) {
    const PgStat_KindInfo *kind = pgstat_get_kind_info(PGSTAT_KIND_RELATION);
    expect(kind->shared_size == sizeof(PgStatShared_Relation) &&
               kind->shared_data_off == offsetof(PgStatShared_Relation, stats),
           "structure", "PgStatShared_Relation");
    expect(kind->pending_size == sizeof(PgStat_TableStatus), "structure", "PgStat_TableStatus");
    expect(pgstat_get_xact_stack_level(1)->nest_level == 1, "structure", "PgStat_SubXactStatus");
}

static int give_empty_line(void *buffer, int bytes_min, int bytes_max) {
    *(char *)buffer = '\n';
    return 1;
}

/* This COPY only parses, so any table serves. */
static void check_copy(void) {
    Relation table = table_open(AccessMethodRelationId, AccessShareLock);
    CopyFromState copy = BeginCopyFrom(NULL, table, NULL, NULL, false, give_empty_line, NIL, NIL);
    char **fields;
    int count;
    NextCopyFromRawFields(copy, &fields, &count);
    expect(copy->rel == table && copy->cur_lineno == 1 && copy->num_defaults == 0, "structure", "CopyFromStateData");
    EndCopyFrom(copy);
    table_close(table, AccessShareLock);
}

static void check_snapshots(void) {
    Snapshot usual = GetTransactionSnapshot();
    GetLatestSnapshot()->speculativeToken = 1;
    PushCopiedSnapshot(GetLatestSnapshot());
    Snapshot copy = GetActiveSnapshot();
    expect(copy->speculativeToken == 1 && usual->speculativeToken == 0, "use of a snapshot's", "speculativeToken");
    expect(copy->copied && copy->snapXactCompletionCount == 0, "use of a snapshot's", "snapXactCompletionCount");
    PopActiveSnapshot();
    GetLatestSnapshot()->speculativeToken = 0;
}

static void check_hidden_transactions(void) {
    TransactionId hidden = 11;
    SnapshotData made = {.snapshot_type = SNAPSHOT_MVCC, .xmin = 10, .xmax = 13, .xip = &hidden, .xcnt = 1};
    expect(XidInMVCCSnapshot(11, &made) && !XidInMVCCSnapshot(12, &made) && XidInMVCCSnapshot(13, &made),
           "use of a snapshot's", "xip");
}

/* The transaction's end deletes the file. */
static void check_export(void) {
    const char *name = ExportSnapshot(GetTransactionSnapshot());
    expect(access(psprintf("pg_snapshots/%s", name), W_OK) == 0, "folder", "pg_snapshots");
}

/* PostgreSQL must count a file of less than a page as empty. No relation has the number 1. */
static void check_short_file(void) {
    RelFileLocator locator = {MyDatabaseTableSpace, MyDatabaseId, 1};
    RelPathStr path = relpathperm(locator, VISIBILITYMAP_FORKNUM);
    FILE *file = AllocateFile(path.str, PG_BINARY_W);
    if (!file || fputc(1, file) == EOF || FreeFile(file) != 0)
        ereport(ERROR, errcode_for_file_access(), errmsg("could not write file \"%s\": %m", path.str));
    SMgrRelation storage = smgropen(locator, INVALID_PROC_NUMBER);
    expect(smgrnblocks(storage, VISIBILITYMAP_FORKNUM) == 0, "file of a", "visibility map");
    smgrclose(storage);
    unlink(path.str);
}

/* No other process counts yet. With an OID in stock, PostgreSQL logs nothing. */
static void check_oid_counter(void) {
    TransamVariablesData before = *TransamVariables;
    TransamVariables->nextOid = OID_MAX - 1;
    TransamVariables->oidCount = 1;
    expect(GetNewObjectId() == OID_MAX - 1, "structure", "TransamVariablesData");
    *TransamVariables = before;
}

static QueryDesc *start_query(const char *text) {
    PushActiveSnapshot(GetTransactionSnapshot());
    List *queries = pg_analyze_and_rewrite_fixedparams(linitial(pg_parse_query(text)), text, NULL, 0, NULL);
    PlannedStmt *plan = standard_planner(linitial(queries), text, 0, NULL);
    QueryDesc *query = CreateQueryDesc(plan, text, GetActiveSnapshot(), InvalidSnapshot, None_Receiver, NULL, NULL, 0);
    standard_ExecutorStart(query, 0);
    return query;
}

static void end_query(QueryDesc *query) {
    standard_ExecutorFinish(query);
    standard_ExecutorEnd(query);
    FreeQueryDesc(query);
    PopActiveSnapshot();
}

/* A node opens its scan only for its first row, and takes one that is open already. */
static void check_scan_nodes(void) {
    QueryDesc *query = start_query("SELECT amhandler FROM pg_catalog.pg_am");
    ScanState *node = (ScanState *)query->planstate;
    expect(IsA(node, SeqScanState) && !node->ss_currentScanDesc, "structure", "ScanState");
    TableScanDesc scan = table_beginscan(node->ss_currentRelation, query->snapshot, 0, NULL);
    node->ss_currentScanDesc = scan;
    standard_ExecutorRun(query, ForwardScanDirection, 1);
    expect(node->ss_currentScanDesc == scan, "structure", "ScanState");
    end_query(query);
}

/* The second function's state lies where its size says. */
static void check_function_nodes(void) {
    QueryDesc *query =
        start_query("SELECT * FROM ROWS FROM (pg_catalog.generate_series(1, 2), pg_catalog.generate_series(1, 3))");
    standard_ExecutorRun(query, ForwardScanDirection, 1);
    FunctionResult *second = &castNode(FunctionScanState, query->planstate)->funcstates[1];
    expect(second->colcount == 1 && second->rowcount == -1 && second->tupdesc->natts == 1 &&
               tuplestore_tuple_count(second->tstore) == 3,
           "structure", "FunctionScanPerFuncState");
    end_query(query);
}

static char sent_type;

static int note_message(char type, const char *body, size_t length) {
    sent_type = type;
    return 0;
}

static void check_messages(void) {
    static const PQcommMethods noting = {.putmessage = note_message};
    const PQcommMethods *before = PqCommMethods;
    PqCommMethods = &noting;
    pq_putemptymessage(PqMsg_NoData);
    PqCommMethods = before;
    expect(sent_type == PqMsg_NoData, "structure", "PQcommMethods");
}

static TokenizedAuthLine line_of(List *words) {
    TokenizedAuthLine line = {.file_name = "", .raw_line = ""};
    foreach_ptr(char, word, words) {
        AuthToken *token = palloc0(sizeof *token);
        token->string = word;
        line.fields = lappend(line.fields, list_make1(token));
    }
    return line;
}

static void check_login_parsers(void) {
    TokenizedAuthLine line = line_of(list_make4("local", "all", "all", "trust"));
    HbaLine *rule = parse_hba_line(&line, DEBUG3);
    expect(rule && rule->conntype == ctLocal && rule->auth_method == uaTrust, "parser of", "pg_hba.conf");
    line = line_of(list_make1("incomplete"));
    expect(!parse_ident_line(&line, DEBUG3) && line.err_msg, "parser of", "pg_ident.conf");
}

static void check_table_uses(void) {
    Relation table = table_open(AccessMethodRelationId, AccessShareLock);
    int first = table->rd_refcnt;
    table_open(AccessMethodRelationId, NoLock);
    expect(first == 1 && table->rd_refcnt == 2, "use of a table's", "rd_refcnt");
    table_close(table, NoLock);
    table_close(table, AccessShareLock);
}

static bool is_logarithm(Oid function) { return function == F_LOG10_NUMERIC; }

static void negate_instead(FmgrHookEventType event, FmgrInfo *function, Datum *state) {
    if (event == FHET_START) function->fn_addr = numeric_uminus;
}

/* Built-in functions pass the hook by, but log10(numeric) is written in SQL. */
static void check_function_hook(void) {
    needs_fmgr_hook_type needs_before = needs_fmgr_hook;
    fmgr_hook_type hook_before = fmgr_hook;
    needs_fmgr_hook = is_logarithm;
    fmgr_hook = negate_instead;
    Datum result = OidFunctionCall1(F_LOG10_NUMERIC, DirectFunctionCall1(int4_numeric, Int32GetDatum(10)));
    needs_fmgr_hook = needs_before;
    fmgr_hook = hook_before;
    expect(DatumGetInt32(DirectFunctionCall1(numeric_int4, result)) == -10, "hook", "fmgr_hook");
}

static void check_call_format(void) {
    FuncExpr *call = makeFuncExpr(F_LASTVAL, INT8OID, NIL, InvalidOid, InvalidOid, COERCE_SQL_SYNTAX);
    call = (FuncExpr *)expression_planner((Expr *)call);
    expect(IsA(call, FuncExpr) && call->funcformat == COERCE_SQL_SYNTAX, "use of a call's", "funcformat");
}

/* This message leaves at once, and names no relation's file. */
static void check_invalidations(void) {
    uint64 before = SharedInvalidMessageCounter;
    CacheInvalidateSmgr((RelFileLocatorBackend){{MyDatabaseTableSpace, MyDatabaseId, 1}, INVALID_PROC_NUMBER});
    AcceptInvalidationMessages();
    expect(SharedInvalidMessageCounter > before, "counter", "SharedInvalidMessageCounter");
}

void internals_check_in_transaction(void) {
    Assert(!IsUnderPostmaster);
    check_snapshots();
    check_statistics();
    check_copy();
    check_hidden_transactions();
    check_export();
    check_short_file();
    check_oid_counter();
    check_scan_nodes();
    check_function_nodes();
    check_messages();
    check_login_parsers();
    check_table_uses();
    check_function_hook();
    check_call_format();
    check_invalidations();
}
