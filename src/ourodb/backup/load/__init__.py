"""Restores tables from a backup into a running cluster; the rules are in ``cluster.metadata.restore_rules``.

The operator's ``supervisor`` begins a restore in the metadata log (``requests``), and follows it. A ``loader`` runs
beside each node, or for it on the operator's machine. It turns the rows that the node holds into ``pieces``
(``piece_builder``), and large ones into data files that the engine ingests (``piece_files``). The ``receiver`` is the
node's side, and ``messages`` has the bodies for its admin port.
"""
