"""The coordinator's side of ranges: sends reads and writes to the leader, or reads from a follower.

A request goes to the leader that this node knows of. A node that doesn't lead names the leader, and the request
follows. The requests of one loop pass for one range share a message.

- ``requests`` finds the leader, and ``batches`` collects the requests of a pass.
- ``writes`` sends writes and commands; ``parts`` splits a write by range.
- ``reads`` chooses the replica that answers: the leader (``read_requests``) or a follower (``follower_reads``).
- ``staleness`` decides whether this node's replica is fresh enough for ONE, from the positions that leaders report;
  ``baselines`` asks for the first of these.
"""
