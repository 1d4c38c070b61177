"""The nodes' side of a backup.

``cut`` coordinates; read it first. ``replica_selection`` picks the nodes, and ``copies`` is each node's part.
``schedule`` starts runs when they are due. These are deterministic, and run in the simulator. ``checkpoints`` makes the
copies on disk, and ``server.admin.backup_routes`` connects all of it to the admin port and to jobs.
"""
