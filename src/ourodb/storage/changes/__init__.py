"""The index of changes, which names the writes and expiries of each table ``WITH cdc = true``."""
