"""Restores rows as writes that keep their timestamps, so they may go into tables that clients use.

In the operator's command, the ``sender`` turns the rows of its ``sources`` into ``mutations``, ``row_adapter`` converts
these for tables that were created separately, and ``delivery`` brings them to any nodes. There the ``receiver`` creates
the tables or matches them by name (``schema_match``), checks the rows (``arrival``), and coordinates their writes.
"""
