"""What programs use to reach a cluster: its CQL port, its admin port, and the clusters of this machine.

For CQL, ``connection`` talks to one node, ``routing`` finds the others, and ``readers`` divides a scan among threads.
"""
