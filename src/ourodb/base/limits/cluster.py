"""Bounds between nodes: peer connections, the ring, consensus, gossip and the metadata log."""

from __future__ import annotations

from typing import Final

from ourodb.base.limits.requests import (
    FRAME_BYTES_MAX,
    KIB,
    MIB,
    STATEMENT_BYTES_MAX,
)

# --- Peers: connections between nodes ----------------------------------------------------------------------------

PEER_MESSAGE_BYTES_MAX: Final = (17 * MIB, 17 * MIB, 64 * MIB)
"""One message, by lane (urgent, data, bulk). DATA fits a client's largest message plus our headers."""

PEER_QUEUE_BYTES_MAX: Final = (8 * MIB, 32 * MIB, 16 * MIB)
"""What may wait to be sent to one peer, by lane; past it, messages are shed. One message may always wait."""

PEER_QUEUED_MESSAGE_BYTES: Final = 64
"""Overhead counted for each queued message."""

PEER_FRAME_BYTES: Final = 256 * KIB
"""Messages that make more than this together go in several frames, so that the first need not wait for the last."""

PEER_COMPRESS_BYTES_MIN: Final = (8 * KIB, 8 * KIB, 512)
"""Frames below this are sent as they are, by lane: compressing them costs more than it saves."""

PEER_UNSENT_BYTES_HIGH: Final = 1 * MIB
"""Bytes that the kernel hasn't taken; past it, messages wait in the queue."""

PEER_UNSENT_BYTES_LOW: Final = 256 * KIB
"""Sending from the queue resumes when no more than this is unsent."""

PEER_HANDSHAKE_MESSAGE_BYTES_MAX: Final = 1 * KIB
"""Body of one message of the handshake, of which each side sends three."""

PEER_UNAUTHENTICATED_BYTES_MAX: Final = 4 * KIB
"""Total bytes read from a peer before it has proved that it knows the cluster's secret."""

PEER_UNAUTHENTICATED_CONNECTIONS_MAX: Final = 64
"""Accepted connections in their handshake; one more, and the oldest of them is closed."""

PEER_CONNECT_MS_MAX: Final = 750
"""Timeout of one TCP connect to a peer. The kernel retransmits a lost SYN only after a second, so a new attempt finds a
healed link sooner.
"""

PEER_RECONNECT_MS_MAX: Final = 2_250
"""Timeout of a TCP connect after one that failed: the peer may be far. It covers a round trip of two seconds."""

PEER_SLACK_ROUND_TRIPS: Final = 3
"""Round trips of a connection that are added to its timeouts: of the handshakes, and of unacknowledged bytes."""

PEER_HANDSHAKE_MS_MAX: Final = 3_000
"""For each step of the handshake, which waits for nothing but one round trip and two event loops."""

PEER_BACKOFF_MS_MIN: Final = 25
"""Backoff after the first failed connect; it doubles with each failure, plus up to as much jitter."""

PEER_BACKOFF_MS_MAX: Final = 400
"""The longest backoff, without jitter. With PEER_RECONNECT_MS_MAX it bounds how late a healed link is found."""

PEER_UNACKNOWLEDGED_MS_MAX: Final = 2_000
"""A connection whose bytes the peer's kernel doesn't acknowledge for so long is reset (TCP_USER_TIMEOUT)."""

PEER_IDLE_PROBE_SECONDS: Final = 1
"""Idle time before the first TCP keepalive probe to a peer, and between probes."""

PEER_COMPLAINTS_INTERVAL_S: Final = 10
"""Least time between two log lines about the same kind of connection failure."""

BACKLOG_BEACON_BYTES: Final = 16 * KIB
BACKLOG_BEACON_MS: Final = 10
"""The least distance of two beacons on a lane (``replication.backlog``)."""

BACKLOG_IDLE_MS: Final = 500
"""A lane that takes longer for these bytes gets no beacon."""

BACKLOG_BEACONS_MAX: Final = 1_024
"""Beacons that wait for one peer's echo; past this the oldest is forgotten."""

BACKLOG_PERIOD_MS: Final = 50
"""The least time over which a link's rate is measured, and between the beacons of a near link without a queue."""

BACKLOG_PERIODS: Final = 3
"""Shedding begins by the best rate of so many periods, since a pause spoils one."""

BACKLOG_QUEUE_MS: Final = 200
"""The queue in front of a link whose writes are shed."""

BACKLOG_SHEDDING_MS: Final = 5_000
"""A link that hasn't been full for so long takes bursts again. Each new start of shedding costs timeouts."""

CLUSTER_NAME_BYTES_MAX: Final = 255
"""A cluster's name, in UTF-8."""

assert PEER_MESSAGE_BYTES_MAX[1] > FRAME_BYTES_MAX
assert 3 * PEER_HANDSHAKE_MESSAGE_BYTES_MAX < PEER_UNAUTHENTICATED_BYTES_MAX
assert PEER_UNSENT_BYTES_LOW < PEER_UNSENT_BYTES_HIGH < min(PEER_QUEUE_BYTES_MAX)
assert min(PEER_MESSAGE_BYTES_MAX) >= PEER_FRAME_BYTES
assert PEER_CONNECT_MS_MAX + 2 * PEER_BACKOFF_MS_MAX < PEER_UNACKNOWLEDGED_MS_MAX
assert CLUSTER_NAME_BYTES_MAX < PEER_HANDSHAKE_MESSAGE_BYTES_MAX // 2

# --- Ring ------------------------------------------------------------------------------------------------------

TOKENS_PER_NODE: Final = 16
"""Tokens that a node gets when it joins, unless ``num_tokens`` says otherwise."""

TOKENS_PER_NODE_MAX: Final = 128
"""Tokens of one node. More make its share no more even, and everything that goes by ranges slower."""

PLACEMENTS_PER_RING_MAX: Final = 64
"""Cached placements; keyspaces with the same replication share one. The oldest is evicted."""

ALLOCATION_CANDIDATES_PER_TOKEN: Final = 8
"""Ranges shortlisted for each token of a new node, after one scan of all ranges."""

assert TOKENS_PER_NODE <= TOKENS_PER_NODE_MAX

# --- Consensus ---------------------------------------------------------------------------------------------------

RAFT_ELECTION_MS: Final = 1_000
"""A follower campaigns after hearing no leader for this long, plus a random time up to as long."""

RAFT_ELECTION_ROUND_TRIPS: Final = 4
"""The same in round trips to the leader (without one: the farthest voter), if that is longer."""

RAFT_HEARTBEAT_MS: Final = 200
"""A leader's heartbeat interval; the leader checks for lost entries as often."""

RAFT_THRIFT_MS: Final = 20
RAFT_THRIFT_MS_MAX: Final = 100
"""A thrifty leader asks all followers once the quickest have taken its timeout, or twice that. These bound it."""

RAFT_RACE_BEATS: Final = 10
"""After so many heartbeats it looks for the quickest anew."""

RAFT_THRIFT_ENTRIES_MAX: Final = 32
RAFT_THRIFT_BYTES_MAX: Final = 16 * KIB
"""It holds so many entries back from the others at most, each up to this size."""

RAFT_VOTERS_MAX: Final = 9
"""Voters of a group. Three to five are enough; a few more while they are replaced."""

RAFT_ENTRY_BYTES_MAX: Final = 4 * MIB
"""Payload of one entry. A statement of DDL and all that comes of it is far below."""

LED_CHANGE_BYTES_MAX: Final = 3 * MIB
"""One atomic write in a keyspace with leaders; a log entry fits it, plus smaller writes before it."""

LED_INTENTS_BYTES_MAX: Final = LED_CHANGE_BYTES_MAX + MIB // 2
"""A transaction's part in one range, with its intents or its record, which repeat the keys of partitions."""

RAFT_APPEND_BYTES_MAX: Final = 256 * KIB
"""Payloads of the entries in one message, if there is more than one."""

RAFT_UNDER_WAY_MAX: Final = 256
"""Messages with entries that one group has in flight to one follower."""

RAFT_WINDOW_BYTES_MIN: Final = 256 * KIB
RAFT_WINDOW_BYTES_MAX: int = 16 * MIB
"""Entries that all ranges of a node have in flight to another node (``cluster.raft.window``)."""

RAFT_QUEUE_MS: Final = 250
"""How long these should queue in front of a full link."""

RAFT_SMALL_BYTES_MAX: Final = KIB
"""A group with nothing in flight may send so much past a full window, such as a new leader's first entry."""

RAFT_SNAPSHOT_BYTES_MAX: Final = 16 * MIB
"""State in one snapshot, which travels in one message."""

RAFT_MESSAGE_BYTES_MAX: Final = RAFT_SNAPSHOT_BYTES_MAX + 64 * KIB
"""One message."""

RAFT_UNCOMMITTED_ENTRIES_MAX: Final = 512
"""A leader's uncommitted entries; past this it refuses proposals."""

RAFT_UNCOMMITTED_BYTES_MAX: Final = 16 * MIB
"""Payloads of these."""

RAFT_TRAILING_ENTRIES_MAX: Final = 256
"""Entries before a snapshot that are kept for followers that lag a little."""

RAFT_TRAILING_BYTES_MAX: Final = 8 * MIB
"""Payloads of these."""

RANGE_LOG_ENTRIES_MAX: Final = 4_096
RANGE_LOG_BYTES_MAX: Final = 16 * MIB
"""Entries, and payload bytes, that a range keeps in memory for unresponsive replicas; twice as many for responsive
ones. Past the limit the older half goes to the archive.
"""

RANGE_LOGS_BYTES_MAX: Final = 64 * MIB
"""Payloads of all entries that a node keeps for its ranges, beside one for each range that is being written to."""

ARCHIVE_BYTES_MAX: Final = 512 * MIB
"""Entries that a range keeps on disk for replicas that lack them. Beyond that, a full range is cheaper to fetch."""

ARCHIVES_DISK_DIVISOR: Final = 4
"""The archives of a machine's ranges may be as large as this part of the space that its disk has for new rows."""

ARCHIVE_TRIM_BYTES: Final = 256 * KIB
ARCHIVE_TRIM_MS: Final = 5
"""An archive deletes so many of its oldest entries at a time, with this pause in between."""

REFILL_PAST_KEYS_MAX: int = 2_048
"""Old values that a source reads for one chunk of a range's history."""

REFILL_ENTRIES_BYTES_MAX: Final = MIB
"""Payloads of the entries that go with one message of rows, if there is more than one."""

REFILL_KEPT_MS: Final = 10_000
"""After each step of a replica that is fetching a snapshot, or has just finished, the log entries that it needs next
are kept this long, even past the range's limits.
"""

REFILL_RETRY_MS: Final = 250
"""Delay before a replica retries a snapshot fetch that is stuck."""

SCRUB_ROUND_MS: Final = 24 * 3_600 * 1_000
"""Period in which a node compares all rows of the ranges that it leads with their other replicas."""

SCRUB_GUESS_FACTOR: Final = 4
"""A round of unknown length is paced as if it had so many times the slices that it has had."""

SCRUB_GAP_MS_MIN: Final = 1_000
SCRUB_GAP_MS_MAX: Final = 60_000
"""The least and the most pause between two slices."""

SCRUB_KEYS_MAX: int = 4_096
SCRUB_BYTES_MAX: Final = MIB
"""Keys and bytes in one slice, not counting its last row."""

SCRUB_ROWS_MAX: Final = 4 * SCRUB_KEYS_MAX
"""Live rows that a follower reads of one slice; the leader has seen far fewer in it."""

SCRUB_AHEAD_S: Final = 3_600
"""Scrub skips what expires within this time: a replica with a wrong clock may have purged it."""

SCRUB_TRIES: Final = 3
"""Attempts to get all replicas of a range to respond at the same log index."""

SCRUB_TOLD_MS: Final = SCRUB_ROUND_MS
"""How long a mismatch is reported. A diverged replica refetches its rows once in this time."""

SCRUB_TOLD_MAX: Final = 16
"""Nodes with mismatches that gossip reports."""

RANGE_BYTES_MAX: Final = 512 * MIB
"""Keys and values of one range; a larger range is split. Only requests of one range share a bundle and a log entry."""

MERGE_SIZE_DIVISOR: Final = 4
"""Two ranges merge by themselves if together they are so many times smaller than a range that is split."""

MERGE_COLD_PER_S: Final = 5
MERGE_COLD_MS: Final = 300_000
"""A range is cold once its leader has had fewer requests a second for so long."""

MERGE_RETRY_MS: Final = 60_000
"""Before a leader tries again to merge a cold range."""

MERGE_SEALED_MS_MAX: Final = 5_000
"""A replica cancels a merge that has kept its range sealed for so long."""

MERGE_WAIT_MS: Final = 200
MERGE_WAITS_MAX: Final = 25
"""An operator's merge waits so long, and so often, for replicas that aren't ready, as just after a split."""

MERGE_POLL_MS: Final = 20
"""Between two looks at the replicas of a sealed range."""

RANGE_SIZE_DOUBLES_AT: Final = (2_000, 4_000, 8_000, 8_500, 9_000, 9_500)
"""At each of these numbers of ranges, the size at which they split doubles, so that they don't reach RANGES_MAX."""

UNPACED_REPLICAS_MAX: int = 1_024
"""A node with more replicas starts them, and wakes or hands over its idle leaders, at the following pace."""

PACED_REPLICAS_AT_ONCE: int = 16
PACED_REPLICAS_MS: int = 50

RANGES_MOVED_AT_ONCE: Final = 16
"""Ranges whose replicas move to other nodes at the same time."""

RAFT_FORCED_TERMS: Final = 1 << 20
"""Forcing a group's voters raises its term by this, above any term that the lost nodes can have reached."""

assert 2 * RAFT_HEARTBEAT_MS < RAFT_ELECTION_MS
assert 2 * STATEMENT_BYTES_MAX <= RAFT_ENTRY_BYTES_MAX < RAFT_MESSAGE_BYTES_MAX
assert PEER_QUEUE_BYTES_MAX[1] > RAFT_WINDOW_BYTES_MAX + RAFT_ENTRY_BYTES_MAX
assert PEER_MESSAGE_BYTES_MAX[0] > RAFT_MESSAGE_BYTES_MAX
assert LED_CHANGE_BYTES_MAX + MIB <= RAFT_ENTRY_BYTES_MAX
assert RAFT_ENTRY_BYTES_MAX <= RAFT_UNCOMMITTED_BYTES_MAX

# --- Gossip ----------------------------------------------------------------------------------------------------

GOSSIP_ROUND_MS: Final = 1_000
"""From one round of gossip to the next."""

GOSSIP_BEAT_MS: Final = 50
"""Unit in which a heartbeat says how long its process has run."""

GOSSIP_PEERS_MAX: Final = 3
"""Live peers that a node gossips with in one round."""

GOSSIP_ENTRIES_PER_ROUND: Final = 600
"""Digest entries that a node's own exchanges of one round should not exceed: a large ring gossips with fewer peers."""

GOSSIP_PROBES_PER_ROUND: Final = 8
"""DOWN nodes that are probed in one round, round robin."""

GOSSIP_DOUBTED_PER_ROUND: Final = 1_000
"""Peers that are UP but silent or unreachable, probed in one round."""

GOSSIP_BURST_MAX: Final = 100
"""Peers that a node speaks to at once when it starts, stops, or comes back from a pause."""

GOSSIP_DIGEST_NODES_MAX: Final = 1_500
"""Nodes in one digest; a larger ring lists a part of itself each time."""

GOSSIP_DELTA_BYTES_MAX: Final = 32 * KIB
"""Node states in one message; the rest follows in the next exchange."""

GOSSIP_STATE_BYTES_MAX: Final = 4 * KIB
"""One node's encoded state."""

GOSSIP_FIELDS_MAX: Final = 48
"""Fields in one node's state."""

GOSSIP_NAME_LENGTH_MAX: Final = 32
"""Characters of a field's name."""

GOSSIP_TEXT_LENGTH_MAX: Final = 256
"""Characters of a field that is text."""

GOSSIP_BODY_BYTES_MAX: Final = 128 * KIB
"""Body of one gossip message."""

GOSSIP_NUMBER_MAX: Final = 1 << 48
"""Generations, beats and versions."""

GOSSIP_LEAP_MAX: Final = 1 << 32
"""How far a node's beat or version can be ahead of the known one; a greater leap is invalid."""

GENERATION_AHEAD_SECONDS_MAX: Final = 86_400
"""A generation (seconds since the epoch) that is this far in the future is refused."""

PHI_DOWN: Final = 8.0
"""Suspicion at which a node is DOWN: the chance of a mistake is one in 10^8; Cassandra's ``phi_convict_threshold``."""

PHI_SUSPECT: Final = 3.0
"""Suspicion at which a node is probed, which gives it a round to respond before it is DOWN."""

PHI_MAX: Final = 100.0
"""Suspicion is capped at this."""

PHI_SILENCES_MAX: Final = 64
"""Heartbeat intervals remembered per node."""

PHI_DEVIATION_MS_MIN: Final = 150
"""The least deviation assumed for heartbeat intervals: a busy machine delays heartbeats."""

LOCAL_PAUSE_ROUNDS: Final = 2
"""After this many rounds without an event, a node concludes that its own process was paused."""

LOCAL_GRACE_ROUNDS: Final = 10
"""After a pause no peer is marked DOWN for a round; only once in so many, so a slow node sees deaths."""

ROUND_TRIP_SAMPLES: Final = 3
"""Samples whose median is the round trip to a peer."""

ROUND_TRIP_MS_MAX: Final = 2_000
"""The longest round trip that timeouts follow."""

CLOCK_SAMPLES_MAX: Final = 8
"""Round trips to a peer that its clock's offset is chosen from; NTP's clock filter has as many."""

CLOCK_SKEW_WARNING_MS: Final = 500
"""Offset between two nodes' clocks that is warned about; hybrid logical clocks follow a peer no further."""

CLOCK_SAMPLE_MS_MAX: Final = 60_000
"""Older measurements of a clock's offset tell nothing: clocks drift."""

CLOCK_PING_MS: Final = 5_000
"""How often each peer's clock is sampled; every round until there are CLOCK_SAMPLES_MAX samples."""

CLOCK_SETTLE_MS: Final = 10_000
"""How long a node that starts waits for a member with the cluster's time, before it believes most clocks."""

AS_OF_WAIT_MS_MAX: Final = 1_500
"""How long AS OF waits for a node to hear the cluster's time: more than a round of pings, less than drivers wait."""

CLOCK_HOLD_S_MIN: Final = 60
CLOCK_HOLD_S_MAX: int = 3_600
"""A step of the clocks is followed once it has lasted for its own size, within these bounds. By default, chrony and
systemd-timesyncd ask their server again well within an hour. Tests that let time pass by steps set the maximum to 0."""

CLOCK_STEP_UNATTENDED_S_MAX: Final = 2 * 86_400
"""A larger step is followed only on an operator's word."""

CLOCK_STEP_SEEN_US_MAX: Final = 10_000_000
"""How long it may take a node to see a step: two pings to each peer."""

CLOCK_LEAD_US_MAX: Final = 2_000_000
"""How far timestamps may be ahead of a node's time without a step: two nodes' skews, and the oracle's ceiling."""

CLOCK_WATCH_MS_MIN: Final = 60_000
"""If a node finds timestamps ahead sooner after its start, it assumes that they have always been."""

CLOCK_STEPS_MAX: Final = 64
"""Steps of the clocks that the metadata log remembers. The times before them are refused."""

CLOCK_PINGS_PER_ROUND: Final = 8
"""Peers whose clocks are sampled in one round."""


assert GOSSIP_DIGEST_NODES_MAX * 2 * 32 + GOSSIP_DELTA_BYTES_MAX < GOSSIP_BODY_BYTES_MAX
assert 2 * GOSSIP_STATE_BYTES_MAX <= GOSSIP_DELTA_BYTES_MAX
assert CLOCK_PING_MS * CLOCK_SAMPLES_MAX <= CLOCK_SAMPLE_MS_MAX

# --- Metadata log ------------------------------------------------------------------------------------------------

MEMBERS_MAX: Final = 1_000
"""Members of a cluster."""

REMOVED_HOSTS_MAX: Final = 10_000
"""Host ids of removed members that are remembered; the oldest is forgotten."""

METADATA_RECENT_MAX: Final = 1_024
"""Proposals whose outcome the log remembers, so that one that is sent again is carried out once."""

METADATA_VIEW_BYTES_MAX: Final = 256 * MIB
"""A view as bytes, before it is deflated to what RAFT_SNAPSHOT_BYTES_MAX allows."""

METADATA_SUBMISSIONS_MAX: Final = 256
"""Pending changes on one node; past it, clients get OVERLOADED."""

METADATA_WAITERS_MAX: Final = 4_096
"""Peers' requests that wait on one node for an entry to be applied."""

METADATA_SUBMIT_MS: Final = 1_800
"""A change that no majority has confirmed by then has failed, or is in doubt. Below the two seconds promised."""

METADATA_NO_MAJORITY_MS: Final = 400
"""A change fails this early if there is no leader and the failure detector knows no majority that could elect one."""

METADATA_UNKNOWN_MS: Final = 3_000
"""For this long after its start, a node assumes that members it hasn't heard of are alive."""

METADATA_RETRY_MS: Final = 250
"""Delay before an unanswered proposal is resent, to another node if necessary."""

METADATA_REDIRECTS_MAX: Final = 3
"""Redirects to a leader that a proposal follows before it waits for METADATA_RETRY_MS."""

METADATA_SPREAD_MS: Final = 10_000
"""How long a node waits for the other live nodes to apply a committed change."""

METADATA_SPREAD_RETRY_MS: Final = 1_000
"""Delay before asking a node again to confirm that it has applied an epoch."""

METADATA_PULL_ENTRIES_MAX: int = 256
METADATA_PULL_BYTES_MAX: Final = 4 * MIB
"""Entries in one answer to a node that lags, and their payloads, if there is more than one."""

METADATA_PULL_RETRY_MS: Final = 500
"""Entries that didn't come by then are asked for again, from another node if there is one."""

METADATA_PULL_DOUBLINGS_MAX: Final = 2
"""That wait doubles so often while no response comes: a large one may be on its way."""

METADATA_PULLS_MAX: Final = 256
"""Unanswered pulls whose late response is still taken."""

METADATA_URGENT_BYTES_MAX: Final = 32 * KIB
"""A longer message of the metadata log takes the data lane, so that it doesn't hold up gossip and heartbeats."""

METADATA_TRANSFER_MS: Final = 250
"""A proposal has so much more time to cross a link for each METADATA_URGENT_BYTES_MAX, as at 1 Mbit/s."""

METADATA_PULL_GRACE_MS: Final = 600
"""How long a voter that hears its leader may lag before it pulls entries; the leader sends them anyway."""

METADATA_INQUIRY_MS: Final = 1_000
"""How long a statement that names an unknown object waits for the voters to confirm the schema."""

METADATA_MOVES_MS: Final = 250
"""How often the leader checks a move's progress."""

METADATA_TICK_MS: Final = 50
"""How often timeouts are checked while something is pending."""

METADATA_EFFECTS_MAX: Final = 4_096
"""Raft writes and messages that wait for the disk; past it, incoming Raft messages are dropped."""

METADATA_RESUME_MS: Final = 500
"""Consensus that stopped because the store refused a write begins again after this."""

METADATA_ENTRIES_SHOWN_MAX: Final = 256
"""Entries that an operator can ask to see."""

VOTERS_CHECK_MS: Final = 1_000
"""How often the leader checks whether the set of voters should change."""

VOTER_DOWN_MS: Final = 10_000
"""A voter that has been down for so long is replaced by a live member."""

VOTER_ANSWER_MS: Final = 1_000
"""A member becomes a voter only if it has confirmed within this time that it has all committed entries."""

ADDRESSES_RETRY_MS: Final = 5_000
"""Delay before a node with a new address retries announcing it to the cluster, unless a member comes up."""

SEARCH_MS: Final = 2_000
"""How often a member that misses another member contacts its seeds."""

NAME_REFRESH_MS: Final = 500
"""Least time between two look-ups of a host name."""

OWN_NAME_MS_MAX: Final = 30_000
"""How long a starting node waits for the name in --listen or --advertise to resolve."""

JOIN_RETRY_MS: Final = 500
"""A node that wants to join and got no answer asks the next seed after this."""

JOIN_MS_MAX: Final = 60_000
"""A node that hasn't joined by then gives up."""

FORGOTTEN_TERMS: Final = 1 << 16
"""The most terms that a voter can have lost with its store; it skips them."""

BRANCH_TERMS: Final = 1 << 28
"""The terms of one branch of the metadata log (``cluster.metadata.amnesia``)."""

RECOVERY_EPOCHS: Final = 1 << 20
"""Abandoning a lost majority raises the epoch by this, above any that the lost nodes can have applied."""

assert METADATA_TICK_MS <= METADATA_RETRY_MS < METADATA_NO_MAJORITY_MS < METADATA_SUBMIT_MS
assert 2 * RAFT_UNCOMMITTED_ENTRIES_MAX <= METADATA_RECENT_MAX
assert METADATA_PULL_BYTES_MAX <= RAFT_MESSAGE_BYTES_MAX
assert METADATA_PULL_GRACE_MS > 2 * RAFT_HEARTBEAT_MS


# --- The seat --------------------------------------------------------------------------------------------------------

SEAT_TICK_MS: Final = 250
"""How often a node that stands for a seat, or has one, checks which members are up."""
SEAT_SILENT_MS: Final = 2_000
"""For how long a node counts another seat's node as down before it ends that seat."""
SEAT_CUT_OFF_MS: Final = 5_000
"""For how long the seat's node counts most voters as down before it ends its seat, so that clients go elsewhere."""
SEATS_UNKNOWN_MAX: Final = 1_000
"""How many seats a view may have missed, if it is a backup's, or has lost the end of its log."""


# --- Processes of one machine --------------------------------------------------------------------------------------

DELAY_MS_MAX: Final = 1_000
"""The longest round trip that ``ouro up`` puts between data centres."""
CORES_MAX: Final = 64
"""Processes of ``ouro serve --cores``. The default peer and admin ports are 70 apart, and each core takes
one of both.
"""

CORES_CHOSEN_MAX: Final = 16
"""Processes that ``ouro serve --cores 0`` starts. They join one after the other, and a folder never gets fewer."""

CORE_MEMORY_BYTES: Final = 1024 * MIB
"""Memory for each of these: about half for the node with default settings, the rest for joins and the page cache."""
