"""Backups of the whole cluster, snapshots of one node, and their restores.

**A backup** is a set of the nodes' own data files in a *target*, and a ``manifest`` that says which rows to read from
which. RocksDB never changes a file, so a backup uploads only the files that the target lacks.

1. The ``runner`` is an operator's command, or a child of the node that runs the schedule. It begins a
   *run* in the metadata log, which ends any other.
2. The cluster takes a *cut*: a few nodes copy their stores by links (``taking``).
3. A *job* beside each of these nodes uploads its copy, and the runner writes the manifest (``targets``).

With leaders the files also hold the old values of rows, so a moment between two backups is read from the later one
(``contents``). With ``--continuous``, a change ``log`` has PostgreSQL's commits since the newest. Another cluster can
replay that log as it grows, as a ``standby``.

**A snapshot** is a local backup: one node's copy, which stays on its disk with the schema and a manifest (``snapshot``,
``range_replicas``). It can become that node's data folder again.

**A restore** finds what the operator names (``plan``), and takes one of two ways into a cluster of any size:

- ``load`` reserves incarnations for the tables of a backup. Each node loads its own rows into them, and one entry of
  the metadata log makes the tables visible.
- ``merge`` writes the rows of a backup or of snapshots as a client would, so the tables may exist.

All these share ``jobs`` beside a node, ``clients`` of admin ports, ``write_behind``, and ``stores``, which opens a copy
for reading. A node never touches a target; only jobs and commands do.
"""
