"""``ouro restore``: brings back what ``ouro backup`` or ``ouro snapshot`` has saved.

``command`` has the command line and ``backup.plan.options`` its options; ``cluster`` finds the nodes, and
``backup.plan.selection`` picks the keyspaces and tables. ``backups`` finds their moments (``backup.plan.search``), has
each node's ``backup.load.loader`` load them, and follows that (``backup.load.supervisor``). ``snapshots`` reads
snapshots (``best_copies``). ``backup.merge.sender`` writes the rows of either into a cluster
(``backup.merge.delivery``).
"""
