"""Keyspaces with leaders (``consistency = 'global'``): ranges of positions, each a Raft group with its own log.

The metadata log says which ranges exist and which nodes hold them. A coordinator sends a write to the range's leader,
which gives it a timestamp later than all before, appends it to the log, and responds once a majority has it on disk.
For a read the leader has a majority confirm that it still leads; at ONE a replica that is fresh enough answers. Hints,
read repair and Paxos never touch these rows.

- ``replica``: one node's replica of a range. ``store`` has all of a node's, and routes Raft messages to them.
- ``client``: sends reads and writes to the leaders, by the routes of ``routes``.
- ``read_messages``, ``write_messages``: RANGE_READ and RANGE_WRITE. ``read_server`` answers the first.
- ``transactions``: answers the second, and runs conditions, counters and transactions.
- ``placement``: moves replicas and leaders, and splits and merges ranges. ``removal`` removes members.
"""
