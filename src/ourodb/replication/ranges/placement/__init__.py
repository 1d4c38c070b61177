"""Which nodes hold a range, which of them leads, and where it is split. The metadata log records every decision.

**Moves.** The leader of the metadata log plans which nodes should hold which range (``cluster.topology.range_planner``,
a pure function), and proposes a few ranges at a time (``cluster.metadata.range_placement``). The leader of each range
adds the new replicas as learners, gives them a vote once they have caught up, takes it from those that go, and reports
the end (``replica_changes``). A node deletes the rows of a range that has left it a little later (``leftovers``).

A member that leaves or is removed stays a member until it holds no range. A range without a majority can't move, and
the ring doesn't wait for it: the dead member *lingers* without tokens until the range recovers or is forced.

**Leaders.** The first node of a range is its preferred leader, and takes over once it has caught up
(``preferred_leader``). ``ouro lead`` puts another node first. If the range prefers data centres, its first node is in
the best of them, and each replica has a *rank* by its own. Better ranks campaign sooner, and take over from worse ones.
So the fallback needs no metadata log, which may have lost its majority with the data centre.
A node that is much slower than the others hands its ranges over until it is well (``slow_nodes``).

**Size.** A leader estimates the size of its active ranges (``sizes``), with what large transactions have flushed there
(``flushed_sizes``). It splits one that is too large (``auto_split``) in the middle (``split_point``). Small, cold
neighbours merge again (``auto_merge``); ``range_merge`` has the protocol.

**Load.** Each node counts the requests of the ranges that it leads (``load``). One busy node collects these counts
(``load_balancer``), and plans transfers and splits for all (``load_plan``). A range is split where its requests divide
in half (``sampled_keys``).
"""
