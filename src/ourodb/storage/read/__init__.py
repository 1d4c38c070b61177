"""Reads stored records: as live rows (``scan``, ``resolve``, ``runs``), or as a ``chunk`` for another node."""
