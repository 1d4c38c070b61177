"""Ordered keys and values: RocksDB (``rocks``) or ``memory``, with their caches, threads and disk space."""
