"""Which nodes form the cluster, which of them are alive, and which of them store a row.

- ``metadata`` decides. Schema, members, tokens, ranges and roles are entries of one Raft log. Each node applies them in
  order, and gets the same immutable ``ClusterView``.
- ``gossip`` informs. It spreads liveness, load, epoch and feature level, and decides nothing.
- ``topology`` computes. Pure functions derive each row's replicas from the members and a keyspace's replication.
- ``raft`` is the consensus state machine, for the metadata log and for each range with a leader.
- ``peer`` is the protocol between nodes.
- ``identity`` is what a node stores about itself.
- ``seeds`` are where it looks for its cluster.
"""
