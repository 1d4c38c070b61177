"""Bounds for getting around broken links (``replication.detours``) and slow nodes
(``replication.ranges.placement.slow_nodes``)."""

from __future__ import annotations

from typing import Final

DETOUR_SEARCHES_PER_ROUND: Final = 8
"""Unreachable peers to which a node seeks a detour in one round."""

DETOUR_RELAYS_ASKED: Final = 4
"""Members that one search tries as relays."""

DETOUR_SILENCE_MS_MAX: Final = 1_500
"""A detour is given up if it has answered no check for this long, and one more round."""

DETOUR_CLOSE_MS_MAX: Final = 250
"""How long messages wait for a detour to drain, on top of its round trip."""

DETOUR_HOLD_DOWN_MS: Final = (2_000, 64_000)
"""(least, most) time for which a link has to stay connected before its detour ends."""

DETOUR_UNREPORTED_MS: Final = 1_500
"""A younger detour raises no alarm: a peer that restarts connects to one node a little before another."""

DETOURS_GOSSIPED_MAX: Final = 16
"""Detours that a node names in its gossip."""

SLOW_PROBE_MS: Final = 400
"""The mean interval between two probes of a neighbour."""

SLOW_PROBE_PADDING_BYTES: Final = 2_048
"""There and back, these take ``SLOW_MS_MIN`` at about 2 Mbit/s."""

SLOW_PADDED_FROM_MS: Final = 3
"""Probes are padded once a round trip exceeds the shortest by an eighth and this much."""

SLOW_NEIGHBOURS_MAX: Final = 8
"""Peers that a node probes."""

SLOW_SAMPLES: Final = 12
"""The window of each measurement."""

SLOW_SILENCE_MS: Final = 1_000
"""A longer wait for a neighbour's next answer counts as a sample."""

SLOW_MS_MIN: Final = 15
"""A smaller jitter, or a shorter fsync, makes no node slow."""

SLOW_FACTOR: Final = 4
"""A slow node's jitter or fsync is at least so many times that of the others."""

SLOW_WITNESS_MS_MAX: Final = 8
"""Neighbours within this round trip share the location of a node, and decide whether it is slow."""
SLOW_SIGNS: Final = 3
"""Probes in a row at which a node has to seem slow."""

SLOW_HOLD_DOWN_MS: Final = (10_000, 320_000)
"""(least, most) time for which a slow node has to seem well before it leads again."""

SLOW_TRANSFERS_PER_S: Final = 256
"""Ranges that a slow node hands over in a second."""

BUSY_PROCESSOR_PERCENT: Final = 35
BUSY_BYTES_PER_S: Final = 500_000
"""A node that uses this share of a core, or sends this much to its peers, is busy rather than slow."""

UNCOMPILED_SAMPLE_SECONDS: Final = (10, 30)
"""The shortest and the longest time over which ``ouro status`` judges whether an uncompiled node is busy."""
