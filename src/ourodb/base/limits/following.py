"""The bounds of ``ouro follow``."""

from __future__ import annotations

from typing import Final

from ourodb.base.limits.requests import KIB, MIB

FOLLOW_READ_BYTES: Final = 64 * KIB
"""One read from a node's stream, or from the response to a post."""

FOLLOW_BATCH_BYTES: Final = 2 * MIB
"""A stream cuts a round, and the follower a write to the sink, after the line or the batch that reaches this."""

FOLLOW_BATCHES_WAITING_MAX: Final = 32
"""Between the streams and the sink; beside these each stream holds one."""

FOLLOW_POST_BYTES: Final = 1_000_000
"""The body of a post, if it has more than one line. Web servers commonly take 1 MiB."""

FOLLOW_ROWS_AT_ONCE_MAX: Final = 50_000
"""Keys that a scan's end deletes in one transaction of Kafka, and waiting rows that PostgreSQL gets again at once."""

FOLLOW_WAITING_BYTES_MAX: Final = 16 * MIB
"""Of the waiting rows that PostgreSQL gets again at once."""

FOLLOW_SWAP_ATTEMPTS_MAX: Final = 8
"""How often rows that may swap unique values are tried together, each time without those that still conflict."""

FOLLOW_SILENCE_SECONDS_MAX: Final = 15.0
"""A node that sends nothing for this long is given up; a stream has a position every five seconds."""

FOLLOW_PAUSE_SECONDS_MIN: Final = 0.1
FOLLOW_PAUSE_SECONDS_MAX: Final = 10.0
"""The pause after a failure doubles from the first to the second."""

FOLLOW_RETRY_AFTER_SECONDS_MAX: Final = 600.0
"""The longest pause that a web server may ask for."""

FOLLOW_REFUSALS_MAX: Final = 7
"""How often each node may refuse a stream that has run before."""

FOLLOW_POST_SECONDS_MAX: Final = 30.0
"""How long a web server may be silent."""

FOLLOW_KAFKA_SECONDS_MAX: Final = 15.0
"""One call to Kafka."""

FOLLOW_KAFKA_READ_SECONDS_MAX: Final = 90.0
"""The wait for a topic's next record, which outlasts the transaction of a producer that was killed."""

FOLLOW_IDLE_SECONDS: Final = 5.0
"""While no row changes, a URL, Kafka or PostgreSQL gets the positions this often."""

FOLLOW_WATCH_SECONDS: Final = 5.0
"""How often a follower of a keyspace looks for new tables."""

FOLLOW_SAVE_SECONDS: Final = 1.0
"""How often the file of positions is written."""
