"""Every bound in the system, with its unit last in its name.

A queue, a frame, a batch or a page without a bound here is a bug. Bounds that depend on each other are asserted
together at the end of their section. They are plain constants, so that hot code can read them as module globals. A
bound that an operator may change has its default here and its option in ``config``. A bound that is declared ``int``
in place of ``Final`` is one that the simulator makes small (``sim.knobs``).

Each module has the bounds of one subject, and this one those that depend on several. Code reads all of them as
``limits.NAME``.
"""

from __future__ import annotations

from typing import Final

from ourodb.base.limits.backup import *  # noqa: F403
from ourodb.base.limits.bench import *  # noqa: F403
from ourodb.base.limits.changes import *  # noqa: F403
from ourodb.base.limits.cluster import *  # noqa: F403
from ourodb.base.limits.cluster import (
    PEER_MESSAGE_BYTES_MAX,
    PEER_QUEUE_BYTES_MAX,
    RAFT_ENTRY_BYTES_MAX,
)
from ourodb.base.limits.exporting import *  # noqa: F403
from ourodb.base.limits.following import *  # noqa: F403
from ourodb.base.limits.gateway import *  # noqa: F403
from ourodb.base.limits.gateway import GATEWAY_VALUE_BYTES_MAX
from ourodb.base.limits.health import *  # noqa: F403
from ourodb.base.limits.import_files import *  # noqa: F403
from ourodb.base.limits.importing import *  # noqa: F403
from ourodb.base.limits.memory import *  # noqa: F403
from ourodb.base.limits.moving import *  # noqa: F403
from ourodb.base.limits.postgres_server import *  # noqa: F403
from ourodb.base.limits.readiness import *  # noqa: F403
from ourodb.base.limits.replication import *  # noqa: F403
from ourodb.base.limits.replication import BATCH_LOG_REPLAY_MS, WRITE_TIMEOUT_MS
from ourodb.base.limits.requests import *  # noqa: F403
from ourodb.base.limits.requests import KIB, MIB
from ourodb.base.limits.row_locks import *  # noqa: F403
from ourodb.base.limits.row_locks import DECIDING_PIECES_MAX, OPEN_PIECE_BYTES_MAX
from ourodb.base.limits.servers import *  # noqa: F403
from ourodb.base.limits.storage import *  # noqa: F403
from ourodb.base.limits.warnings import *  # noqa: F403

# --- Restoring -------------------------------------------------------------------------------------------------

RESTORE_UPLOAD_BYTES_MAX: Final = 20 * MIB
"""Body of one restore request, with rows or a keyspace."""

RESTORE_UPLOADS_MAX: Final = 4
"""Concurrent restore requests on one node; further senders must retry."""

RESTORE_UPLOAD_SECONDS_MAX: Final = 30
"""Time from a restore request's header to the end of its body."""

RESTORE_WRITES_IN_FLIGHT_MAX: Final = 256
"""Mutations of one request that wait for their replicas."""

RESTORE_PASS_BYTES: Final = 64 * KIB
"""Mutation bytes of one request that a node starts per loop pass; always at least one mutation."""

RESTORE_BATCH_BYTES: Final = 256 * KIB
"""Mutations of one request, if there is more than one."""

RESTORE_MUTATION_BYTES: Final = 64 * KIB
"""Records of one mutation, if there is more than one."""

RESTORE_MUTATION_RECORDS: Final = 256
"""Records of one mutation."""

RESTORE_RECORD_BYTES: Final = 4 * MIB
"""A larger row is split, so that no part holds more than this plus one cell."""

RESTORE_BATCHES_WAITING_MAX: Final = 8
"""Batches that were read from a snapshot and wait to be sent."""

assert RESTORE_MUTATION_BYTES <= RESTORE_BATCH_BYTES <= RESTORE_UPLOAD_BYTES_MAX
assert PEER_MESSAGE_BYTES_MAX[1] < RESTORE_UPLOAD_BYTES_MAX
assert DECIDING_PIECES_MAX * OPEN_PIECE_BYTES_MAX <= GATEWAY_VALUE_BYTES_MAX
assert RAFT_ENTRY_BYTES_MAX < RESTORE_UPLOAD_BYTES_MAX

# --- Replicated writes -----------------------------------------------------------------------------------------

CAS_QUEUE_MAX: Final = 1_024
"""Conditional statements about one partition that one coordinator has under way, all but one of them waiting."""

CAS_READ_BYTES_MAX: Final = 8 * MIB
CAS_READ_KEYS_MAX: Final = 65_536
"""Records, and stored keys, of the rows that the conditions of one statement or batch are about; more are refused."""

COMMAND_DEAD_KEYS_MAX: Final = 131_072
"""Stored keys of deleted rows that a leader skips for one command, beside the rows that it reads."""

CHAIN_RANGES_MAX: int = 7
CHAIN_ROUND_TRIP_MS_MAX: Final = 25
"""A transaction visits up to so many ranges in turn if their nodes are so near, and two at any distance."""

TRANSACTION_HEARTBEAT_MS: Final = 250
TRANSACTION_LEASE_MS: Final = 1_500
"""How often a coordinator lists its open transactions, and how long their locks outlast the last listing."""

NOTICES_PER_MESSAGE_MAX: Final = 128
"""Votes and wounds in one message, and transactions in one heartbeat."""

COMMAND_EXPIRY_MARGIN_S: Final = 60
"""A row that expires so soon doesn't count toward a LIMIT: another leader may evaluate the command, a little later."""

HINT_BATCH_MUTATIONS_MAX: int = 256
"""Mutations of one message of hints: the receiver applies them in one go."""

HINTS_DROPPED_AT_ONCE_MAX: int = 1_024
"""Expired hints that a node examines in one step."""

HINTS_HANDED_ON_MAX: Final = 65_536
"""Forwarded hints for which a node remembers which members have a hint of their own."""

HINT_UNKEPT_BYTES_MAX: Final = 8 * MIB
"""Hints that wait in memory because the store takes no writes."""

BATCH_REPLAYS_AT_ONCE_MAX: int = 32
"""Logged batches that a node replays at the same time."""

BATCH_LOG_GRACE_MS: Final = 60_000
"""Up to this age a logged batch is replayed even if its tables keep no tombstones."""

assert BATCH_LOG_GRACE_MS >= 4 * BATCH_LOG_REPLAY_MS
assert PEER_MESSAGE_BYTES_MAX[1] > CAS_READ_BYTES_MAX


# Rows on the move

FENCED_STAGES_MAX: Final = 8
"""Move stages whose ranges a replica remembers; it refuses any coordinator that is further behind."""

BEHIND_MS_MAX: Final = 1_000
"""How long a coordinator that was refused as outdated waits for the metadata log before it retries anyway."""

BEHIND_TRIES_MAX: Final = 6
"""Attempts at a request whose range keeps moving."""

STREAM_CHUNK_ROWS_MAX: int = 500
STREAM_CHUNK_BYTES_MAX: Final = 128 * KIB
"""Rows, and bytes, in one message of a stream; a message ends with the row that reaches either."""

STREAMS_AT_ONCE_MAX: Final = 64
"""Ranges that a node copies at the same time, of one or of several sources."""

STREAM_FIRST_BYTES: Final = 2 * KIB
"""What a request reserves in its window while it may well find nothing."""

STREAM_REQUESTS_MAX: Final = 128
"""Requests of one stream in flight."""

STREAM_CURSORS_MAX: Final = 1_024
"""Streams whose next question a source remembers; the reader of a forgotten one loses a round trip."""

WINDOW_BYTES_MAX: Final = 6 * MIB
WINDOWS_BYTES_MAX: Final = 24 * MIB
"""What one kind of bulk work reserves for its requests to one peer, and to all. Replies may have twice as much."""

WINDOW_QUEUE_MS: Final = 75
"""The wait in queues at which a window stops growing."""

WINDOW_FIRST_CHUNK_BYTES: Final = 32 * KIB
WINDOW_CHUNK_BYTES_MIN: Final = 4 * KIB
"""A chunk on a link of unknown width, and on the narrowest."""

WINDOW_CHUNK_MS_MAX: Final = 500
"""Chunks shrink while the smallest window takes longer to cross its link."""

WINDOW_BASE_MS_MAX: Final = 1_000
"""A request's time beyond this always counts as a wait in a queue."""

WINDOW_IDLE_MS: Final = 2_000
"""A window that wasn't used for so long starts over."""

WINDOW_REBASE_MS: Final = 5_000
"""A window that was at its least for so long measures its link's round trip anew."""

FAR_MS: Final = 10
"""From this round trip on, scans, repairs and hints work further ahead than a near peer needs."""

HANDED_CHUNKS_MAX: Final = 16
"""Chunks of rows, or batches of hints, that a node writes to their replicas at a time; each partition is a request."""

COMPARED_SHARES_AT_ONCE_MAX: Final = 16
COMPARED_PARTS_AT_ONCE_MAX: Final = 16
"""With far replicas: the ranges whose comparisons a node leads at a time, and its parts beyond one for each."""

PACE_LATE_MS: Final = 2
"""While a node streams rows, a callback later than this means that its loop or CPU is busy."""

PACE_GAP_FACTOR: Final = 4
"""The stream then pauses for this multiple of the lateness."""

PACE_GAP_MS_MAX: Final = 50
"""The longest such pause, so that streaming progresses however busy the node is."""

STREAM_STATES_MAX: int = 1_000
"""Paxos states in one message of a stream."""

STREAM_BEHIND_MS: Final = 20
"""How often a chunk asks whether the engine has caught up."""

STREAM_RETRY_MS: Final = 500
"""Delay before a node retries a range whose source failed, from another source if necessary."""

STREAM_TIMEOUT_MS: Final = 10_000
"""How long one message of a stream may take."""

REPAIR_ROUND_MS: Final = 10_000
"""How often a node checks whether a repair is due."""

REPAIR_REST_MS_MAX: Final = 600_000
"""The longest backoff for a range whose repair failed."""

COMPARED_ROWS_MAX: int = 1_000
COMPARED_BYTES_MAX: Final = 512 * KIB
"""Rows, and bytes, that replicas compare in one go."""

COMPARED_PARTS_MAX: int = 256
"""Such steps after which a repair records its progress."""

COMPARED_SKEW_S: Final = 60
"""Clock skew that repair allows for when it judges when a tombstone arrived."""

MOVE_GATHER_MS: Final = 1_000
"""Nodes that ask to join within this time of each other join in one move."""

MOVE_DRAIN_MS: Final = 2_500
"""Once all live nodes know of a move's stage, requests from the previous stage end within this time."""

MOVE_HINTS_MS: Final = 30_000
"""The longest that a leaving node stays to deliver its hints."""

MOVE_VOTERS_MS: Final = 10_000
"""The longest that a leaving node stays for another voter to replace it."""

MOVE_DOWN_MS: int = 30_000
"""A move is rolled back if a receiving node, or too many sources, were down this long during streaming."""

MOVE_CLEAN_MS: Final = 5_000
"""How long after a move a node keeps the rows that it no longer owns."""

TRUNCATION_LATE_MS: Final = 1_000
"""A node that learns of a truncation later than this keeps what was written to the table since. While a node is down,
TRUNCATE responds only after twice this time, to allow for clock skew: writes after the response are never lost.
"""

OPERATIONS_MAX: Final = 100
"""Moves in the history, including the running one."""

HEALING_CHECK_MS: Final = 1_000
"""How often a node checks for members that have been down for long."""

HEALING_PLANNED_MAX: Final = 4
"""Down nodes, not yet due for healing, whose obstacles a report works out: that is slow."""

HEALING_SETTLE_MS: Final = 30_000
"""Before a dead node is removed, no node may have gone up or down and the leader must have led for this long (or for
``heal_after``, if that is shorter): a rack comes back node by node.
"""

HEAL_AFTER_SECONDS_MAX: Final = 30 * 86_400
"""The largest value of ``--heal-after``."""

REBALANCE_RATIO_MAX: Final = 1.15
"""A ring is balanced when no node owns more than this multiple of its fair share."""

REBALANCE_STEPS_MAX: Final = 32
"""Token reassignments that a rebalance tries in one data centre."""

REBALANCE_MEMBERS_MAX: Final = 16
"""Members that get other tokens in one move at most, in each data centre."""

assert PEER_QUEUE_BYTES_MAX[2] > 2 * WINDOW_BYTES_MAX
assert MOVE_DRAIN_MS > WRITE_TIMEOUT_MS
