"""Moves rows in and out. These are clients: nothing of them runs in a node.

``importing`` brings in databases and files, ``exporting`` writes files, and ``following`` sends a table's changes on.
"""
