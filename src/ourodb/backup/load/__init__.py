"""Restores tables from a backup into a running cluster; the rules are in ``cluster.metadata.restore_rules``.

A *loader* runs beside each node, or for it on the operator's machine. It turns the rows that the node holds into
``pieces`` (``piece_builder``), and large ones into data files that the engine ingests (``piece_files``). ``receiver``
is the node's side. ``requests`` begins a restore in the metadata log; ``server.admin.restore_routes`` and ``messages``
are those of the admin port.
"""
