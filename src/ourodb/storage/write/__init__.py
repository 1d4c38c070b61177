"""Merges mutations into the stored records (``apply``), and keeps the values that they replace (``past``)."""
