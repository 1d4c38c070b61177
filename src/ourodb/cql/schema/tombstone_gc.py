"""The option ``tombstone_gc`` of tables and views: when tombstones may be purged.

    TIMEOUT      gc grace after they arrived, as in Cassandra
    REPAIR       likewise, but never before all replicas have them
    IMMEDIATE    at once
    DISABLED     never

With a single replica, and in keyspaces with leaders, REPAIR means TIMEOUT.

Source: ScyllaDB's ``tombstone_gc_options``, which refuses REPAIR for a table with one replica; here it takes effect
once there are more.
"""

from __future__ import annotations

from typing import Final

from ourodb.cql.schema.keyspaces import LOCAL, copies
from ourodb.cql.schema.model import Keyspace, TableOptions
from ourodb.cql.schema.names import is_system_keyspace
from ourodb.cql.schema.properties import parse_integer
from ourodb.errors import ConfigurationException

TIMEOUT: Final = "timeout"
REPAIR: Final = "repair"
IMMEDIATE: Final = "immediate"
DISABLED: Final = "disabled"

DEFAULT: Final = REPAIR
"""The mode of a table that doesn't set the option."""

_MODE: Final = "mode"
_DELAY: Final = "propagation_delay_in_seconds"


def build_tombstone_gc(entries: dict[str, str]) -> dict[str, str]:
    """The option as it is kept; one without entries is as if it had never been given.

    Raises:
        ConfigurationException: it isn't valid.
    """
    for name, value in entries.items():
        if name not in (_MODE, _DELAY):
            raise ConfigurationException(f"Invalid tombstone_gc option: {name}")
        number = parse_integer(value, 64)
        is_delay = number is not None and number >= 0
        is_valid = is_delay if name == _DELAY else value in (TIMEOUT, REPAIR, IMMEDIATE, DISABLED)
        if not is_valid:
            raise ConfigurationException(f"Invalid value for tombstone_gc option {name}: {value}")
    return {_MODE: DEFAULT, **entries} if entries else {}


def is_compared(keyspace: Keyspace) -> bool:
    """Whether repair covers a keyspace: it is a user's, on the ring, with more than one replica."""
    replication = keyspace.replication
    if keyspace.has_leaders or replication.strategy == LOCAL or is_system_keyspace(keyspace.name):
        return False
    return sum(map(copies, replication.options.values())) > 1


def mode_of(options: TableOptions, *, compared: bool) -> str:
    """Return a table's effective mode.

    Args:
        compared: ``is_compared`` of its keyspace.
    """
    mode = options.tombstone_gc.get(_MODE, DEFAULT)
    return TIMEOUT if mode == REPAIR and not compared else mode


def propagation_delay_s(options: TableOptions) -> int:
    """Return how long the table assumes that a write may be in flight; 0 if it isn't set."""
    return int(options.tombstone_gc.get(_DELAY, "0"))


def comparable_s(options: TableOptions) -> int:
    """Return how long a replica is sure to keep a tombstone after its arrival; repair ignores older ones."""
    return 0 if options.tombstone_gc.get(_MODE) == IMMEDIATE else options.gc_grace_seconds
