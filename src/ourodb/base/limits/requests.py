"""Bounds of clients' connections, requests, statements and schemas."""

from __future__ import annotations

from typing import Final

KIB: Final = 1024
MIB: Final = 1024 * KIB

# --- Client protocol -------------------------------------------------------------------------------------------

FRAME_BYTES_MAX: Final = 16 * MIB
"""Body of one message, before and after decompression; Cassandra's ``native_transport_max_frame_size``."""

RESPONSE_BYTES_MAX: Final = 256 * MIB
"""Body of one response that our own client takes; the protocol's bound."""

UNAUTHENTICATED_MESSAGE_BYTES_MAX: Final = 64 * KIB
"""Body of one message from a client that has not passed STARTUP and authentication."""

SEGMENT_PAYLOAD_BYTES_MAX: Final = 128 * KIB - 1
"""Payload of one v5 segment: 17 bits of length. Fixed by the protocol."""

STARTUP_KEYS_MAX: Final = 64
"""Options in one STARTUP. Drivers send fewer than ten."""

REGISTER_EVENTS_MAX: Final = 16
"""Event types in one REGISTER. Three exist."""

BATCH_STATEMENTS_MAX: Final = 65_535
"""Statements in one BATCH: its [short] count. Fixed by the protocol."""

BIND_VALUES_MAX: Final = 65_535
"""Values bound to one statement: their [short] count. Fixed by the protocol."""

CUSTOM_PAYLOAD_KEYS_MAX: Final = 256
"""Entries in the custom payload of one message."""

COMPRESS_BYTES_MIN: Final = 128
"""A v3/v4 response body below this is sent as it is: compressing it costs more than it saves."""

assert UNAUTHENTICATED_MESSAGE_BYTES_MAX <= SEGMENT_PAYLOAD_BYTES_MAX <= FRAME_BYTES_MAX

# --- Clients ---------------------------------------------------------------------------------------------------

CONNECTIONS_MAX: Final = 16_384
"""Client connections of one node; one more is closed as it comes."""

BACKLOG: Final = 4096
"""Connections that the system keeps until a busy node accepts them."""

REQUESTS_IN_FLIGHT_MAX: Final = 4_096
"""Requests of one connection that wait for an answer; past it, nothing more is read until half of them are done."""

LONG_READ_WEIGHT: Final = 256
"""A read that takes several steps counts as so many requests in flight: it gathers a page of up to PAGE_BYTES_MAX."""

SQL_WEIGHT: Final = 4
"""A statement that waits for the SQL engine counts as so many: it keeps its text, and CQL's error, until the answer."""

OUTGOING_BYTES_HIGH: Final = 4 * MIB
"""Bytes that wait to be written to one client; past it, nothing more is read from it."""

WRITE_BYTES: Final = 192 * KIB
"""Responses that one write to a client joins. Their copies stay in the processor's cache, and need no fresh pages."""

OUTGOING_BYTES_LOW: Final = 1 * MIB
"""The node resumes reading from a client when no more than this waits to be written to it."""

HANDSHAKE_SECONDS_MAX: Final = 10
"""From connecting to the end of STARTUP and authentication."""

PARTIAL_MESSAGE_SECONDS_MAX: Final = 30
"""From one complete message to the next while part of one has arrived."""

LARGE_MESSAGE_BYTES: Final = 256 * KIB
"""A message that is half received and has more than this counts against the next bound."""

PARTIAL_MESSAGES_BYTES_MAX: Final = 64 * MIB
"""Large messages that are half received, of all clients together; past it those clients wait, all but one."""

STUCK_CLIENT_SECONDS_MAX: Final = 20
"""How long a client may leave its answers unread while more than OUTGOING_BYTES_LOW of them wait."""

CLIENT_UNACKNOWLEDGED_MS_MAX: Final = 120_000
"""A CQL or admin client whose kernel acknowledges nothing for this long has vanished."""

CLIENT_IDLE_PROBE_SECONDS: Final = 30
"""Idle time before the first TCP keepalive probe to a client, and between probes. Routers forget connections that are
idle for some minutes.
"""

LATENESS_MS: Final = 20
"""How often a node with requests measures the lag of its event loop."""

LATE_MS: Final = 20
"""A loop whose average lag exceeds this is overloaded, or gets too little CPU."""

STUCK_MS: Final = 1_000
"""A node refuses peer requests once a loop pass has taken this long; less than failure detection needs."""

CONGESTION_HEARD_MS: Final = 200
"""How long a peer counts as congested after it has said so."""

REPEAT_MS: Final = 1_000
"""While all nodes are congested, the least delay before a speculative retry; longer than UNDER_WAY_MS."""

ADMISSION_MS: Final = 100
"""How often the limit of requests in flight is adjusted while the node or the ring is congested."""

UNDER_WAY_MS: Final = 300
"""That limit is the throughput of this time, which is thus the latency of an admitted request."""

UNDER_WAY_MIN: Final = 16
"""Requests in flight that are allowed on top of that."""

REQUESTS_PER_PASS: Final = 256
"""Requests that a node starts on arrival in one loop pass; further ones queue, round robin by client."""

TURNS_MS: Final = 10
"""How long one loop pass keeps starting queued requests, after the first REQUESTS_PER_PASS."""

HALVED_BYTES_MIN: Final = 16 * KIB
"""A lone client's requests of this total size are answered in two halves. Less doesn't pay for the second write."""

HALVED_PERCENT_MIN: Final = 75
"""Of the client's window. With less, the client is busy with its other requests meanwhile."""

OVERTAKEN_WRITES_MIN: Final = 4
"""Reads that come with so many writes are answered before these start. Fewer don't pay for the second write."""

REQUESTS_PER_TURN: Final = 16
"""Queued requests of one client that start before the next client's turn, unless they form bundles."""

SLICES_DECLINED: Final = 32
"""Requests of a statement that take the ordinary way for each slice, but the first, that was read in vain."""

BUNDLE_REQUESTS_MAX: Final = 64
BUNDLE_BYTES_MAX: Final = 128 * KIB
"""Of the requests that recipes bind at once, and so of a bundle (``query.session.bundles``)."""

BUNDLED_EXECUTE_BYTES_MAX: Final = 63 * KIB
"""A longer EXECUTE takes the ordinary way, which checks whether a value is too long for an index."""

TTL_SECONDS_MAX: Final = 20 * 365 * 24 * 60 * 60

OVERDUE_MS: Final = 500
"""A request queued this long is overdue, and is refused if its client sends without waiting for responses."""

GROWTH_MS: Final = 1_000
"""A client counts as waiting for responses if its overdue requests haven't grown for this long."""

OVERDUE_GROWTH_TIMEOUT_MS: Final = 5_000
"""A client counts as not waiting for responses if its overdue requests have kept growing for this long."""

WAITED_FOR_MAX: Final = 1_024
"""So does, after GROWTH_MS, a client with more unanswered requests than this, which is the most that the Java driver
sends over one connection.
"""

CLIENT_REASSESS_MS: Final = 5_000
"""After this time such a client is observed afresh, for OVERDUE_MS."""

WAITING_BYTES_MAX: Final = 8 * MIB
"""Queued requests of one client; past it, the node stops reading from the client."""

PREPARED_STATEMENTS_MAX: Final = 10_000
"""Prepared statements of one node; the one not used for longest is forgotten, and its clients prepare it again."""

PREPARED_BYTES_MAX: Final = 128 * MIB
"""Plans of all prepared statements of one node, about (``query.session.statements.plan_bytes``)."""

CACHED_STATEMENTS_MAX: Final = 1_000
"""Unprepared statements whose compiled form is kept; and as many shapes of them (``query.session.shapes``)."""

CACHED_BYTES_MAX: Final = 32 * MIB
"""Plans of cached unprepared statements, estimated as for PREPARED_BYTES_MAX."""

CACHED_STATEMENT_BYTES_MAX: Final = 4 * KIB
"""Text of an unprepared statement whose compiled form is kept."""

STATEMENT_BYTES_MAX: Final = 1 * MIB
"""Text of a statement that is prepared, or that changes the schema; others may be as long as a frame."""

STATEMENT_TOKENS_MAX: Final = 1 << 20
"""Lexer tokens in one statement; compiled, each takes about half a KiB."""

assert OUTGOING_BYTES_LOW < OUTGOING_BYTES_HIGH
assert LATENESS_MS < UNDER_WAY_MS < min(STUCK_MS, REPEAT_MS)
assert LARGE_MESSAGE_BYTES < FRAME_BYTES_MAX < PARTIAL_MESSAGES_BYTES_MAX
assert CACHED_STATEMENT_BYTES_MAX < STATEMENT_BYTES_MAX <= FRAME_BYTES_MAX
assert STATEMENT_BYTES_MAX < PREPARED_BYTES_MAX

# --- Large work ------------------------------------------------------------------------------------------------

SLICE_UNITS_MAX: int = 512
"""Rows, elements or records of one slice of large work (``time_slices``); it ends with the step that reaches them."""

SLICE_MS_MAX: Final = 4
"""A slice ends after so long, however little was done."""

STEP_UNITS: Final = 64
"""Units that sliced work does between two checks of these limits."""

BACKFILL_STEPS_MAX: Final = 512
BACKFILL_BYTES_MAX: Final = 1024 * KIB
"""An index build writes the entries that it has gathered after so many steps, or once they have so many bytes."""

BACKFILL_RUN_ENTRIES: Final = 4096
BACKFILL_BATCH_ENTRIES: Final = 256
"""It sorts, and writes, so many entries in one step."""

BACKFILL_BEHIND_MS: Final = 20
"""How often it asks whether the engine has caught up with its flushes and compactions."""

LARGE_REQUEST_BYTES: Final = 16 * KIB
"""A BATCH with a longer body is carried out in slices."""

LARGE_WRITE_RECORDS: Final = 512
"""A replica applies more records than this in slices."""

PARTITIONS_APART_MAX: Final = 8
"""Up to this many partitions of a batch get a message each; more are grouped by replica set."""

ESTIMATE_KEYS_MAX: Final = 16_384
"""Keys sampled to estimate a table's size (``storage.read.estimates``)."""

SAMPLED_KEY_BYTES: Final = 2 * KIB
"""The sample of a range has so many bytes for each key that it may have, so it has fewer large rows."""

ESTIMATES_KEPT_MS: Final = 10_000
"""How long such an estimate is cached."""

OVERVIEW_KEYS_MAX: Final = 8_192
"""Keys sampled across all tables for the sizes on the admin page (``overview``)."""
OVERVIEW_KEYS_PER_TABLE_MIN: Final = 64
"""The least sample per table, however many tables there are."""
OVERVIEW_SIZES_KEPT_MS: Final = 30_000
"""How long those sizes are cached."""

TABLES_KEYS_MIN: Final = 256
"""Keys sampled from each table for its statistics (``server.admin.tables``)."""
TABLES_KEYS_MAX: Final = 32_768
"""Keys sampled in total from the tables that have more."""

assert STEP_UNITS <= SLICE_UNITS_MAX <= LARGE_WRITE_RECORDS

# --- Language --------------------------------------------------------------------------------------------------

EXPRESSION_NESTING_MAX: Final = 100
"""Nesting of literals, calls, types and parentheses, so that code may recurse over a syntax tree."""

EXPRESSION_OPERATORS_MAX: Final = 100
"""Arithmetic operators on one path of an expression: each makes the syntax tree deeper by one."""

NUMBER_DIGITS_MAX: Final = 1_000_000
"""Digits of a number that is parsed or formatted, which can't be interrupted: about a second."""

FUNCTION_ARGUMENT_BYTES_MAX: Final = 32 * MIB
"""Arguments that one statement passes to user-defined functions."""

FUNCTION_RESULT_BYTES_MAX: Final = 64 * MIB
"""Results that these functions return to it at a time."""

# --- Schema ----------------------------------------------------------------------------------------------------

KEYSPACES_MAX: Final = 1_000
"""User keyspaces of a cluster."""

RANGES_MAX: Final = 10_000
"""Ranges of all keyspaces with leaders. Each has a log of its own."""

SPANS_MAX: Final = 256
"""Spans of keys with their own replicas or leaders, in one keyspace."""

TABLES_MAX: Final = 5_000
"""User tables of a cluster, in all keyspaces. Drivers read the whole schema when they connect."""

COLUMNS_PER_TABLE_MAX: Final = 4_096
"""Columns of a table, key columns included."""

COLUMN_IDS_PER_TABLE_MAX: Final = 65_535
"""Columns that a table can have had, dropped ones included: ids are two bytes in stored rows."""

FIELDS_PER_TYPE_MAX: Final = 4_096
"""Fields of a user type."""

METADATA_ENTRIES_PER_SNAPSHOT: Final = 64
"""Entries of the metadata log after which the schema is written whole and the entries before it are dropped."""

assert COLUMNS_PER_TABLE_MAX <= COLUMN_IDS_PER_TABLE_MAX

# --- Queries ---------------------------------------------------------------------------------------------------

KEYS_PER_SELECT_MAX: Final = 65_536
"""Partitions, or slices of rows, that the IN lists of one statement may multiply to."""

ROWS_PER_MODIFICATION_MAX: Final = 16_384
"""Rows, or slices of rows, that the IN lists of one modification, or of a batch, may multiply to: they are changed in
one go.
"""

MODIFICATION_BYTES_MAX: Final = 16 * MIB
"""Values of one modification, or of a batch, after its IN lists have multiplied them."""

PAGE_BYTES_MAX: int = 4 * MIB
"""Encoded rows after which a page ends, however many rows the client asked for."""

RESULT_BYTES_MAX: Final = 64 * MIB
"""Encoded rows of a result that can't be paged; past it the read fails."""

ROWS_PER_STEP: int = 256
"""Rows that a read examines before it yields to other work."""

PAGING_STATE_BYTES_MAX: Final = 256 * KIB
"""A paging state from a client: a position and a clustering key, each at most 64 KiB before it is encoded."""

TRACE_EVENTS_MAX: Final = 1_000
"""Events of one trace, beyond which replies of replicas are left out."""

assert PAGE_BYTES_MAX <= RESULT_BYTES_MAX

# --- Metrics --------------------------------------------------------------------------------------------------------

MEMBERS_MEASURED_MAX: Final = 100
"""In a larger ring a node exports metrics only for down members: the lines grow with nodes squared."""

TABLES_MEASURED_MAX: Final = 2_000
"""The most tables that get their own request metrics: each takes some forty lines."""
