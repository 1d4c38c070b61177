"""Backups of the whole cluster, snapshots of one node, and their restores.

**A backup** is a set of the nodes' own data files in a *target*, and a ``manifest`` that says which rows to read from
which. RocksDB never changes a file, so a backup uploads only the files that the target lacks.

1. The *runner* (``cli.backup``) is an operator's command, or a child of the node that runs the schedule. It begins a
   *run* in the metadata log, which ends any other.
2. The cluster takes a *cut*: a few nodes copy their stores by links (``taking``).
3. A *job* beside each of these nodes uploads its copy, and the runner writes the manifest (``targets``).

There is no archive of logs. With leaders the files also hold the old values of rows, so a moment between two backups
is read from the later one (``contents``).

**A restore** reserves incarnations for its tables. Each node loads its own rows into them, and one entry of the
metadata log makes the tables visible (``load``). That is the same for a cluster of any size.

All these share ``calls`` between nodes, ``jobs`` beside a node, ``write_behind``, and ``stores``, which opens a copy
for reading. A node never touches a target; only jobs and commands do.

**A snapshot** is one node's store at one moment, on its own disk, with its schema and a manifest (``snapshot``,
``server.admin.snapshot_routes``), which also describes the node's range replicas (``range_replicas``).
``merge.receiver`` writes the rows of snapshots, or of a backup that is merged into existing tables, as a client would:
``merge.schema_match`` matches the tables by name, ``merge.row_adapter`` converts their rows, and ``merge.arrival``
checks the rows before they are written.
"""
