"""A standby cluster: it refuses writes, and replays another cluster's change log (docs/internals/standby.md)."""
