"""Keyspaces of the ring: replication without leaders, as in Cassandra.

A coordinator sends a write to every replica and responds at the consistency level (``write``). A read compares as many
replicas as its level requires (``replication.fetch``, limited by ``replication.read_permits``). The newest timestamp
wins, so replicas converge in whatever order writes arrive. A replica that missed one gets it from ``hints``,
``replication.read_repair`` or ``repair``.

- ``paxos``, ``counters``, ``batch_log``: conditional statements, increments, and logged batches.
- ``streaming`` moves rows when members or replication change; ``handover`` and ``former_member`` save the writes that
  only a leaving node has.
- ``writer``: how this background work writes rows.
"""
