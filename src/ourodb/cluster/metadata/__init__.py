"""The metadata log: one Raft log of all changes to schema, members, tokens, ranges and roles.

**The view.** One, three or five members vote; the others pull committed entries. Each node applies the entries in order
with pure functions, and gets the immutable ``ClusterView``. Its *epoch* is the index of the last entry applied. Reads
and writes use the current view and never wait for the log, so they go on when no majority is reachable. Only a
statement that names something unknown waits, until a majority of the voters has reported its epochs.

**Moves.** A node joins, leaves, replaces another or is removed by a *move*, and so does a keyspace get another
replication. Each stage is an entry:

1. The request is queued as a ``Wish``. The leader starts one move at a time; nodes that ask to join within a second of
   each other join in one move.
2. COPYING: the new replicas stream the rows. Writes go to the old and the new replicas, reads to the old ones.
3. SWITCHED: reads go to the new replicas; writes still go to both.
4. The move ends: the members have their new tokens, or the keyspace has its new replication.

A stage ends when all live members have applied it and earlier requests have drained. The leader aborts a move if a new
replica, or a source that it needs, stays down for half a minute. It begins it again without a dead member that the
move can spare. An operator can cancel a move until it has switched.

    metadata                              one node's part, put together; read it first
    commands, evolution, view, snapshot   what an entry says, and the view that it leads to
    member_rules, move_rules              parts of ``evolution``: members come and go; wishes become moves
    ranges, operations, refusals          parts of ``evolution``: the range map, the history of moves, errors
    rule_levels                           the feature level from which each rule of ``evolution`` is in force
    levels, upgrade                       the leader records a feature level; a node announces or holds its own
    entries, consensus                    the log on disk; running Raft and applying committed entries
    submissions                           a change's way from any node to the leader, and to every live member
    catch_up, inquiries                   pulling missed entries; asking the voters whether there are any
    move_driver, range_placement, healing the leader drives moves, places ranges, and evicts dead members
    voters, amnesia                       choosing the voters; a voter that was restored from a snapshot
    join, readmission, departure          a node joins, returns without its disk, or leaves
    machine_replacement                   a machine with all its processes replaces a dead one
    messages, peers                       requests between nodes, and how they are sent
"""
