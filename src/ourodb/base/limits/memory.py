"""How a node divides its memory (``server.memory``)."""

from __future__ import annotations

from typing import Final

NODE_MB: Final = 192
"""A process without its shares: Python, the memtables of the small families, compactions, requests on their way."""

OPEN_KEY_MEMORY_BYTES: Final = 1024
"""What a node sets aside for each of ``--postgres-keys``."""

MEMTABLES_COUNTED: Final = 3
"""Two for rows, and one for history: the bound of the write-ahead log flushes them before all four are full."""

MEMTABLE_MB_MIN: Final = 8
MEMTABLE_MB_MAX: Final = 64
"""A restart replays the log of two memtables, and the smallest reserve of a disk holds the flushes of eight."""

BLOCK_CACHE_MB_MIN: Final = 8
BLOCK_CACHE_MB_MAX: Final = 4096
"""The page cache makes better use of more: it holds blocks compressed, and yields to other processes."""

ROW_CACHE_MB_MAX: Final = 2048
"""Beyond it ``CACHED_RECORDS_MAX`` is the bound."""

PREPARED_MB_MIN: Final = 16

JOINS_MB_MIN: Final = 64
JOINS_MB_MAX: Final = 512

BESIDE_JOINS_MB: Final = 256
"""Of a control group's limit, joins leave this much to the node, beside a small one's memtables and caches."""
