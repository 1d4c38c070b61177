"""Tables of the system keyspaces: a script of CQL for each keyspace, as Apache Cassandra 5 has them.

Drivers, cqlsh and other tools read these by name, so nothing here may differ from what they expect. ``system_views``
has the tables that OuroDB can fill truthfully. Tables for which it has no rows exist and are empty.

Source: Apache Cassandra 5.0.9, its own ``system_schema`` and ``system_virtual_schema``.
"""

from __future__ import annotations

from typing import Final

SYSTEM: Final = """
CREATE TABLE "IndexInfo" (table_name text, index_name text, value blob, PRIMARY KEY (table_name, index_name))
    WITH comment = 'built column indexes';
CREATE TABLE available_ranges (keyspace_name text PRIMARY KEY, ranges set<blob>)
    WITH comment = 'available keyspace/ranges during bootstrap/replace that are ready to be served';
CREATE TABLE available_ranges_v2 (keyspace_name text PRIMARY KEY, full_ranges set<blob>,
    transient_ranges set<blob>)
    WITH comment = 'available keyspace/ranges during bootstrap/replace that are ready to be served';
CREATE TABLE batches (id timeuuid PRIMARY KEY, mutations list<blob>, version int)
    WITH comment = 'batches awaiting replay'
    AND compaction = {'class': 'SizeTieredCompactionStrategy', 'min_threshold': '2'};
CREATE TABLE built_views (keyspace_name text, view_name text, status_replicated boolean,
    PRIMARY KEY (keyspace_name, view_name))
    WITH comment = 'built views';
CREATE TABLE compaction_history (id timeuuid PRIMARY KEY, bytes_in bigint, bytes_out bigint,
    columnfamily_name text, compacted_at timestamp, compaction_properties frozen<map<text, text>>,
    keyspace_name text, rows_merged map<int, bigint>)
    WITH comment = 'week-long compaction history'
    AND default_time_to_live = 604800;
CREATE TABLE local (key text PRIMARY KEY, bootstrapped text, broadcast_address inet, broadcast_port int,
    cluster_name text, cql_version text, data_center text, gossip_generation int, host_id uuid,
    listen_address inet, listen_port int, native_protocol_version text, partitioner text, rack text,
    release_version text, rpc_address inet, rpc_port int, schema_version uuid, tokens set<text>,
    truncated_at map<uuid, blob>)
    WITH comment = 'information about the local node';
CREATE TABLE paxos (row_key blob, cf_id uuid, in_progress_ballot timeuuid, in_progress_read_ballot timeuuid,
    most_recent_commit blob, most_recent_commit_at timeuuid, most_recent_commit_version int, proposal blob,
    proposal_ballot timeuuid, proposal_version int, PRIMARY KEY (row_key, cf_id))
    WITH comment = 'in-progress paxos proposals'
    AND compaction = {'class': 'LeveledCompactionStrategy'};
CREATE TABLE paxos_repair_history (keyspace_name text, table_name text,
    points frozen<list<frozen<tuple<blob, timeuuid>>>>, PRIMARY KEY (keyspace_name, table_name))
    WITH comment = 'paxos repair history';
CREATE TABLE peer_events (peer inet PRIMARY KEY, hints_dropped map<timeuuid, int>)
    WITH comment = 'events related to peers';
CREATE TABLE peer_events_v2 (peer inet, peer_port int, hints_dropped map<timeuuid, int>,
    PRIMARY KEY (peer, peer_port))
    WITH comment = 'events related to peers';
CREATE TABLE peers (peer inet PRIMARY KEY, data_center text, host_id uuid, preferred_ip inet, rack text,
    release_version text, rpc_address inet, schema_version uuid, tokens set<text>)
    WITH comment = 'information about known peers in the cluster';
CREATE TABLE peers_v2 (peer inet, peer_port int, data_center text, host_id uuid, native_address inet,
    native_port int, preferred_ip inet, preferred_port int, rack text, release_version text,
    schema_version uuid, tokens set<text>, PRIMARY KEY (peer, peer_port))
    WITH comment = 'information about known peers in the cluster';
CREATE TABLE prepared_statements (prepared_id blob PRIMARY KEY, logged_keyspace text, query_string text)
    WITH comment = 'prepared statements';
CREATE TABLE repairs (parent_id timeuuid PRIMARY KEY, cfids set<uuid>, coordinator inet, coordinator_port int,
    last_update timestamp, participants set<inet>, participants_wp set<text>, ranges set<blob>,
    repaired_at timestamp, started_at timestamp, state int)
    WITH comment = 'repairs';
CREATE TABLE size_estimates (keyspace_name text, table_name text, range_start text, range_end text,
    mean_partition_size bigint, partitions_count bigint,
    PRIMARY KEY (keyspace_name, table_name, range_start, range_end))
    WITH comment = 'per-table primary range size estimates, table is deprecated in favor of table_estimates';
CREATE TABLE sstable_activity (keyspace_name text, columnfamily_name text, generation int, rate_120m double,
    rate_15m double, PRIMARY KEY ((keyspace_name, columnfamily_name, generation)))
    WITH comment = 'historic sstable read rates';
CREATE TABLE sstable_activity_v2 (keyspace_name text, table_name text, id text, rate_120m double,
    rate_15m double, PRIMARY KEY ((keyspace_name, table_name, id)))
    WITH comment = 'historic sstable read rates';
CREATE TABLE table_estimates (keyspace_name text, table_name text, range_type text, range_start text,
    range_end text, mean_partition_size bigint, partitions_count bigint,
    PRIMARY KEY (keyspace_name, table_name, range_type, range_start, range_end))
    WITH comment = 'per-table range size estimates';
CREATE TABLE top_partitions (keyspace_name text, table_name text, top_type text, last_update timestamp,
    top frozen<list<frozen<tuple<text, bigint>>>>, PRIMARY KEY (keyspace_name, table_name, top_type))
    WITH comment = 'Stores the top partitions';
CREATE TABLE transferred_ranges (operation text, keyspace_name text, peer inet, ranges set<blob>,
    PRIMARY KEY ((operation, keyspace_name), peer))
    WITH comment = 'record of transferred ranges for streaming operation';
CREATE TABLE transferred_ranges_v2 (operation text, keyspace_name text, peer inet, peer_port int,
    ranges set<blob>, PRIMARY KEY ((operation, keyspace_name), peer, peer_port))
    WITH comment = 'record of transferred ranges for streaming operation';
CREATE TABLE view_builds_in_progress (keyspace_name text, view_name text, start_token text, end_token text,
    keys_built bigint, last_token text, PRIMARY KEY (keyspace_name, view_name, start_token, end_token))
    WITH comment = 'views builds current progress';
"""

SYSTEM_SCHEMA: Final = """
CREATE TABLE aggregates (keyspace_name text, aggregate_name text, argument_types frozen<list<text>>,
    final_func text, initcond text, return_type text, state_func text, state_type text,
    PRIMARY KEY (keyspace_name, aggregate_name, argument_types))
    WITH comment = 'user defined aggregate definitions';
CREATE TABLE column_masks (keyspace_name text, table_name text, column_name text,
    function_argument_nulls frozen<list<boolean>>, function_argument_types frozen<list<text>>,
    function_argument_values frozen<list<text>>, function_keyspace text, function_name text,
    PRIMARY KEY (keyspace_name, table_name, column_name))
    WITH comment = 'column dynamic data masks';
CREATE TABLE columns (keyspace_name text, table_name text, column_name text, clustering_order text,
    column_name_bytes blob, kind text, position int, type text,
    PRIMARY KEY (keyspace_name, table_name, column_name))
    WITH comment = 'column definitions';
CREATE TABLE dropped_columns (keyspace_name text, table_name text, column_name text, dropped_time timestamp,
    kind text, type text, PRIMARY KEY (keyspace_name, table_name, column_name))
    WITH comment = 'dropped column registry';
CREATE TABLE functions (keyspace_name text, function_name text, argument_types frozen<list<text>>,
    argument_names frozen<list<text>>, body text, called_on_null_input boolean, language text,
    return_type text, PRIMARY KEY (keyspace_name, function_name, argument_types))
    WITH comment = 'user defined function definitions';
CREATE TABLE indexes (keyspace_name text, table_name text, index_name text, kind text,
    options frozen<map<text, text>>, PRIMARY KEY (keyspace_name, table_name, index_name))
    WITH comment = 'secondary index definitions';
CREATE TABLE keyspaces (keyspace_name text PRIMARY KEY, durable_writes boolean,
    replication frozen<map<text, text>>)
    WITH comment = 'keyspace definitions';
CREATE TABLE tables (keyspace_name text, table_name text, additional_write_policy text,
    allow_auto_snapshot boolean, bloom_filter_fp_chance double, caching frozen<map<text, text>>, cdc boolean,
    comment text, compaction frozen<map<text, text>>, compression frozen<map<text, text>>,
    crc_check_chance double, dclocal_read_repair_chance double, default_time_to_live int,
    extensions frozen<map<text, blob>>, flags frozen<set<text>>, gc_grace_seconds int, id uuid,
    incremental_backups boolean, max_index_interval int, memtable text, memtable_flush_period_in_ms int,
    min_index_interval int, read_repair text, read_repair_chance double, speculative_retry text,
    PRIMARY KEY (keyspace_name, table_name))
    WITH comment = 'table definitions';
CREATE TABLE triggers (keyspace_name text, table_name text, trigger_name text,
    options frozen<map<text, text>>, PRIMARY KEY (keyspace_name, table_name, trigger_name))
    WITH comment = 'trigger definitions';
CREATE TABLE types (keyspace_name text, type_name text, field_names frozen<list<text>>,
    field_types frozen<list<text>>, PRIMARY KEY (keyspace_name, type_name))
    WITH comment = 'user defined type definitions';
CREATE TABLE views (keyspace_name text, view_name text, additional_write_policy text,
    allow_auto_snapshot boolean, base_table_id uuid, base_table_name text, bloom_filter_fp_chance double,
    caching frozen<map<text, text>>, cdc boolean, comment text, compaction frozen<map<text, text>>,
    compression frozen<map<text, text>>, crc_check_chance double, dclocal_read_repair_chance double,
    default_time_to_live int, extensions frozen<map<text, blob>>, gc_grace_seconds int, id uuid,
    include_all_columns boolean, incremental_backups boolean, max_index_interval int, memtable text,
    memtable_flush_period_in_ms int, min_index_interval int, read_repair text, read_repair_chance double,
    speculative_retry text, where_clause text, PRIMARY KEY (keyspace_name, view_name))
    WITH comment = 'view definitions';
"""

SYSTEM_TRACES: Final = """
CREATE TABLE events (session_id uuid, event_id timeuuid, activity text, source inet, source_elapsed int,
    source_port int, thread text, PRIMARY KEY (session_id, event_id))
    WITH comment = 'tracing events';
CREATE TABLE sessions (session_id uuid PRIMARY KEY, client inet, command text, coordinator inet,
    coordinator_port int, duration int, parameters map<text, text>, request text, started_at timestamp)
    WITH comment = 'tracing sessions';
"""

SYSTEM_AUTH: Final = """
CREATE TABLE cidr_groups (cidr_group text PRIMARY KEY, cidrs frozen<set<frozen<tuple<inet, smallint>>>>)
    WITH comment = 'cidr groups to cidrs mapping';
CREATE TABLE cidr_permissions (role text PRIMARY KEY, cidr_groups frozen<set<text>>)
    WITH comment = 'user cidr permissions';
CREATE TABLE identity_to_role (identity text PRIMARY KEY, role text)
    WITH comment = 'mtls authorized identities lookup table';
CREATE TABLE network_permissions (role text PRIMARY KEY, dcs frozen<set<text>>)
    WITH comment = 'user network permissions';
CREATE TABLE resource_role_permissons_index (resource text, role text, PRIMARY KEY (resource, role))
    WITH comment = 'index of db roles with permissions granted on a resource';
CREATE TABLE role_members (role text, member text, PRIMARY KEY (role, member))
    WITH comment = 'role memberships lookup table';
CREATE TABLE role_permissions (role text, resource text, permissions set<text>, PRIMARY KEY (role, resource))
    WITH comment = 'permissions granted to db roles';
CREATE TABLE roles (role text PRIMARY KEY, can_login boolean, is_superuser boolean, member_of set<text>,
    salted_hash text)
    WITH comment = 'role definitions';
"""

SYSTEM_DISTRIBUTED: Final = """
CREATE TABLE parent_repair_history (parent_id timeuuid PRIMARY KEY, columnfamily_names set<text>,
    exception_message text, exception_stacktrace text, finished_at timestamp, keyspace_name text,
    options map<text, text>, requested_ranges set<text>, started_at timestamp, successful_ranges set<text>)
    WITH comment = 'Repair history'
    AND default_time_to_live = 2592000
    AND compaction = {'class': 'TimeWindowCompactionStrategy', 'compaction_window_size': '1',
        'compaction_window_unit': 'DAYS'};
CREATE TABLE partition_denylist (ks_name text, table_name text, key blob,
    PRIMARY KEY ((ks_name, table_name), key))
    WITH comment = 'Partition keys which have been denied access';
CREATE TABLE repair_history (keyspace_name text, columnfamily_name text, id timeuuid, coordinator inet,
    coordinator_port int, exception_message text, exception_stacktrace text, finished_at timestamp,
    parent_id timeuuid, participants set<inet>, participants_v2 set<text>, range_begin text, range_end text,
    started_at timestamp, status text, PRIMARY KEY ((keyspace_name, columnfamily_name), id))
    WITH comment = 'Repair history'
    AND default_time_to_live = 2592000
    AND compaction = {'class': 'TimeWindowCompactionStrategy', 'compaction_window_size': '1',
        'compaction_window_unit': 'DAYS'};
CREATE TABLE view_build_status (keyspace_name text, view_name text, host_id uuid, status text,
    PRIMARY KEY ((keyspace_name, view_name), host_id))
    WITH comment = 'Materialized View build status';
"""

SYSTEM_VIRTUAL_SCHEMA: Final = """
CREATE TABLE columns (keyspace_name text, table_name text, column_name text, clustering_order text,
    column_name_bytes blob, kind text, position int, type text,
    PRIMARY KEY (keyspace_name, table_name, column_name))
    WITH comment = 'virtual column definitions';
CREATE TABLE keyspaces (keyspace_name text PRIMARY KEY)
    WITH comment = 'virtual keyspace definitions';
CREATE TABLE tables (keyspace_name text, table_name text, comment text,
    PRIMARY KEY (keyspace_name, table_name))
    WITH comment = 'virtual table definitions';
"""

_PER_TABLE: Final = "keyspace_name text, table_name text, PRIMARY KEY ((keyspace_name, table_name))"
_LATENCY: Final = "count bigint, max_ms double, p50th_ms double, p99th_ms double, per_second double"
_HISTOGRAM: Final = "count bigint, max double, p50th double, p99th double"

SYSTEM_VIEWS: Final = f"""
CREATE TABLE batch_metrics (name text PRIMARY KEY, max bigint, p50th double, p999th double, p99th double)
    WITH comment = 'Metrics specific to batch statements';
CREATE TABLE caches (name text PRIMARY KEY, capacity_bytes bigint, entry_count int, hit_count bigint,
    hit_ratio double, recent_hit_rate_per_second bigint, recent_request_rate_per_second bigint,
    request_count bigint, size_bytes bigint)
    WITH comment = 'system caches';
CREATE TABLE clients (address inet, port int, client_options frozen<map<text, text>>, connection_stage text,
    driver_name text, driver_version text, hostname text, keyspace_name text, protocol_version int,
    request_count bigint, ssl_cipher_suite text, ssl_enabled boolean, ssl_protocol text, username text,
    PRIMARY KEY (address, port))
    WITH comment = 'currently connected clients';
CREATE TABLE coordinator_read_latency ({_PER_TABLE}, {_LATENCY});
CREATE TABLE coordinator_scan_latency ({_PER_TABLE}, {_LATENCY});
CREATE TABLE coordinator_write_latency ({_PER_TABLE}, {_LATENCY});
CREATE TABLE cql_metrics (name text PRIMARY KEY, value double)
    WITH comment = 'Metrics specific to CQL prepared statement caching';
CREATE TABLE disk_usage ({_PER_TABLE}, mebibytes bigint);
CREATE TABLE gossip_info (address inet, port int, dc text, dc_version int, disk_usage text,
    disk_usage_version int, generation int, heartbeat int, host_id text, host_id_version int, hostname text,
    index_status text, index_status_version int, internal_address_and_port text,
    internal_address_and_port_version int, internal_ip text, internal_ip_version int, load text,
    load_version int, native_address_and_port text, native_address_and_port_version int, net_version text,
    net_version_version int, rack text, rack_version int, release_version text, release_version_version int,
    removal_coordinator text, removal_coordinator_version int, rpc_address text, rpc_address_version int,
    rpc_ready text, rpc_ready_version int, "schema" text, schema_version int, severity text,
    severity_version int, sstable_versions text, sstable_versions_version int, status text,
    status_version int, status_with_port text, status_with_port_version int, tokens_version int, x1 text,
    x10 text, x10_version int, x1_version int, x2 text, x2_version int, x3 text, x3_version int, x4 text,
    x4_version int, x5 text, x5_version int, x6 text, x6_version int, x7 text, x7_version int, x8 text,
    x8_version int, x9 text, x9_version int, x_11_padding text, x_11_padding_version int,
    PRIMARY KEY (address, port))
    WITH comment = 'lists the gossip information for the cluster';
CREATE TABLE internode_inbound (address inet, port int, dc text, rack text, corrupt_frames_recovered bigint,
    corrupt_frames_unrecovered bigint, error_bytes bigint, error_count bigint, expired_bytes bigint,
    expired_count bigint, processed_bytes bigint, processed_count bigint, received_bytes bigint,
    received_count bigint, scheduled_bytes bigint, scheduled_count bigint, throttled_count bigint,
    throttled_nanos bigint, using_bytes bigint, using_reserve_bytes bigint,
    PRIMARY KEY ((address, port), dc, rack));
CREATE TABLE internode_outbound (address inet, port int, dc text, rack text, active_connections bigint,
    connection_attempts bigint, error_bytes bigint, error_count bigint, expired_bytes bigint,
    expired_count bigint, overload_bytes bigint, overload_count bigint, pending_bytes bigint,
    pending_count bigint, sent_bytes bigint, sent_count bigint, successful_connection_attempts bigint,
    using_bytes bigint, using_reserve_bytes bigint, PRIMARY KEY ((address, port), dc, rack));
CREATE TABLE local_read_latency ({_PER_TABLE}, {_LATENCY});
CREATE TABLE local_scan_latency ({_PER_TABLE}, {_LATENCY});
CREATE TABLE local_write_latency ({_PER_TABLE}, {_LATENCY});
CREATE TABLE max_partition_size ({_PER_TABLE}, mebibytes bigint);
CREATE TABLE max_sstable_duration ({_PER_TABLE}, max_sstable_duration bigint);
CREATE TABLE max_sstable_size ({_PER_TABLE}, mebibytes bigint);
CREATE TABLE pending_hints (host_id uuid PRIMARY KEY, address inet, dc text, files int, newest timestamp,
    oldest timestamp, port int, rack text, status text)
    WITH comment = 'Pending hints that this node has for other nodes';
CREATE TABLE queries (thread_id text PRIMARY KEY, queued_micros bigint, running_micros bigint, task text)
    WITH comment = 'Lists currently running queries';
CREATE TABLE rows_per_read ({_PER_TABLE}, {_HISTOGRAM});
CREATE TABLE sai_column_indexes (keyspace_name text, index_name text, analyzer text, column_name text,
    is_building boolean, is_queryable boolean, is_string boolean, table_name text,
    PRIMARY KEY (keyspace_name, index_name))
    WITH comment = 'Storage-attached column index metadata';
CREATE TABLE sai_sstable_index_segments (keyspace_name text, index_name text, sstable_name text,
    segment_row_id_offset bigint, cell_count bigint, column_name text,
    component_metadata frozen<map<text, frozen<map<text, text>>>>, end_token text, max_sstable_row_id bigint,
    max_term text, min_sstable_row_id bigint, min_term text, start_token text, table_name text,
    PRIMARY KEY (keyspace_name, index_name, sstable_name, segment_row_id_offset))
    WITH comment = 'SSTable index segment metadata';
CREATE TABLE sai_sstable_indexes (keyspace_name text, index_name text, sstable_name text, cell_count bigint,
    column_name text, end_token text, format_version text, max_row_id bigint, min_row_id bigint,
    per_column_disk_size bigint, per_table_disk_size bigint, start_token text, table_name text,
    PRIMARY KEY (keyspace_name, index_name, sstable_name))
    WITH comment = 'SSTable index metadata';
CREATE TABLE settings (name text PRIMARY KEY, value text)
    WITH comment = 'current settings';
CREATE TABLE snapshots (name text, keyspace_name text, table_name text, created_at timestamp,
    ephemeral boolean, expires_at timestamp, size_on_disk bigint, true_size bigint,
    PRIMARY KEY (name, keyspace_name, table_name))
    WITH comment = 'available snapshots';
CREATE TABLE sstable_tasks (keyspace_name text, table_name text, task_id timeuuid, completion_ratio double,
    kind text, progress bigint, sstables int, target_directory text, total bigint, total_compressed bigint,
    unit text, PRIMARY KEY (keyspace_name, table_name, task_id))
    WITH comment = 'current sstable tasks';
CREATE TABLE streaming (id timeuuid PRIMARY KEY, bytes_received bigint, bytes_sent bigint,
    bytes_to_receive bigint, bytes_to_send bigint, duration_millis bigint, failure_cause text,
    files_received bigint, files_sent bigint, files_to_receive bigint, files_to_send bigint, follower boolean,
    last_updated_at timestamp, operation text, peers frozen<list<text>>, progress_percentage float,
    status text, status_failure_timestamp timestamp, status_init_timestamp timestamp,
    status_start_timestamp timestamp, status_success_timestamp timestamp, success_message text);
CREATE TABLE system_logs (timestamp timestamp, order_in_millisecond int, level text, logger text,
    message text, PRIMARY KEY (timestamp, order_in_millisecond))
    WITH comment = 'Cassandra logs';
CREATE TABLE system_properties (name text PRIMARY KEY, value text)
    WITH comment = 'Cassandra relevant system properties';
CREATE TABLE thread_pools (name text PRIMARY KEY, active_tasks int, active_tasks_limit int,
    blocked_tasks bigint, blocked_tasks_all_time bigint, completed_tasks bigint, pending_tasks int);
CREATE TABLE tombstones_per_read ({_PER_TABLE}, {_HISTOGRAM});
"""
