"""What programs use to reach a cluster: its CQL port, its admin port, and the clusters of this machine."""
